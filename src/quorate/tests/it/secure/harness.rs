//! Daemons on loopback that share one home directory.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::Child;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_base::Clock;
use quorate_base::test_util::ReservedPort;
use serde_json::Value;

use crate::support::home::Home;

/// Tolerates a busy machine with a full disk.
const SETTINGS: [(&str, &str); 10] = [
    ("QUORATE_FOREGROUND", "true"),
    ("QUORATE_MANAGER_RAFT__HEARTBEAT", "100ms"),
    ("QUORATE_MANAGER_RAFT__ELECTION_TIMEOUT", "400ms,800ms"),
    ("QUORATE_MANAGER_API__DRAIN_DELAY", "0s"),
    ("QUORATE_MANAGER_NODES__LEASE", "60s"),
    ("QUORATE_AGENT_RUNTIMES", "process"),
    ("QUORATE_AGENT_LOG__FORMAT", "text"),
    ("QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT", "100"),
    ("QUORATE_AGENT_PRESSURE__DISK_FREE", "1MiB"),
    ("QUORATE_AGENT_PRESSURE__MEMORY_AVAILABLE_PERCENT", "0"),
];

pub(super) struct Machine {
    home: Home,
    daemons: RefCell<BTreeMap<String, Child>>,
    ports: RefCell<BTreeMap<String, ReservedPort>>,
}

impl std::ops::Deref for Machine {
    type Target = Home;

    fn deref(&self) -> &Home {
        &self.home
    }
}

impl Machine {
    pub(super) fn new() -> Self {
        Self { home: Home::new(), daemons: RefCell::default(), ports: RefCell::default() }
    }

    /// The address reserved for one listener of a node.
    pub(super) fn address(&self, name: &str, listener: &str) -> String {
        let mut ports = self.ports.borrow_mut();
        ports
            .entry(format!("{name}.{listener}"))
            .or_insert_with(|| ReservedPort::new().unwrap())
            .addr()
            .to_string()
    }

    pub(super) fn flags(&self, name: &str) -> String {
        let ports = ["api", "agents", "raft", "admin"]
            .map(|key| format!("--set manager.{key}.listen={}", self.address(name, key)));
        let agent = self.address(name, "agent-admin");
        format!(
            "--name {name} --data-dir {name} --advertise 127.0.0.1 {} --set agent.admin.listen={agent}",
            ports.join(" ")
        )
    }

    pub(super) fn init_line(&self, name: &str) -> String {
        format!("quorate cluster init --foreground {}", self.flags(name))
    }

    pub(super) fn join_line(&self, name: &str, token: &str, manager: &str) -> String {
        let address = self.address(manager, "agents");
        format!("quorate cluster join --foreground --token {} {address} {}", token.trim(), self.flags(name))
    }

    pub(super) fn spawn(&self, name: &str, line: &str) {
        self.write(&format!("{name}.out"), "");
        let child =
            self.command(&format!("{line} >{name}.out 2>>{name}.log")).envs(SETTINGS).spawn().unwrap();
        assert!(self.daemons.borrow_mut().insert(name.to_owned(), child).is_none());
    }

    /// Runs an init or join command and returns its report.
    pub(super) fn start(&self, name: &str, line: &str) -> Value {
        self.spawn(name, &format!("{line} -o jsonl"));
        let report = || serde_json::from_str::<Value>(&self.read(&format!("{name}.out")));
        until(&format!("{name} is ready"), || {
            assert_eq!(
                self.daemons.borrow_mut().get_mut(name).unwrap().try_wait().unwrap(),
                None,
                "{name} exited"
            );
            report().is_ok()
        });
        report().unwrap()
    }

    pub(super) fn stop(&self, name: &str, signal: Signal) {
        let mut child = self.daemons.borrow_mut().remove(name).unwrap();
        kill(Pid::from_raw(child.id().cast_signed()), signal).unwrap();
        assert_eq!(child.wait().unwrap().success(), signal != Signal::SIGKILL, "{name}");
    }

    pub(super) fn succeeds(&self, line: &str) -> bool {
        self.command(line).output().unwrap().status.success()
    }

    /// Runs a service whose tasks record their process IDs, and end when the home directory is deleted.
    pub(super) fn run_job(&self, replicas: usize) -> Vec<Pid> {
        self.write("pids", "");
        let script = r#"echo $$ >> "$0"; while [ -e "$0" ]; do sleep 1; done"#;
        let command = serde_json::json!(["sh", "-c", script, self.path("pids")]);
        self.write("job.yaml", &format!("apiVersion: quorate/v1\nname: web\nruntime: process\nreplicas: {replicas}\ncommand: {command}\n"));
        self.ok("quorate run job.yaml --timeout 60s");
        until("every task has started", || self.live_tasks().len() == replicas);
        self.live_tasks()
    }

    pub(super) fn live_tasks(&self) -> Vec<Pid> {
        let pids = self.read("pids");
        pids.lines()
            .map(|pid| Pid::from_raw(pid.parse().unwrap()))
            .filter(|pid| kill(*pid, None).is_ok())
            .collect()
    }

    pub(super) fn wait_for_voters(&self, expected: &[&str]) {
        until(&format!("the voters are {expected:?}"), || {
            let list = self.json("quorate cluster members -o json");
            let all = list["managers"].as_array().into_iter().flatten();
            let voters = all.filter(|one| one["role"] == "MANAGER_ROLE_VOTER");
            let mut names: Vec<&str> = voters.map(|one| one["name"].as_str().unwrap()).collect();
            names.sort_unstable();
            names == expected
        });
    }

    /// The HTTP response of an admin port, or an empty string.
    pub(super) fn get(&self, name: &str, listener: &str, path: &str) -> String {
        use std::io::Write as _;
        let response = std::net::TcpStream::connect(self.address(name, listener)).and_then(|mut stream| {
            stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n").as_bytes())?;
            std::io::read_to_string(stream)
        });
        response.unwrap_or_default()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for (name, mut child) in self.daemons.take() {
            let _ = child.kill().and_then(|()| child.wait());
            if std::thread::panicking() {
                let log = std::fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                eprintln!("--- {name}\n{}", lines[lines.len().saturating_sub(15)..].join("\n"));
            }
        }
    }
}

#[track_caller]
pub(super) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let started = Clock::system().monotonic();
    while !condition() {
        assert!(
            Clock::system().monotonic().since(started) < Duration::from_secs(60),
            "timed out until {what}"
        );
        std::thread::sleep(Duration::from_millis(100));
    }
}
