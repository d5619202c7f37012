//! Waits for a task's main process and ends whatever it leaves behind.
//!
//! The shim is a subreaper, so a process that detaches from the task still becomes the shim's child.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;
use std::{fs, io};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::io::Errno;
use rustix::process::{WaitOptions, wait};

use super::cgroup::Cgroup;

/// Together they bound the wait for a process that is stuck in the kernel or belongs to another user.
pub(crate) const KILL_INTERVAL: Duration = Duration::from_millis(10);
pub(crate) const KILL_ATTEMPTS: u32 = 500;

/// Reaps children until `main` exits.
pub(super) fn wait_for(main: i32) -> io::Result<ExitStatus> {
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if pid.as_raw_pid() == main => {
                return Ok(ExitStatus::from_raw(status.as_raw()));
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
}

/// Kills the shim's descendants and the members of the cgroup, and removes the cgroup.
pub(super) fn kill_all(cgroup: &Cgroup) {
    for _ in 0..KILL_ATTEMPTS {
        let destroyed = cgroup.destroy();
        let childless = kill_children();
        if destroyed && childless {
            return;
        }
        #[allow(clippy::disallowed_methods, reason = "the shim has no async runtime")]
        std::thread::sleep(KILL_INTERVAL);
    }
}

/// Returns true if there were none.
fn kill_children() -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(errno) => return errno == Errno::CHILD,
        }
    }
    let own = std::process::id().to_string();
    let child = |entry: io::Result<fs::DirEntry>| {
        let pid: i32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
        (super::stat_fields(pid).ok()?.split_whitespace().nth(1)? == own).then_some(pid)
    };
    for pid in fs::read_dir("/proc").into_iter().flatten().filter_map(child) {
        // A child's PID cannot be reused before it is reaped.
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
    false
}
