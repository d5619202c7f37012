//! What an agent says about a task in its reason, its health output and its events.

use std::fmt::Display;

/// The reason with which an agent ends a single-instance task that has lost its lease.
pub const LEASE_LAPSED: &str = "stopped because the agent's lease lapsed (onNodeLoss.singleInstance)";
/// The health output of a container whose postStart hooks are running.
pub const POST_START_RUNNING: &str = "waiting for postStart";
const POST_START_FAILED: &str = "postStart hook ";
const CONTAINER: &str = "container ";

/// Whether a task's reason is [`LEASE_LAPSED`].
#[must_use]
pub fn has_lost_lease(reason: &str) -> bool {
    reason.starts_with(LEASE_LAPSED)
}

/// The health output after a postStart hook has failed. The first hook has the number 1.
#[must_use]
pub fn post_start_failed(number: impl Display, output: &str) -> String {
    format!("{POST_START_FAILED}{number} failed: {output}")
}

/// What keeps a container from being ready before its probes count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PostStart {
    /// A hook is running.
    Running,
    /// A hook has failed, and none has succeeded since.
    Failed,
}

impl PostStart {
    /// Classifies the health output of a container, or that of a task, which may begin with the name of a sidecar.
    #[must_use]
    pub fn of(output: &str) -> Option<Self> {
        if output.contains(POST_START_FAILED) {
            Some(Self::Failed)
        } else {
            output.ends_with(POST_START_RUNNING).then_some(Self::Running)
        }
    }
}

/// The detail of an event that is about another container than the main one.
#[must_use]
pub fn event_of_container(container: impl Display, detail: Option<&str>) -> String {
    match detail {
        Some(detail) => format!("{CONTAINER}{container}: {detail}"),
        None => format!("{CONTAINER}{container}"),
    }
}

/// The name in an [`event_of_container`]. Another detail can begin alike, so the caller looks for a container of that name.
#[must_use]
pub fn container_of_event(detail: &str) -> Option<&str> {
    detail.strip_prefix(CONTAINER)?.split(':').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reports_of_released_agents_are_understood() {
        assert!(has_lost_lease("stopped because the agent's lease lapsed (onNodeLoss.singleInstance)"));
        assert!(!has_lost_lease("exit 137"));
        assert_eq!(post_start_failed(1, "exit 3"), "postStart hook 1 failed: exit 3");
        assert_eq!(PostStart::of("sidecar a: postStart hook 1 failed: exit 3"), Some(PostStart::Failed));
        assert_eq!(PostStart::of("sidecar a: waiting for postStart"), Some(PostStart::Running));
        assert_eq!(PostStart::of("readiness probe failed: exit 1"), None);
        for (detail, released) in [(None, "container a"), (Some("in 1s"), "container a: in 1s")] {
            assert_eq!(event_of_container("a", detail), released);
            assert_eq!(container_of_event(released), Some("a"));
        }
    }
}
