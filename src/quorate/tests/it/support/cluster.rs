//! A plaintext cluster of real processes.

use std::process::{Child, Stdio};
use std::time::Duration;

use quorate_base::test_util::ReservedPort;
use serde_json::Value;

use super::home::Home;

/// A development cluster, which runs processes, and further agents with the fake runtime.
pub(crate) struct Cluster {
    pub(crate) home: Home,
    port: ReservedPort,
    daemons: Vec<Child>,
}

impl Cluster {
    pub(crate) fn start(agents: usize) -> Self {
        let mut cluster = Self { home: Home::new(), port: ReservedPort::new().unwrap(), daemons: Vec::new() };
        cluster.spawn(&format!("quorate dev --listen {}", cluster.port.addr()));
        cluster.until("node inspect dev", "spec/2");
        let members = cluster.json("cluster members");
        let address = members["managers"][0]["agentAddress"].as_str().unwrap();
        for n in 1..=agents {
            let env = "env QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT=100";
            cluster.spawn(&format!("{env} quorate agent run --name n{n} --runtime fake --managers {address} --data-dir $HOME/n{n}"));
            cluster.until(&format!("node inspect n{n}"), "spec/2");
        }
        cluster
    }

    fn spawn(&mut self, line: &str) {
        self.daemons.push(self.home.command(line).stdout(Stdio::null()).spawn().unwrap());
    }

    pub(crate) fn line(&self, args: &str) -> String {
        format!("quorate -m {} --timeout 60s {args}", self.port.addr())
    }

    pub(crate) fn json(&self, args: &str) -> Value {
        self.home.json(&self.line(&format!("{args} -o json")))
    }

    pub(crate) fn ok(&self, args: &str) -> String {
        self.home.ok(&self.line(args))
    }

    /// Checks a command's exit code, and that its output contains each text.
    pub(crate) fn expect(&self, code: i32, args: &str, texts: &[&str]) {
        let (out, err) = self.home.exits(code, &self.line(args));
        for text in texts {
            assert!(out.contains(text) || err.contains(text), "{args}: no {text:?} in\n{out}{err}");
        }
    }

    pub(crate) fn until(&self, args: &str, text: &str) {
        for _ in 0..600 {
            let output = self.home.command(&self.line(args)).output().unwrap();
            if String::from_utf8_lossy(&output.stdout).contains(text) {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("{args} never printed {text:?}");
    }

    /// Runs a file of jobs, each given as the fields of a YAML flow mapping.
    pub(crate) fn run(&self, code: i32, jobs: &[&str], texts: &[&str]) {
        let jobs: Vec<String> =
            jobs.iter().map(|job| format!("---\n{{apiVersion: quorate/v1, {job}}}\n")).collect();
        self.home.write("jobs.yaml", &jobs.concat());
        self.expect(code, "run jobs.yaml", texts);
    }

    /// One column of a job's active tasks.
    pub(crate) fn column(&self, job: &str, column: &str) -> String {
        let out = self.ok(&format!("ps {job} --columns {column} --no-headers"));
        out.split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The development cluster goes first: it stops all tasks, for which it needs the other agents.
        for daemon in &mut self.daemons {
            let _ = self.home.command(&format!("sh -c 'kill {}'", daemon.id())).status();
            let _ = daemon.wait();
        }
    }
}
