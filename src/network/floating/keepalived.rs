//! The keepalived of one address. It shares no file with one that the machine's owner runs.

use std::fs;
use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use ipnet::IpNet;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::files::{self, CHECK, CHECK_SCRIPT, CHECKED, CONFIG, CONTESTED, PRIORITY};
use super::handover;
use super::interfaces::Interfaces;
use crate::host::command;

pub(super) const PROGRAM: &str = "keepalived";
const PARENT_PID: &str = "keepalived.pid";
const VRRP_PID: &str = "vrrp.pid";
/// keepalived resigns at once on its stop signal, and then lingers for a second.
const RESIGN_TIME: Duration = Duration::from_millis(100);

/// A handle without state of its own, so that it also fits a process that an earlier daemon started.
pub(super) struct Keepalived {
    address: IpAddr,
    dir: PathBuf,
}

impl Keepalived {
    pub(super) fn of(address: IpAddr) -> Self {
        Self { address, dir: files::directory(address) }
    }

    /// Whether it was ever configured. Otherwise, the address on this host is somebody else's.
    pub(super) fn is_configured(&self) -> bool {
        self.dir.exists()
    }

    pub(super) fn is_running(&self) -> bool {
        self.process(PARENT_PID).is_some() && self.process(VRRP_PID).is_some()
    }

    /// The process in a PID file, unless it has ended. Its ID may have been used again.
    fn process(&self, file: &str) -> Option<Pid> {
        let pid: i32 = fs::read_to_string(self.dir.join(file)).ok()?.trim().parse().ok()?;
        let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let config = self.dir.join(CONFIG);
        let is_ours = arguments.split(|byte| *byte == 0).any(|word| word == config.as_os_str().as_bytes());
        is_ours.then(|| Pid::from_raw(pid))
    }

    /// A running keepalived reloads a changed configuration, and keeps the address meanwhile.
    pub(super) fn configure(&self, config: &str) -> Result<(), String> {
        files::update(&self.dir.join(CHECK), CHECK_SCRIPT)?;
        if files::update(&self.dir.join(CONFIG), config)?
            && let Some(parent) = self.process(PARENT_PID)
        {
            let _ended = kill(parent, Signal::SIGHUP);
        }
        Ok(())
    }

    pub(super) fn priority(&self) -> Option<u8> {
        fs::read_to_string(self.dir.join(PRIORITY)).ok()?.trim().parse().ok()
    }

    pub(super) fn set_priority(&self, priority: u8) -> Result<(), String> {
        files::update(&self.dir.join(PRIORITY), &format!("{priority}\n")).map(drop)
    }

    /// Whether it has run its check since the last call.
    pub(super) fn take_sign_of_life(&self) -> bool {
        fs::remove_file(self.dir.join(CHECKED)).is_ok()
    }

    /// Whether it has won against another holder since the last call.
    pub(super) fn take_contest(&self) -> bool {
        fs::remove_file(self.dir.join(CONTESTED)).is_ok()
    }

    /// It writes to the daemon's log.
    pub(super) fn start(&self) -> Result<(), String> {
        let mut command = tokio::process::Command::new(command::locate(PROGRAM)?);
        command.args(["--vrrp", "--dont-fork", "--dont-respawn", "--log-console", "--no-syslog"]);
        for (flag, file) in [("--use-file", CONFIG), ("--pid", PARENT_PID), ("--vrrp_pid", VRRP_PID)] {
            command.arg(flag).arg(self.dir.join(file));
        }
        // The agent kills the process group of a daemon that it has lost.
        command.process_group(0).stdin(Stdio::null());
        command.spawn().map(drop).map_err(|error| format!("cannot run {PROGRAM}: {error}"))
    }

    /// Also takes the address off the host, where a keepalived that was killed leaves it. Returns whether it is gone.
    pub(super) async fn stop(&self) -> bool {
        if !self.is_configured() {
            return true;
        }
        if self.signal(Signal::SIGTERM) {
            tokio::time::sleep(RESIGN_TIME).await;
            self.signal(Signal::SIGKILL);
        }
        for file in [PARENT_PID, VRRP_PID, CHECKED, CONTESTED] {
            let _absent = fs::remove_file(self.dir.join(file));
        }
        let Some(interfaces) = Interfaces::read() else { return false };
        let address = IpNet::from(self.address);
        let Some(interface) = interfaces.name_with(address) else { return true };
        let deleted = command::run(&format!("ip address delete {address} dev {interface}"), "").await;
        deleted
            .inspect_err(|error| tracing::warn!(error, %address, "cannot release the floating address"))
            .is_ok()
    }

    /// Returns whether there was a process.
    fn signal(&self, signal: Signal) -> bool {
        let processes = [VRRP_PID, PARENT_PID].map(|file| self.process(file));
        for pid in processes.into_iter().flatten() {
            let _ended = kill(pid, signal);
        }
        processes.iter().any(Option::is_some)
    }

    /// Stops it and deletes its files. They stay for as long as the address does, so that the next call tries again.
    pub(super) async fn remove(&self) {
        if self.is_configured() && self.stop().await {
            handover::clean_up().await;
            let _absent = fs::remove_dir_all(&self.dir);
        }
    }
}
