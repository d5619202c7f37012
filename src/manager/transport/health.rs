//! Readiness, shared by gRPC health checks and HTTP probes.

pub(crate) mod watches;

use std::time::Duration;

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_methods::services;
use quorate_raft::{Impairment, Leadership, Node};
use tonic_health::{ServingStatus, server::HealthReporter};

use crate::core::{Core, floor};

/// Health service name that is serving when this manager can serve stale reads.
pub(crate) const READ: &str = "quorate.read";
/// Health service name that is serving only on the leader.
pub(crate) const LEADER: &str = "quorate.leader";

/// What a manager is able to do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Readiness {
    /// It belongs to a cluster and has applied its first entries.
    pub(crate) joined: bool,
    /// The cluster has reached the version floor.
    pub(crate) at_floor: bool,
    /// It knows a leader.
    pub(crate) has_leader: bool,
    /// It is the leader.
    pub(crate) is_leader: bool,
    /// What keeps it from doing its work, although it runs.
    pub(crate) impairment: Option<Impairment>,
    /// It is about to stop.
    pub(crate) stopping: bool,
}

impl Readiness {
    /// Derives readiness from the Raft node.
    #[must_use]
    pub(crate) fn of(node: &Node, now: &Leadership, stopping: bool) -> Self {
        let view = node.view();
        Self {
            joined: view.cluster().is_some(),
            at_floor: floor::is_reached(&view),
            has_leader: now.me || now.leader.is_some(),
            is_leader: now.me,
            // The leadership is more recent than the sample.
            impairment: node.impairment().borrow().filter(|impairment| *impairment != Impairment::Leaderless),
            stopping,
        }
    }

    /// Whether it has a state that it can serve.
    fn has_state(self) -> bool {
        self.joined && self.at_floor
    }

    /// Whether it can serve every call.
    #[must_use]
    pub(crate) fn ready(self) -> bool {
        self.has_state() && self.has_leader && self.impairment.is_none() && !self.stopping
    }

    /// A short reason for probe responses.
    #[must_use]
    pub(crate) fn why_not(self) -> &'static str {
        match self {
            Self { stopping: true, .. } => "stopping",
            Self { joined: false, .. } => "not joined to a cluster yet",
            Self { has_leader: false, .. } => "no leader is known",
            Self { at_floor: false, .. } => "the cluster version is too old: see quorate cluster status",
            Self { impairment: Some(Impairment::Lagging), .. } => "not applying what the leader commits",
            Self { impairment: Some(Impairment::WritesStalled), .. } => "writes do not commit",
            Self { .. } => "ready",
        }
    }
}

/// Marks every health service as not serving. Call this before the server starts.
pub(crate) async fn not_serving(reporter: &HealthReporter) {
    for name in ["", READ, LEADER].into_iter().chain(services()) {
        reporter.set_service_status(name, ServingStatus::NotServing).await;
    }
}

/// Spawns a task that keeps the reporter up to date.
pub(crate) fn follow(core: &Core, reporter: HealthReporter, group: &TaskGroup) {
    let node = core.node.clone();
    let leaving = core.leaving.clone();
    let stop = group.clone();
    group.spawn(TaskKind::critical("health").drains(), async move {
        let mut leadership = node.leadership();
        let mut applied = node.applied();
        let mut impairment = node.impairment();
        loop {
            let stopping = leaving.is_cancelled() || stop.is_cancelled();
            let now = leadership.borrow_and_update().clone();
            applied.mark_unchanged();
            impairment.mark_unchanged();
            let readiness = Readiness::of(&node, &now, stopping);
            report(&reporter, readiness).await;
            if stopping {
                return Ok::<(), std::convert::Infallible>(());
            }
            // New revisions affect readiness only until the manager has a state to serve.
            let joining = async {
                if readiness.has_state() {
                    std::future::pending::<()>().await;
                }
                let _stopped = applied.changed().await;
                tokio::time::sleep(Duration::from_millis(5)).await;
            };
            tokio::select! {
                () = leaving.cancelled() => {}
                () = stop.cancelled() => {}
                changed = leadership.changed() => if changed.is_err() { return Ok(()) },
                changed = impairment.changed() => if changed.is_err() { return Ok(()) },
                () = joining => {}
            }
        }
    });
}

async fn report(reporter: &HealthReporter, readiness: Readiness) {
    let status = |ok: bool| if ok { ServingStatus::Serving } else { ServingStatus::NotServing };
    for name in [""].into_iter().chain(services()) {
        reporter.set_service_status(name, status(readiness.ready())).await;
    }
    reporter.set_service_status(READ, status(readiness.has_state() && !readiness.stopping)).await;
    reporter.set_service_status(LEADER, status(readiness.is_leader && readiness.ready())).await;
}
