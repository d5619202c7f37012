//! Rebalance records, and the start of each move. A move is a surge task, which an ordinary step promotes or cancels.

use std::collections::BTreeSet;

use quorate_model::{
    Job, JobId, JobSpec, NodeId, SlotRole, TaskId,
    task::{MAX_REASON, cut},
};

use super::{deployment, stale_plan, step};
use crate::{
    Receipt, Rejection, Resource, State, Stored,
    apply::{Transaction, task},
    pb::{
        Rebalance, RebalanceControl, RebalanceMove, RebalanceStatus as Status, RebalanceStep, RolloutStep,
        SlotAction, SlotChange,
    },
};

/// The most moves of one job at a time, whatever its policies allow.
const MAX_BATCH: u32 = 32;
/// A rebalance fails after this many consecutive batches that could not be assigned.
const MAX_REFUSALS: u32 = 6;

fn key(job: u32) -> String {
    format!("{job:010}")
}

impl Resource for Rebalance {
    const KIND: u32 = 80;

    fn key(&self) -> String {
        key(self.job)
    }
}

fn record(state: &State, job: JobId) -> Option<&Stored> {
    // Every pass over a service asks, so avoid building the key.
    if state.count::<Rebalance>() == 0 { None } else { state.stored(Rebalance::KIND, &key(job.0)) }
}

impl State {
    /// The latest rebalance of a job.
    #[must_use]
    pub fn rebalance(&self, job: JobId) -> Option<&Rebalance> {
        record(self, job)?.downcast()
    }

    /// The rebalance of a job, if it is running.
    #[must_use]
    pub fn running_rebalance(&self, job: JobId) -> Option<&Rebalance> {
        self.rebalance(job).filter(|rebalance| rebalance.status() == Status::Running)
    }

    /// The completed moves of a rebalance, including those of its current batch.
    #[must_use]
    pub fn completed_moves(&self, rebalance: &Rebalance) -> u32 {
        let replacements = rebalance.moves.iter().filter_map(|one| self.task(TaskId(one.replacement)));
        rebalance.moved
            + replacements.map(|task| u32::from(task.tracking.role == SlotRole::Primary)).sum::<u32>()
    }

    /// How many of a job's slots a rebalance moves at a time: `migrate.parallelism`, within the disruption budget.
    #[must_use]
    pub fn rebalance_batch(&self, job: &Job, spec: &JobSpec) -> usize {
        let desired = self.desired_count(job);
        let budget = self.update_policy(job, spec).budget(desired);
        spec.migrate_policy().parallelism.of(desired).min(budget).clamp(1, MAX_BATCH) as usize
    }

    /// Why no batch of moves may begin now. One needs the job's whole budget: every slot ready and none in transition.
    #[must_use]
    pub fn rebalance_obstacle(&self, job: &Job) -> Option<&'static str> {
        let Some(spec) = job.spec().filter(|_| job.status.wants_tasks()) else {
            return Some("it is not running");
        };
        if let Some(why) = spec.rebalance_obstacle(self.settings().strategy) {
            return Some(why);
        }
        if self.tasks_of(job.id).any(|task| self.has_undeclared_data(task)) {
            return Some("its tasks have data on their nodes");
        }
        if self.has_followers(job) || job.spec().is_some_and(|spec| spec.placement_group().is_some()) {
            return Some("another job must run beside it");
        }
        if self.deployment(job).is_some_and(|deployment| deployment.is_open()) {
            return Some("its deployment has not succeeded yet");
        }
        let checks = self.update_policy(job, spec).checks;
        let mut ready = 0;
        for task in self.tasks_of(job.id) {
            let transitional = task.tracking.role == SlotRole::Surge || !job.is_current(task.version);
            if (task.is_live() && transitional) || self.is_stopping([task.as_ref()]) {
                return Some("some of its tasks are being replaced");
            }
            ready += u32::from(self.is_available(task, checks));
        }
        (ready != self.desired_count(job)).then_some("not all of its replicas are ready")
    }
}

fn new(tx: &Transaction<'_>, job: JobId, author: String) -> Rebalance {
    let failures = tx.state.rebalance(job).map_or(0, |last| last.failures);
    Rebalance { job: job.0, author, started_revision: tx.edit.at.0, failures, ..Rebalance::default() }
}

