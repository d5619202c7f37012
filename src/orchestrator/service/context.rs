//! One job at one moment: its policies, its deployment and the times that it waits for.
//!
//! Asking about a time that has not come sets the job's timer. [`Context::reached`] does this, and so does everything built
//! on it: `confirmed`, `is_ready_for`, `is_healthy` and the failures of a replica. Ask these last in a condition, or in a
//! closure. Asked too early, they wake the job for nothing. Never asked, they leave it asleep past its deadline.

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

use crate::{Takeover, Tick, stretched_lease};

pub(super) struct Context<'a> {
    pub(super) view: &'a State,
    pub(super) tick: &'a Tick<'a>,
    pub(super) job: &'a Job,
    /// The job's newest spec.
    pub(super) spec: &'a JobSpec,
    pub(super) now: Timestamp,
    /// The number of replicas that the job should have.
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
    pub(super) unmet_dependencies: Vec<String>,
    /// Deadlines count no earlier time: the deployment was not running, a user had paused a new task, or there
    /// may have been no leader.
    pub(super) deadlines_from: Timestamp,
    /// When the tasks' statuses can be trusted, unless a node is suspected.
    confirmed_at: Timestamp,
    /// Whether a task that should run is on a suspected node.
    pub(super) has_suspects: bool,
    wake_at: Cell<Option<Timestamp>>,
}

impl<'a> Context<'a> {
    pub(super) fn new(view: &'a State, tick: &'a Tick<'a>, job: &'a Job, spec: &'a JobSpec) -> Self {
        let now = tick.moment(view);
        let update = view.update_policy(job, spec);
        let deployment = view.deployment(job).filter(|deployment| deployment.is_open());
        let is_initial = deployment.is_some_and(|deployment| deployment.initial);
        let default_min_healthy = if is_initial { FIRST_MIN_HEALTHY } else { MIN_HEALTHY };
        let resumed_at = Timestamp::from_millis(deployment.map_or(0, |deployment| deployment.resumed_ms));
        let suspended_until = deployment.and_then(|_| suspended_until(view, job, now)).unwrap_or_default();
        let has_suspects = !tick.suspected.is_empty()
            && view.tasks_of(job.id).any(|task| task.is_live() && tick.suspects(task));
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
            min_healthy: update.min_healthy.unwrap_or(default_min_healthy),
            unmet_dependencies: view.unmet_dependencies(job),
            deadlines_from: tick.takeover.at.max(resumed_at).max(suspended_until),
            confirmed_at: confirmed_at(view, job, tick.takeover, now),
            has_suspects,
            wake_at: Cell::new(None),
        }
    }

    /// The revision that this plan is based on. The state machine refuses the plan for whatever has changed since.
    pub(super) fn seen(&self) -> u64 {
        self.view.applied().index.0
    }

    pub(super) fn is_global(&self) -> bool {
        self.spec.kind.is_global()
    }

    /// Whether the task must stop before its replacement starts, by the newest spec or by its own.
    pub(super) fn is_single_instance(&self, task: &Task) -> bool {
        self.spec.single_instance() || self.view.fencing_delay(task).is_some()
    }
}

/// Until when a user may have kept a task of the newest version from becoming healthy.
fn suspended_until(view: &State, job: &Job, now: Timestamp) -> Option<Timestamp> {
    let controlled =
        view.tasks_of(job.id).filter(|task| task.control().generation() > 0 && job.is_current(task.version));
    let until = controlled
        .filter_map(|task| if task.status.is_suspended() { Some(now) } else { Some(task.edit.as_ref()?.at) });
    until.max()
}

/// Agents have a stretched lease to report to a new leader what it has missed about the tasks that were already up.
fn confirmed_at(view: &State, job: &Job, takeover: Takeover, now: Timestamp) -> Timestamp {
    let reports_due = takeover.at.saturating_add(stretched_lease(view));
    let has_inherited_tasks = || {
        view.tasks_of(job.id).any(|task| task.is_live() && task.is_up() && task.created <= takeover.revision)
    };
    if now < reports_due && has_inherited_tasks() { reports_due } else { now }
}

/// Time.
impl Context<'_> {
    /// Whether a time has come. If not, the job is reconciled again then.
    pub(super) fn reached(&self, at: Timestamp) -> bool {
        if at > self.now {
            let earliest = self.wake_at.get().map_or(at, |known| known.min(at));
            self.wake_at.set(Some(earliest));
        }
        at <= self.now
    }

    /// Reconciles the job again after `interval`, even if it does not change.
    pub(super) fn recheck_after(&self, interval: Duration) {
        self.reached(self.now.saturating_add(interval));
    }

    /// The earliest time that was asked about and has not come.
    pub(super) fn wake_at(&self) -> Option<Timestamp> {
        self.wake_at.get()
    }

    /// Whether the tasks' statuses can be trusted: none is on a suspected node, and a new leader has had its reports.
    pub(super) fn confirmed(&self) -> bool {
        !self.has_suspects && self.reached(self.confirmed_at)
    }

    /// When the deployment last made progress, as far as deadlines are concerned.
    pub(super) fn progressed_at(&self, deployment: &Deployment) -> Timestamp {
        Timestamp::from_millis(deployment.progressed_ms).max(self.deadlines_from)
    }
}

