//! This build opens everything that release 0.1.0 wrote (`chaos/golden`).

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_base::Clock;
use quorate_base::test_util::ReservedPort;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpSocket;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../chaos/golden/0.1.0");
/// The manager's addresses in the recorded data.
const RECORDED: [&str; 3] = ["127.10.1.1:17420", "127.10.1.1:17421", "127.10.1.1:17422"];

/// An unpacked copy of the golden data, and the daemons that run on it.
struct Released {
    dir: TempDir,
    /// API, agents, Raft and admin.
    ports: [ReservedPort; 4],
    daemons: Vec<Child>,
    /// The agent and `snapshot restore` dial the recorded addresses. These bound sockets refuse them.
    _recorded: [TcpSocket; 3],
}

impl Released {
    fn unpack() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let archive = zstd::decode_all(File::open(Path::new(GOLDEN).join("data.tar.zst")).unwrap()).unwrap();
        fs::write(dir.path().join("data.tar"), archive).unwrap();
        // The tar crate cannot create the FIFO in the task's directory.
        succeed(Command::new("tar").args(["-xmf", "data.tar"]).current_dir(&dir));
        let recorded = RECORDED.map(|address| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(address.parse().unwrap()).expect(address);
            socket
        });
        let ports = [(); 4].map(|()| ReservedPort::new().unwrap());
        Self { dir, ports, daemons: Vec::new(), _recorded: recorded }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.env_clear().env("HOME", self.dir.path()).env("XDG_CONFIG_HOME", self.path("config"));
        command.current_dir(&self.dir).args(args).stdin(Stdio::null());
        command
    }

    fn client(&self, args: &[&str]) -> Command {
        self.command(&[&["-m", &self.ports[0].addr().to_string()], args].concat())
    }

    fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&succeed(self.client(args).args(["-o", "json"]))).unwrap()
    }

    /// What the release listed for `kind`.
    fn expected(&self, kind: &str) -> Value {
        let bytes = fs::read(self.path(&format!("expected/{kind}.json"))).unwrap();
        serde_json::from_slice::<Value>(&bytes).unwrap()[kind].take()
    }

    fn manager_command(&self, args: &[&str], data_dir: &str) -> Command {
        let mut command = self.command(args);
        command.args(["--name", "m1", "--data-dir"]).arg(self.path(data_dir));
        for (listener, port) in ["api", "agents", "raft", "admin"].iter().zip(&self.ports) {
            command.arg(format!("--{listener}-listen={}", port.addr()));
        }
        command
    }

    fn start_manager(&mut self, data_dir: &str) {
        self.daemons.push(self.manager_command(&["manager", "run"], data_dir).spawn().unwrap());
        wait_for("the manager", || self.client(&["job", "ls"]).output().unwrap().status.success());
    }

    /// Also gives the recorded node, which has no agent, a new lease. The stored one is five seconds.
    fn restart_manager(&mut self, data_dir: &str) {
        let mut manager = self.daemons.pop().unwrap();
        manager.kill().unwrap();
        manager.wait().unwrap();
        self.start_manager(data_dir);
    }

    fn start_agent(&mut self) {
        let mut agent = self.command(&["agent", "run", "--name", "n1", "--runtime", "process"]);
        agent.arg(format!("--managers={}", self.ports[1].addr())).arg("--data-dir").arg(self.path("agent"));
        self.daemons.push(agent.spawn().unwrap());
    }

    /// Every job, task and node has every value that the release listed. This build may list more fields.
    fn assert_state_is_complete(&self) {
        for (kind, count, args) in
            [("jobs", 4, ["job", "ls"]), ("tasks", 7, ["ps", "-a"]), ("nodes", 1, ["node", "ls"])]
        {
            let (expected, listed) = (self.expected(kind), self.json(&args));
            let (expected, actual) = (expected.as_array().unwrap(), listed[kind].as_array().unwrap());
            assert_eq!((expected.len(), actual.len()), (count, count), "{kind}");
            for (expected, actual) in expected.iter().zip(actual) {
                // Heartbeats are not stored, and a new leader explains pending tasks again.
                let pending = expected["state"] == "TASK_STATE_PENDING";
                let volatile: &[&str] =
                    if pending { &["placementFailure", "revision"] } else { &["lastHeard"] };
                for (field, value) in expected.as_object().unwrap() {
                    assert!(
                        volatile.contains(&field.as_str()) || includes(&actual[field], value),
                        "{field}:\n{expected}\n{actual}"
                    );
                }
            }
        }
    }

    fn assert_job_files_are_unchanged(&self) {
        for file in ["batch.toml", "defaults.json", "everything.yaml", "shell.yaml"] {
            let response = self.json(&["run", "-d", &format!("{GOLDEN}/jobs/{file}")]);
            assert!(response["unchanged"] == true && response["job"]["version"] == 1, "{file}: {response}");
        }
    }
}

impl Drop for Released {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            drop(daemon.kill().and_then(|()| daemon.wait()));
        }
    }
}

/// Whether `actual` has everything in `expected`. Objects may have further keys.
fn includes(actual: &Value, expected: &Value) -> bool {
    match expected.as_object() {
        Some(fields) => actual.is_object() && fields.iter().all(|(key, value)| includes(&actual[key], value)),
        None => actual == expected,
    }
}

fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let clock = Clock::system();
    let deadline = clock.monotonic().saturating_add(Duration::from_secs(60));
    while !condition() {
        assert!(clock.monotonic() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn the_golden_data_is_unmodified() {
    succeed(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(GOLDEN));
    let sum = succeed(Command::new("sha256sum").arg("SHA256SUMS").current_dir(GOLDEN));
    assert_eq!(&sum[..64], "7a104dfbc17252cc40bdd3e2021c283b7b9bc35ec3df103d77209e91eea58d65");
}

#[test]
fn a_manager_opens_its_data_directory_and_reapplying_changes_nothing() {
    let mut released = Released::unpack();
    released.start_manager("manager");
    released.assert_state_is_complete();
    released.restart_manager("manager");
    released.assert_job_files_are_unchanged();
    released.restart_manager("manager");
    released.assert_state_is_complete();
}

#[test]
fn a_backup_is_restored_completely() {
    let mut released = Released::unpack();
    succeed(&mut released.manager_command(&["snapshot", "restore", "cluster.backup"], "restored"));
    released.start_manager("restored");
    released.assert_state_is_complete();
    released.assert_job_files_are_unchanged();
}

#[test]
fn an_agent_resumes_the_task_in_its_ledger() {
    let mut released = Released::unpack();
    let starts = |log: &str| log.matches("home=/home/golden pid=").count();
    let log = released.path("agent/tasks/t6/app/output.log");
    // No manager is running, so only the ledger can tell the agent to restart the task.
    released.start_agent();
    wait_for("the task to restart", || starts(&fs::read_to_string(&log).unwrap()) == 2);

    released.start_manager("manager");
    wait_for("the restart to be reported", || {
        let task = released.json(&["ps", "shell"])["tasks"][0].take();
        json!([task["id"], task["state"], task["restarts"]]) == json!(["t6", "TASK_STATE_RUNNING", 1])
    });
    let logs = succeed(&mut released.client(&["logs", "shell"]));
    succeed(&mut released.client(&["stop", "shell", "--yes"]));
    assert_eq!(starts(&logs), 2, "{logs}");
    assert!(!logs.contains('$'), "the shell expands both variables: {logs}");
}

#[test]
fn the_contexts_file_is_read() {
    let released = Released::unpack();
    assert_eq!(released.json(&["context", "ls"])["contexts"], released.expected("contexts"));
}
