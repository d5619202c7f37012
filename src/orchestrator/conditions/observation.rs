//! The jobs and tasks from which the verdicts are derived.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::time::Timestamp;
use quorate_model::{Job, Name, Slot, Task, TaskId};
use quorate_state::{State, pb::Deployment, rollout::deployment_key};
use quorate_wire::{
    api::{self, verdict::STABLE},
    common::timestamp,
};

/// How many slots stand for all whose tasks are in the same situation. The job's counts cover the rest.
const SAMPLED_SLOTS: usize = 64;

/// The jobs of a stack's services.
pub(super) fn jobs<'a>(
    view: &'a State,
    namespace: &Name,
    stack: &str,
) -> impl Iterator<Item = &'a Job> + use<'a> {
    view.stack_jobs(namespace, stack).map(AsRef::as_ref).filter(|job: &&Job| {
        view.run(job.id).is_none() && job.spec().is_some_and(|spec| spec.task_options.one_off.is_none())
    })
}

pub(super) fn of(view: &State, job: &Job, now: Timestamp) -> (api::Job, Vec<api::Task>) {
    let mut shown = api::job(view, job);
    // What matters about a rollback is the failure that caused it.
    if let Some(rollback) = shown.deployment.as_mut().filter(|one| one.rollback_of > 0)
        && let Some(undone) =
            view.get::<Deployment>(&deployment_key(&rollback.namespace, &rollback.job, rollback.rollback_of))
    {
        rollback.reason.clone_from(&undone.reason);
        rollback.failed_task = undone.failed_task.map(|id| TaskId(id).to_string()).unwrap_or_default();
    }
    let tasks = sample(view, job, now).into_iter().flat_map(|slot| view.tasks_of_slot(job.id, slot));
    (shown, tasks.filter(|task| matters(job, task)).map(|task| shown_task(view, task, now)).collect())
}

fn matters(job: &Job, task: &Task) -> bool {
    !task.status.state.is_terminal() || job.is_current(task.version)
}

fn sample(view: &State, job: &Job, now: Timestamp) -> BTreeSet<Slot> {
    let mut by_situation = BTreeMap::<_, Vec<Slot>>::new();
    for task in view.tasks_of(job.id).filter(|task| matters(job, task)) {
        let status = &task.status;
        let traits = [
            task.is_live(),
            view.is_lost(task),
            job.is_current(task.version),
            task.explanation.is_some(),
            status.is_running(),
            status.is_ready() && status.containers.iter().all(|container| container.ready),
            now.since(task.tracking.running_changed) < STABLE,
        ];
        let health = status.health.as_ref().map(|health| health.state);
        let slots = by_situation.entry((status.state, health, traits)).or_default();
        if slots.len() < SAMPLED_SLOTS && slots.last() != Some(&task.slot) {
            slots.push(task.slot);
        }
    }
    by_situation.into_values().flatten().collect()
}

/// A task with the managers' times, because the clock of its node may be wrong.
fn shown_task(view: &State, task: &Task, now: Timestamp) -> api::Task {
    let mut shown = api::task(view, task);
    let changed = task.tracking.running_changed;
    let crashed = task.tracking.crash_streak().map_or(changed, |streak| streak.at.max(changed));
    shown.running_since = shown.running_since.map(|_| timestamp(changed));
    // The managers do not record when a sidecar of a running task has crashed.
    shown.state_time = Some(timestamp(if task.is_up() { now } else { crashed }));
    shown
}