/// The health of a task.
impl Context<'_> {
    /// Whether the task runs on a ready node, whatever its health checks say.
    pub(super) fn is_running(&self, task: &Task) -> bool {
        self.view.is_available(task, false)
    }

    /// Whether the task is running, and passes its checks if the update policy counts them.
    pub(super) fn is_ready(&self, task: &Task) -> bool {
        self.view.is_available(task, self.update.checks)
    }

    /// When the task last became or stopped being ready.
    pub(super) fn readiness_changed(&self, task: &Task) -> Timestamp {
        let task_changed =
            if self.update.checks { task.tracking.ready_changed } else { task.tracking.running_changed };
        let node_changed = self.view.node_of(task).map_or(task.not_before, |node| node.status_since);
        task_changed.max(task.created_at).max(node_changed)
    }

    /// Whether the task has been ready for `span` without interruption.
    pub(super) fn is_ready_for(&self, task: &Task, span: Duration) -> bool {
        self.is_ready(task) && self.reached(self.readiness_changed(task).saturating_add(span))
    }

    /// Whether the deployment counts the task as healthy.
    pub(super) fn is_healthy(&self, task: &Task) -> bool {
        let span = match task.tracking.crash_streak() {
            // Elsewhere a crash fails the slot. Here it only raises the bar.
            Some(streak) if self.tolerates_crashes() => streak.stable_after(),
            _ => self.min_healthy,
        };
        self.is_ready_for(task, span)
    }

    /// A new job may crash until what it needs is up, unless it asks to be watched.
    pub(super) fn tolerates_crashes(&self) -> bool {
        let asks_to_be_watched = self.update.min_healthy.is_some_and(|span| !span.is_zero());
        self.is_initial() && !asks_to_be_watched
    }
}

/// The version of a task.
impl Context<'_> {
    /// Whether the task needs no update.
    pub(super) fn is_current(&self, task: &Task) -> bool {
        match self.refresh {
            Some(refresh) => !refresh.successors.contains_key(&task.version.0),
            None => self.job.is_current(task.version),
        }
    }

    /// Whether the deployment created the task. After a rollback, older tasks are current too.
    pub(super) fn is_new(&self, task: &Task) -> bool {
        let first_new_version = match (self.refresh, self.deployment) {
            (Some(refresh), _) => refresh.first_version,
            (None, Some(deployment)) => deployment.version,
            (None, None) => self.job.same_since.0,
        };
        task.version.0 >= first_new_version
    }

    /// Whether the task predates the deployment and needs no update.
    pub(super) fn is_carried_over(&self, task: &Task) -> bool {
        self.is_current(task) && !self.is_new(task)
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
        let keeps_old_rules = || !self.is_new(task) && self.is_halted();
        let keeps_version = self.refresh.is_some() || !self.is_current(task) || keeps_old_rules();
        if keeps_version { task.version } else { self.job.version }
    }
}

/// The deployment and the rebalance.
impl Context<'_> {
    pub(super) fn has_status(&self, status: DeploymentStatus) -> bool {
        self.deployment.is_some_and(|deployment| deployment.status() == status)
    }

    /// Whether the job had nothing running to protect when the deployment began.
    pub(super) fn is_initial(&self) -> bool {
        self.deployment.is_some_and(|deployment| deployment.initial)
    }

    pub(super) fn is_rollback(&self) -> bool {
        self.deployment.is_some_and(|deployment| deployment.rollback_of != 0)
    }

    /// False while only canaries may run the newest version.
    pub(super) fn is_promoted(&self) -> bool {
        self.deployment.is_none_or(|deployment| deployment.promoted)
    }

    /// See [`State::halted_deployment`].
    pub(super) fn is_halted(&self) -> bool {
        self.view.halted_deployment(self.job).is_some()
    }

    pub(super) fn awaits_dependency(&self) -> bool {
        !self.unmet_dependencies.is_empty()
    }

    /// Whether the deployment may take its next step.
    pub(super) fn advances(&self) -> bool {
        let is_running = self.deployment.is_none() || self.has_status(DeploymentStatus::Running);
        let outlasts_failure = self.is_initial() || self.update.on_failure == OnFailure::Continue;
        let continues_after_failure = outlasts_failure && self.has_status(DeploymentStatus::Failed);
        !self.awaits_dependency() && (is_running || continues_after_failure)
    }

    /// Whether successors may be started. A deployment that awaits promotion still replaces the canaries that it loses.
    pub(super) fn starts_successors(&self) -> bool {
        self.advances() || self.has_status(DeploymentStatus::AwaitingPromotion)
    }

    /// Whether the newest version may reach every slot: the deployment advances, past its canaries and any refresh.
    pub(super) fn spreads_newest_version(&self) -> bool {
        self.advances() && self.is_promoted() && self.refresh.is_none()
    }

    /// Whether a surge task is a move of the running rebalance.
    pub(super) fn rebalances_to(&self, surge: &Task) -> bool {
        let Some(rebalance) = self.rebalance else { return false };
        rebalance.moves.iter().any(|planned| planned.replacement == surge.id.0)
    }
}
