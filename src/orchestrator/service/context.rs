//! One job at one moment: its policies, its deployment and the times that it waits for.

use std::{cell::Cell, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{
    Job, JobSpec, JobVersion, Task,
    update::{MIN_HEALTHY, MigratePolicy, OnFailure, UpdatePolicy},
};
use quorate_state::{
    State,
    pb::{Deployment, DeploymentStatus, Rebalance},
};

use crate::Tick;

pub(super) struct Context<'a> {
    pub(super) view: &'a State,
    pub(super) job: &'a Job,
    pub(super) spec: &'a JobSpec,
    pub(super) now: Timestamp,
    pub(super) desired: u32,
    pub(super) update: UpdatePolicy,
    pub(super) migrate: MigratePolicy,
    /// The deployment that is in progress or has failed.
    pub(super) deployment: Option<&'a Deployment>,
    /// The rebalance that is running.
    pub(super) rebalance: Option<&'a Rebalance>,
    pub(super) min_healthy: Duration,
    /// The dependencies that hold back the newest version.
    pub(super) unmet: Vec<String>,
    /// Deadlines count no earlier time: the deployment was not running, or there may have been no leader.
    pub(super) deadlines_from: Timestamp,
    confirmed_at: Timestamp,
    wake_at: Cell<Option<Timestamp>>,
}

impl<'a> Context<'a> {
    pub(super) fn new(view: &'a State, tick: &Tick<'_>, job: &'a Job, spec: &'a JobSpec) -> Self {
        let (now, update, takeover) = (tick.moment(view), view.update_policy(job, spec), tick.takeover);
        let deployment = view.deployment(job).filter(|deployment| deployment.is_open());
        let default = if deployment.is_some_and(|d| d.initial) { Duration::ZERO } else { MIN_HEALTHY };
        let reconnected = takeover.at.saturating_add(view.settings().node_lease);
        let inherited =
            || view.tasks_of(job.id).any(|t| t.is_live() && t.is_up() && t.created <= takeover.revision);
        Self {
            view,
            job,
            spec,
            now,
            desired: view.desired_count(job),
            update,
            migrate: spec.migrate_policy(),
            deployment,
            rebalance: view.running_rebalance(job.id),
            min_healthy: update.min_healthy.unwrap_or(default),
            unmet: view.unmet_dependencies(job),
            deadlines_from: takeover.at.max(Timestamp::from_millis(deployment.map_or(0, |d| d.resumed_ms))),
            confirmed_at: if now < reconnected && inherited() { reconnected } else { now },
            wake_at: Cell::new(None),
        }
    }

    /// Whether a time has come. If not, the job is reconciled again then.
    pub(super) fn reached(&self, at: Timestamp) -> bool {
        if at > self.now {
            self.wake_at.set(Some(self.wake_at.get().map_or(at, |known| known.min(at))));
        }
        at <= self.now
    }

    pub(super) fn wake_at(&self) -> Option<Timestamp> {
        self.wake_at.get()
    }

    /// Whether the tasks' statuses can be trusted. Agents have a lease to report to a new leader what it has missed.
    pub(super) fn confirmed(&self) -> bool {
        self.reached(self.confirmed_at)
    }

    pub(super) fn is_ready(&self, task: &Task) -> bool {
        self.view.is_available(task, self.update.checks)
    }

    /// When the task last became or stopped being ready.
    pub(super) fn readiness_changed(&self, task: &Task) -> Timestamp {
        let own =
            if self.update.checks { task.tracking.ready_changed } else { task.tracking.running_changed };
        let node = self.view.node_of(task).map_or(task.not_before, |node| node.status_since);
        own.max(task.created_at).max(node)
    }

    pub(super) fn is_ready_for(&self, task: &Task, span: Duration) -> bool {
        self.is_ready(task) && self.reached(self.readiness_changed(task).saturating_add(span))
    }

    pub(super) fn is_current(&self, task: &Task) -> bool {
        self.job.is_current(task.version)
    }

    /// Whether the deployment created the task. After a rollback, older tasks are current too.
    pub(super) fn is_new(&self, task: &Task) -> bool {
        task.version.0 >= self.deployment.map_or(self.job.same_since.0, |deployment| deployment.version)
    }

    /// The version of a task's replacement, unless it is the slot's turn to be updated.
    pub(super) fn same_version(&self, task: &Task) -> JobVersion {
        if self.is_current(task) { self.job.version } else { task.version }
    }

    /// Whether a surge task is a move of the running rebalance.
    pub(super) fn rebalances_to(&self, surge: &Task) -> bool {
        self.rebalance
            .is_some_and(|rebalance| rebalance.moves.iter().any(|one| one.replacement == surge.id.0))
    }

    pub(super) fn has_status(&self, status: DeploymentStatus) -> bool {
        self.deployment.is_some_and(|deployment| deployment.status() == status)
    }

    pub(super) fn is_initial(&self) -> bool {
        self.deployment.is_some_and(|deployment| deployment.initial)
    }

    /// Whether the newest version may spread.
    pub(super) fn advances(&self) -> bool {
        let persists = self.is_initial() || self.update.on_failure == OnFailure::Continue;
        let running = self.deployment.is_none() || self.has_status(DeploymentStatus::Running);
        self.unmet.is_empty() && (running || (persists && self.has_status(DeploymentStatus::Failed)))
    }

    pub(super) fn is_promoted(&self) -> bool {
        self.deployment.is_none_or(|deployment| deployment.promoted)
    }
}
