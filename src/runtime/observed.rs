//! What a runtime reports about a container.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use quorate_base::Timestamp;

/// The observed state of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Observed {
    /// It does not exist.
    Absent,
    /// Created, never started.
    Created,
    /// Running.
    Running {
        /// The container ID, or `pid:start time`.
        instance: Arc<str>,
        /// The start time, if known.
        since: Option<Timestamp>,
    },
    /// Ended.
    Exited(Exit),
}

/// How a container ended.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Exit {
    /// The exit code, if known: 128 + n for signal n.
    pub code: Option<i32>,
    /// Additional detail, such as an OOM kill.
    pub detail: String,
    /// What ended it.
    pub cause: Cause,
}

/// What ended a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Cause {
    /// It exited normally, or the cause is unknown.
    #[default]
    Itself,
    /// A signal, by its number.
    Signal(i32),
    /// The OOM killer.
    OutOfMemory,
    /// Somebody other than Quorate stopped it, and it obeyed with exit code 0.
    OutsideStop,
}

impl Exit {
    /// Whether it counts as a failure. A program that was stopped has not finished its work, whatever its exit code.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        self.code != Some(0) || self.cause == Cause::OutsideStop
    }

    /// See [`Cause::OutsideStop`].
    #[must_use]
    pub fn after_outside_stop() -> Self {
        Self { code: Some(0), detail: "stopped outside Quorate".to_owned(), cause: Cause::OutsideStop }
    }

    /// An exit with an unknown code.
    #[must_use]
    pub fn unseen(detail: &str) -> Self {
        Self { detail: detail.to_owned(), ..Self::default() }
    }

    /// A description for users.
    #[must_use]
    pub fn text(&self) -> String {
        match (self.code, self.detail.as_str()) {
            (Some(code), "") => format!("exit {code}"),
            (Some(code), detail) => format!("exit {code} ({detail})"),
            (None, "") => "ended, exit code unknown".to_owned(),
            (None, detail) => detail.to_owned(),
        }
    }
}

/// The exit of a container killed by `signal`, with the shell's exit code convention.
pub(crate) fn by_signal(signal: i32) -> Exit {
    let name =
        nix::sys::signal::Signal::try_from(signal).map_or("an unknown signal", |signal| signal.as_str());
    Exit { code: Some(128 + signal), detail: format!("killed by {name}"), cause: Cause::Signal(signal) }
}

/// A container's resource usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Processor time since its start.
    pub cpu: Duration,
    /// Bytes of memory in use now, without caches that can be dropped.
    pub memory_bytes: u64,
    /// The number of processes, or 0 if unknown.
    pub pids: u64,
}

/// What a runtime knows about a running container beyond its state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Details {
    /// Where this node reaches the container. Probes connect to no other address.
    pub address: Option<IpAddr>,
    /// Why it cannot serve, whatever its probes say.
    pub impaired: Option<&'static str>,
    /// What a user should know although it runs, such as how it differs from its spec.
    pub remark: Option<&'static str>,
    /// The image's health check.
    pub image_check: Option<ImageCheck>,
    /// Whether its holder has stopped since it started. It must then restart to join the new network namespace.
    pub lost_holder: bool,
    /// The image's `SHELL`. Empty if it has none.
    pub shell: Vec<String>,
    /// Whether it is paused.
    pub paused: bool,
    /// Its first process, if the agent can see that. Killing it ends the container.
    pub pid: Option<u32>,
}

impl Details {
    /// Those of a container that shares the node's network and has no image.
    pub(crate) fn on_node(paused: bool) -> Self {
        Self { address: Some(Ipv4Addr::LOCALHOST.into()), paused, ..Self::default() }
    }
}

/// An image's `HEALTHCHECK`, which the engine runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageCheck {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The time limit of one attempt.
    pub timeout: Duration,
    /// The engine's result, with the output of a failure. `None` until it has one.
    pub result: Option<Result<(), String>>,
}

/// The progress of an image pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PullProgress {
    /// Bytes downloaded.
    pub done_bytes: u64,
    /// Total bytes known so far.
    pub total_bytes: u64,
    /// Whether the pull waits for one of the engine's download slots.
    pub is_queued: bool,
}

impl PullProgress {
    /// What users see of the pull of `image`.
    #[must_use]
    pub fn activity(&self, image: &str) -> String {
        format!("{} {image}", if self.is_queued { "queued to pull" } else { "pulling" })
    }
}

/// What an image reference resolves to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolved {
    /// Empty for an image that is only on this node.
    pub digest: String,
    /// Each is `OS/ARCH`. Empty if the registry was not asked.
    pub platforms: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_is_named() {
        let killed = by_signal(9);
        assert_eq!(
            (killed.code, killed.detail.as_str(), killed.cause),
            (Some(137), "killed by SIGKILL", Cause::Signal(9))
        );
    }
}