/// Stores a record whose previous batch is over.
fn write(tx: &mut Transaction<'_>, old: Rebalance, status: Status, reason: &str, moves: Vec<RebalanceMove>) {
    let failures = match status {
        Status::Failed => old.failures.saturating_add(1),
        Status::Complete => 0,
        Status::Running | Status::Cancelled | Status::Unspecified => old.failures,
    };
    let moved = tx.state.completed_moves(&old);
    let updated_ms = tx.state.now().as_millis();
    let reason = cut(reason, MAX_REASON).to_owned();
    tx.put(Rebalance { status: status.into(), reason, moved, moves, updated_ms, failures, ..old });
}

/// Cancels a job's rebalance. Returns whether one was running.
pub(crate) fn cancel(tx: &mut Transaction<'_>, job: JobId, reason: &str) -> bool {
    let Some(old) = tx.state.running_rebalance(job).cloned() else { return false };
    write(tx, old, Status::Cancelled, reason, Vec::new());
    true
}

/// Deletes the record of a purged job.
pub(crate) fn forget(tx: &mut Transaction<'_>, job: JobId) {
    tx.delete::<Rebalance>(&key(job.0));
}

pub(super) fn control(tx: &mut Transaction<'_>, control: &RebalanceControl) -> Receipt {
    let author = tx.edit.by.to_string();
    let mut changed = 0;
    for id in control.jobs.iter().copied().map(JobId) {
        let spec = tx.state.job(id).filter(|job| job.status.wants_tasks()).and_then(|job| job.spec());
        let movable =
            spec.is_some_and(|spec| spec.rebalance_obstacle(tx.state.settings().strategy).is_none());
        if control.cancel {
            changed += u32::from(cancel(tx, id, &format!("cancelled by {author}")));
        } else if movable && tx.state.running_rebalance(id).is_none() {
            let rebalance = new(tx, id, author.clone());
            write(tx, rebalance, Status::Running, "", Vec::new());
            changed += 1;
        }
    }
    Receipt::Changed { changed, refused: Vec::new() }
}

pub(super) fn advance(tx: &mut Transaction<'_>, step: &RebalanceStep) -> Result<Receipt, Rejection> {
    let job = deployment::job_as_seen(tx.state, step.job, step.seen)?;
    let spec = job.spec().ok_or_else(stale_plan)?;
    if record(tx.state, job.id).is_some_and(|stored| stored.changed.0 > step.seen) {
        return Err(stale_plan());
    }
    let running = tx.state.running_rebalance(job.id).cloned();
    if step.status() != Status::Running {
        write(tx, running.ok_or_else(stale_plan)?, step.status(), &step.reason, Vec::new());
        return Ok(Receipt::Done);
    }
    let automatic = || spec.auto_rebalance().map(|_| new(tx, job.id, String::new()));
    let mut rebalance = running.or_else(automatic).ok_or_else(stale_plan)?;
    let tasks = step.moves.iter().filter_map(|one| tx.state.task(TaskId(one.task)));
    let movable =
        tasks.filter(|t| t.job == job.id && t.is_live() && t.created.0 < rebalance.started_revision);
    let slots: BTreeSet<_> = movable.map(|task| task.slot).collect();
    if slots.len() != step.moves.len()
        || slots.len() > tx.state.rebalance_batch(&job, spec)
        || tx.state.rebalance_obstacle(&job).is_some()
    {
        return Err(stale_plan());
    }
    // Each move was planned on top of those before it.
    let moves: Vec<_> = step.moves.iter().map_while(|one| begin(tx, &job, step.seen, *one)).collect();
    rebalance.refusals = if moves.is_empty() { rebalance.refusals + 1 } else { 0 };
    if rebalance.refusals < MAX_REFUSALS {
        write(tx, rebalance, Status::Running, "", moves);
    } else {
        write(tx, rebalance, Status::Failed, "no replacement could be assigned to its destination", moves);
    }
    Ok(Receipt::Done)
}

/// Creates a surge task and assigns it, or does neither. A move is therefore never pending, and never preempts.
fn begin(tx: &mut Transaction<'_>, job: &Job, seen: u64, planned: RebalanceMove) -> Option<RebalanceMove> {
    let replacement = TaskId(tx.state.meta.next_task);
    let action = SlotAction::Surge.into();
    let changes =
        vec![SlotChange { action, task: planned.task, version: job.version.0, ..SlotChange::default() }];
    let assigned = tx.atomically(|trial| {
        step::apply(trial, &RolloutStep { job: job.id.0, seen, changes }).map_err(drop)?;
        task::assign(trial.state, trial.edit.at, &[(replacement, NodeId(planned.node))], trial.events);
        trial.state.task(replacement).and_then(|task| task.node).ok_or(())
    });
    let node = assigned.ok()?;
    Some(RebalanceMove { task: planned.task, node: node.0, replacement: replacement.0 })
}
