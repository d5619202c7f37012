//! Keeps freed capacity for large jobs of higher priority.
//!
//! The scheduler orders the tasks that it is given. A large job's replicas may be missing from those, because they are on the
//! other track or have no task yet.

use std::{collections::BTreeSet, time::Duration};

use quorate_model::{Job, JobId, JobSpec, NodeId, Task, TaskId};
use quorate_scheduler::{Scheduled, room, schedule_around};
use quorate_state::State;

use crate::{BULK_TASKS, Outcome, Tick, deferral::has_deferred_replicas, successors::could_ever_hold};

/// How soon a task that gave way is placed again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Others give way unless there is room for this many replicas more, since they may take a whole pass's worth.
const MARGIN: usize = crate::MAX_TASKS;

/// Takes a task that had fitted nowhere out of `plan`, if a large job of higher priority is short of room and could use that
/// node. Tasks that have not had to wait are unaffected.
pub(crate) fn give_way(view: &State, tick: &Tick<'_>, plan: &mut Scheduled, outcome: &mut Outcome) {
    let unblocked = |id: TaskId| view.task(id).filter(|task| takes_freed_room(task));
    let priorities =
        plan.placed.iter().filter_map(|(id, _)| unblocked(*id)).map(|task| view.priority_of(task));
    let Some(lowest) = priorities.min() else { return };
    let planned: BTreeSet<TaskId> = plan.placed.iter().map(|(id, _)| *id).collect();
    let rivals = view.jobs().filter(|job| job.status.wants_tasks()).filter_map(|job| {
        let spec = job.spec().filter(|spec| spec.kind.defers_replicas() && spec.priority > lowest)?;
        (needs_more_room(view, tick, job, &planned) && is_short_of_room(view, tick, job, spec))
            .then_some(&**spec)
    });
    let rivals: Vec<&JobSpec> = rivals.collect();
    let is_contested = |task: &Task, node: NodeId| {
        let could_use = |rival: &JobSpec| view.node(node).is_some_and(|node| could_ever_hold(node, rival));
        rivals.iter().any(|rival| rival.priority > view.priority_of(task) && could_use(rival))
    };
    let mut giving_way = BTreeSet::<JobId>::new();
    plan.placed.retain(|(id, node)| {
        let outranked = unblocked(*id).filter(|task| is_contested(task, *node));
        giving_way.extend(outranked.map(|task| task.job));
        outranked.is_none()
    });
    for job in giving_way {
        outcome.wake_job(job, tick.moment(view).saturating_add(RECHECK_INTERVAL));
    }
}

/// Whether a task has waited for room, and none is set aside for it.
fn takes_freed_room(task: &Task) -> bool {
    task.explanation.is_some() && task.tracking.claim().or(task.tracking.nominated()).is_none()
}

/// Whether the job is about to use room that the `planned` placements do not account for.
fn needs_more_room(view: &State, tick: &Tick<'_>, job: &Job, planned: &BTreeSet<TaskId>) -> bool {
    let mut pending: Vec<TaskId> =
        view.tasks_of(job.id).filter(|task| task.is_unplaced()).map(|task| task.id).collect();
    let is_over_quota = !crate::quota::hold_back(view, &mut pending).is_empty();
    let trial = schedule_around(view, &pending, tick.moment(view), &[], tick.suspected);
    let has_unplanned_task = trial.placed.iter().any(|(id, _)| !planned.contains(id));
    let is_blocked = is_over_quota || !trial.unplaced.is_empty();
    has_unplanned_task || (!is_blocked && has_deferred_replicas(view, job))
}

/// Whether the job's unplaced replicas would use up the room. Ample room counts as enough, which bounds the trial and the wait.
fn is_short_of_room(view: &State, tick: &Tick<'_>, job: &Job, spec: &JobSpec) -> bool {
    let placed = view.tasks_of(job.id).filter(|task| task.is_live() && task.node.is_some()).count();
    let lacking = (view.desired_count(job) as usize).saturating_sub(placed).min(BULK_TASKS);
    room(view, job.id, spec, tick.suspected, lacking + MARGIN) < lacking + MARGIN
}
