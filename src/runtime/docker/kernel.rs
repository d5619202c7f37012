//! What the kernel shows of a container while the engine cannot be asked. A container's processes are those in its cgroup.

use std::fs;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_base::Clock;
use quorate_model::StopPolicy;

use crate::timeout::within;

const POLL: Duration = Duration::from_millis(100);
/// How long to wait for the processes after SIGKILL. The caller looks again in any case.
const KILL_WAIT: Duration = Duration::from_secs(2);

/// A container whose first process the agent has seen in its cgroup, which proves that the agent can see all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerProcess {
    /// The container's ID in the engine.
    pub container_id: Arc<str>,
    /// The first process of that run.
    pub pid: u32,
}

impl ContainerProcess {
    /// Whether that run goes on. A process ID that was reused is in another cgroup.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.includes(self.pid).unwrap_or(false)
    }

    /// A process of the container, whichever run it belongs to. It reads all of `/proc` unless the first one is there.
    ///
    /// # Errors
    /// `/proc` cannot be read, which proves nothing.
    pub fn any_process(&self) -> io::Result<Option<u32>> {
        if self.includes(self.pid)? { Ok(Some(self.pid)) } else { Ok(self.members()?.first().copied()) }
    }

    /// Sends the stop signal, and after the grace period SIGKILL to all processes. The image's own signal is unknown here.
    pub async fn stop(&self, policy: &StopPolicy, clock: &Clock) {
        let has_ended = || async {
            while !matches!(self.any_process(), Ok(None)) {
                clock.sleep(POLL).await;
            }
        };
        if self.is_running() {
            send(self.pid, policy.signal.parse().unwrap_or(Signal::SIGTERM));
            within(clock, policy.grace, has_ended()).await;
        }
        self.members().into_iter().flatten().for_each(|pid| send(pid, Signal::SIGKILL));
        within(clock, KILL_WAIT, has_ended()).await;
    }

    fn members(&self) -> io::Result<Vec<u32>> {
        let mut members = Vec::new();
        for entry in fs::read_dir("/proc")? {
            let pid = entry?.file_name().to_str().and_then(|name| name.parse().ok());
            if let Some(pid) = pid
                && self.includes(pid)?
            {
                members.push(pid);
            }
        }
        Ok(members)
    }

    fn includes(&self, pid: u32) -> io::Result<bool> {
        let is_member = !self.container_id.is_empty() && read(pid, "cgroup")?.contains(&*self.container_id);
        Ok(is_member && !has_exited(&read(pid, "status")?))
    }
}

/// Empty if the process is gone. Its name, which is in `status`, need not be UTF-8.
fn read(pid: u32, file: &str) -> io::Result<String> {
    match fs::read(format!("/proc/{pid}/{file}")) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error)
            if matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::ENOENT | Errno::ESRCH)) =>
        {
            Ok(String::new())
        }
        Err(error) => Err(error),
    }
}

/// Without its engine, nobody may reap a process. A first thread can also exit before the others.
fn has_exited(status: &str) -> bool {
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    field("State:").is_none_or(|state| state.starts_with(['Z', 'X']) && field("Threads:") == Some("1"))
}

fn send(pid: u32, signal: Signal) {
    let Ok(pid) = i32::try_from(pid) else { return };
    if let Err(error) = kill(Pid::from_raw(pid), signal)
        && error != Errno::ESRCH
    {
        tracing::warn!(pid, %signal, %error, "cannot signal a container's process");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zombie_has_exited_unless_it_has_other_threads() {
        assert!(!has_exited("State:\tS (sleeping)\nThreads:\t1\n"));
        assert!(has_exited("State:\tZ (zombie)\nThreads:\t1\n"));
        assert!(!has_exited("State:\tZ (zombie)\nThreads:\t3\n"));
        assert!(has_exited(""));
    }

    #[test]
    fn a_process_outside_the_cgroup_is_not_the_container() {
        for container_id in ["", "no-such-container"] {
            let container = ContainerProcess { container_id: container_id.into(), pid: std::process::id() };
            assert_eq!(container.any_process().unwrap(), None);
        }
    }
}
