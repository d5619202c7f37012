//! One job at one moment: its policies, its deployment and the times that it waits for.

use std::{cell::Cell, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{
    Job, JobSpec, JobVersion, Task,
    update::{FIRST_MIN_HEALTHY, MIN_HEALTHY, MigratePolicy, OnFailure, UpdatePolicy},
};
use quorate_state::{
    State,
    pb::{Deployment, DeploymentStatus, Rebalance, Refresh},
};

use crate::{Tick, stretched_lease};

pub(super) struct Context<'a> {
    pub(super) view: &'a State,
    pub(super) tick: &'a Tick<'a>,
    pub(super) job: &'a Job,
    pub(super) spec: &'a JobSpec,
    pub(super) now: Timestamp,
    pub(super) desired: u32,
    pub(super) update: UpdatePolicy,
    pub(super) migrate: MigratePolicy,
    /// The deployment that is in progress or has failed.
    pub(super) deployment: Option<&'a Deployment>,
    /// While this is set, the deployment moves each slot to a copy of its own version instead of the newest one.
    pub(super) refresh: Option<&'a Refresh>,
    /// The rebalance that is running.
    pub(super) rebalance: Option<&'a Rebalance>,
    pub(super) min_healthy: Duration,
    /// The dependencies that hold back the newest version.
    pub(super) unmet: Vec<String>,
    /// Deadlines count no earlier time: the deployment was not running, or there may have been no leader.
    pub(super) deadlines_from: Timestamp,
    confirmed_at: Timestamp,
    /// Whether a task that should run is on a suspected node.
    pub(super) has_suspects: bool,
    wake_at: Cell<Option<Timestamp>>,
}

impl<'a> Context<'a> {
    pub(super) fn new(view: &'a State, tick: &'a Tick<'a>, job: &'a Job, spec: &'a JobSpec) -> Self {
        let now = tick.moment(view);
        let update = view.update_policy(job, spec);
        let takeover = tick.takeover;
        let deployment = view.deployment(job).filter(|deployment| deployment.is_open());
        let default = if deployment.is_some_and(|d| d.initial) { FIRST_MIN_HEALTHY } else { MIN_HEALTHY };
        let reconnected = takeover.at.saturating_add(stretched_lease(view));
        let inherited =
            || view.tasks_of(job.id).any(|t| t.is_live() && t.is_up() && t.created <= takeover.revision);
        Self {
            view,
            tick,
            job,
            spec,
            now,
            desired: view.desired_count(job),
            update,
            migrate: spec.migrate_policy(),
            deployment,
            refresh: deployment.and_then(Deployment::unfinished_refresh),
            rebalance: view.running_rebalance(job.id),
            min_healthy: update.min_healthy.unwrap_or(default),
            unmet: view.unmet_dependencies(job),
            deadlines_from: takeover.at.max(Timestamp::from_millis(deployment.map_or(0, |d| d.resumed_ms))),
            confirmed_at: if now < reconnected && inherited() { reconnected } else { now },
            has_suspects: !tick.suspected.is_empty()
                && view.tasks_of(job.id).any(|task| task.is_live() && tick.suspects(task)),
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

    /// Whether the tasks' statuses can be trusted. Agents have a stretched lease to report to a new leader what it has missed.
    pub(super) fn confirmed(&self) -> bool {
        !self.has_suspects && self.reached(self.confirmed_at)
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

    /// Whether the deployment counts the task as healthy.
    pub(super) fn is_healthy(&self, task: &Task) -> bool {
        // Elsewhere a crash fails the slot. Here it only raises the bar.
        let streak = task.tracking.crash_streak().filter(|_| self.tolerates_crashes());
        self.is_ready_for(task, streak.map_or(self.min_healthy, |streak| streak.stable_after()))
    }

    /// A new job may crash until what it needs is up, unless it asks to be watched.
    pub(super) fn tolerates_crashes(&self) -> bool {
        self.is_initial() && self.update.min_healthy.is_none_or(|span| span.is_zero())
    }

    /// Whether the task needs no update.
    pub(super) fn is_current(&self, task: &Task) -> bool {
        match self.refresh {
            Some(refresh) => !refresh.successors.contains_key(&task.version.0),
            None => self.job.is_current(task.version),
        }
    }

    /// Whether the deployment created the task. After a rollback, older tasks are current too.
    pub(super) fn is_new(&self, task: &Task) -> bool {
        let first = match (self.refresh, self.deployment) {
            (Some(refresh), _) => refresh.first_version,
            (None, Some(deployment)) => deployment.version,
            (None, None) => self.job.same_since.0,
        };
        task.version.0 >= first
    }

    /// The version that a task is updated to.
    pub(super) fn next_version(&self, task: &Task) -> JobVersion {
        match self.refresh {
            Some(refresh) => {
                refresh.successors.get(&task.version.0).map_or(task.version, |copy| JobVersion(*copy))
            }
            None => self.job.version,
        }
    }

    /// The version of a task's replacement, unless it is the slot's turn to be updated.
    pub(super) fn same_version(&self, task: &Task) -> JobVersion {
        // The newest version may differ in its placement rules, which a halted deployment does not impose.
        let keeps_old_rules = || !self.is_new(task) && self.view.halted_deployment(self.job).is_some();
        let keeps_version = self.refresh.is_some() || !self.is_current(task) || keeps_old_rules();
        if keeps_version { task.version } else { self.job.version }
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
