//! Creates the tasks of a large job only as there is room for them.
//!
//! One task more than fits is created. It stays pending, carries the explanation for all deferred replicas, and gets the job
//! reconciled again when it is placed. Nothing else is stored about them.

use quorate_model::{Job, JobSpec, JobVersion, Slot, Task, TaskState, Tracking};
use quorate_state::State;

use crate::Tick;

/// How many of the `missing` tasks of `version` to create in this pass.
pub(crate) fn allowance(
    view: &State,
    tick: &Tick<'_>,
    job: &Job,
    version: JobVersion,
    missing: usize,
) -> usize {
    let limit = tick.track.limit();
    let defers = job.spec().is_some_and(|spec| spec.kind.defers_replicas());
    let Some(spec) = view.rules_of_version(job, version).filter(|_| defers && missing > 0) else {
        return missing.min(limit);
    };
    let mut waiting = 0;
    let mut nominated = 0;
    let mut is_blocked = false;
    let pending = view.unplaced().filter(|task| task.job == job.id);
    for task in pending.filter(|task| stands_for_new_replica(view, tick, task, spec)) {
        if task.tracking.nominated().is_some() {
            nominated += 1;
        } else {
            waiting += 1;
            is_blocked |= task.explanation.is_some();
        }
    }
    // Only a pending task can preempt. While that succeeds, their number doubles with each round.
    let beyond_room: usize = 1 + nominated;
    let minimum = beyond_room.saturating_sub(waiting);
    let is_placement_behind = waiting > limit;
    if is_blocked || is_placement_behind {
        return minimum.min(missing).min(limit);
    }
    let wanted = missing.min(limit);
    let ahead = tasks_ahead(view, tick, job);
    let room = quorate_scheduler::room(view, job.id, spec, tick.suspected, wanted + ahead);
    (room + beyond_room).saturating_sub(ahead).max(minimum).min(wanted)
}

/// Whether a job has replicas that will get a task as soon as none of its tasks is blocked.
pub(crate) fn has_deferred_replicas(view: &State, job: &Job) -> bool {
    let desired = view.desired_count(job) as usize;
    let mut open_slots: Vec<Slot> =
        view.tasks_of(job.id).filter(|task| task.desired < TaskState::Remove).map(|task| task.slot).collect();
    open_slots.dedup();
    open_slots.len() < desired && view.unmet_dependencies(job).is_empty()
}

/// Whether a task waits for a node, and a new replica of `spec` would fare the same.
fn stands_for_new_replica(view: &State, tick: &Tick<'_>, task: &Task, spec: &JobSpec) -> bool {
    let has_same_needs = || view.placement_spec(task).is_some_and(|own| std::ptr::eq(&**own, spec));
    // A volume may bind one slot to a node, or all of them.
    let has_same_nodes = || {
        let fresh = Task { slot: Slot(u32::MAX), tracking: Tracking::default(), ..task.clone() };
        view.pinned_node(task) == view.pinned_node(&fresh)
    };
    is_due(view, tick, task) && has_same_needs() && has_same_nodes()
}

/// The pending tasks, of any job, that the scheduler has not seen yet and will serve before the job's new ones.
fn tasks_ahead(view: &State, tick: &Tick<'_>, job: &Job) -> usize {
    let priority = job.spec().map_or(0, |spec| spec.priority);
    let unseen = view.unplaced().filter(|task| task.explanation.is_none() && is_due(view, tick, task));
    unseen.filter(|task| view.priority_of(task) >= priority).count()
}

fn is_due(view: &State, tick: &Tick<'_>, task: &Task) -> bool {
    task.is_unplaced() && task.not_before <= tick.moment(view) && !view.awaits_predecessor(task)
}
