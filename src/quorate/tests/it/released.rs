//! This build opens everything that each release wrote (`chaos/golden`).

mod clusters;
mod since_0_4;
mod v0_1;
mod v0_2;
mod v0_3;
mod v0_4;
mod v0_5;

use std::ffi::OsString;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_base::Clock;
use quorate_base::test_util::ReservedPort;
use quorate_model::ClusterVersion;
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpSocket;

/// The only address that the recorded data dials.
const RECORDED_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 10, 1, 1);
/// The manager's three ports, then those of the webhook, the name server, the registry and the forge.
const RECORDED_PORTS: [u16; 7] = [17420, 17421, 17422, 17423, 17424, 17425, 17426];

/// An unpacked copy of the golden data, and the daemons that run on it.
struct Released {
    dir: TempDir,
    /// The directory of one cluster in the archive.
    cluster: &'static str,
    /// Settings of every command.
    environment: Vec<(&'static str, OsString)>,
    /// API, agents, Raft and admin.
    ports: [ReservedPort; 4],
    daemons: Vec<Child>,
    /// The daemons and `snapshot restore` dial the recorded ports. These bound sockets refuse them.
    _recorded: [TcpSocket; RECORDED_PORTS.len()],
}

impl Released {
    fn unpack(golden: &str, cluster: &'static str) -> Self {
        let dir = extract(golden, "data.tar.zst");
        let recorded = RECORDED_PORTS.map(|port| {
            let address = SocketAddr::from((RECORDED_ADDRESS, port));
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(address).unwrap_or_else(|error| panic!("{address}: {error}"));
            socket
        });
        let ports = [(); 4].map(|()| ReservedPort::new().unwrap());
        Self { dir, cluster, environment: Vec::new(), ports, daemons: Vec::new(), _recorded: recorded }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(self.cluster).join(name)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.env_clear().env("HOME", self.dir.path()).env("XDG_CONFIG_HOME", self.path("config"));
        command.envs(self.environment.iter().cloned());
        command.current_dir(self.path("")).args(args).stdin(Stdio::null());
        command
    }

    fn client(&self, args: &[&str]) -> Command {
        self.command(&[&["-m", &self.ports[0].addr().to_string()], args].concat())
    }

    fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&succeed(self.client(args).args(["-o", "json"]))).unwrap()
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
        wait_for("the newest cluster version", || {
            self.json(&["raft", "status"])[0]["status"]["clusterVersion"] == ClusterVersion::NEWEST.0
        });
    }

    fn start_agent(&mut self, name: &str) {
        let mut agent = self.command(&["agent", "run", "--name", name, "--runtime", "process"]);
        agent.arg(format!("--managers={}", self.ports[1].addr())).arg("--data-dir").arg(self.path("agent"));
        self.daemons.push(agent.spawn().unwrap());
    }
}

impl Drop for Released {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            drop(daemon.kill().and_then(|()| daemon.wait()));
        }
    }
}

/// Unpacks one of a release's archives.
fn extract(golden: &str, name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let archive = zstd::decode_all(File::open(Path::new(golden).join(name)).unwrap()).unwrap();
    fs::write(dir.path().join("data.tar"), archive).unwrap();
    // The tar crate cannot create the FIFO in the task's directory.
    succeed(Command::new("tar").args(["-xmf", "data.tar"]).current_dir(&dir));
    dir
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

/// Checks a release's files against its `SHA256SUMS`, and that file against `pinned`.
fn assert_unmodified(golden: &str, pinned: &str) {
    succeed(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(golden));
    let sum = succeed(Command::new("sha256sum").arg("SHA256SUMS").current_dir(golden));
    assert_eq!(&sum[..64], pinned, "{golden} must never be regenerated");
}
