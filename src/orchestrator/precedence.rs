//! Keeps freed capacity for jobs of higher priority that a pass does not place.
//!
//! The scheduler orders the tasks that it is given. A job's replicas may be missing from those, because they are on the
//! other track or have no task yet.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId, JobSpec, NodeId, Task, TaskId};
use quorate_scheduler::{Scheduled, room, schedule_around};
use quorate_state::State;

use crate::{BULK_TASKS, Outcome, Tick, Track, deferral::has_deferred_replicas, successors::could_ever_hold};

/// How soon a task that gave way is placed again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Others give way unless there is room for this many replicas more, since they may take a whole pass's worth.
const MARGIN: usize = crate::MAX_TASKS;

/// How long past its grace period a preempted task may hold up the successors of the others.
const STOP_ALLOWANCE: Duration = Duration::from_secs(5);

/// Until when the successor of a preempted task waits, if other victims of the same task are still stopping.
///
/// The successors are placed together. Otherwise the last room would go to the victim that happens to stop first, and no forecast
/// could say which.
pub(crate) fn end_of_preemption(view: &State, task: &Task) -> Option<Timestamp> {
    let earlier = view.tasks_of_slot(task.job, task.slot).filter(|other| other.id < task.id);
    let victim = earlier.max_by_key(|other| other.id)?;
    let preemptor = victim.tracking.preempted_by()?.task;
    let is_fellow = |other: &Task| {
        other.tracking.preempted_by().is_some_and(|by| by.task == preemptor) && view.is_stopping([other])
    };
    let specs =
        view.tasks_on(victim.node?).filter(|other| is_fellow(other)).filter_map(|other| view.spec_of(other));
    let grace =
        specs.flat_map(|spec| spec.containers.values()).map(|container| container.stop.grace).max()?;
    Some(task.created_at.saturating_add(grace.saturating_add(STOP_ALLOWANCE)))
}

/// Schedules `due`. The bulk track leaves the room that pending tasks of higher priority on the prompt track are about to take.
pub(crate) fn schedule_in_turn(
    view: &State,
    tick: &Tick<'_>,
    mut due: Vec<TaskId>,
    vacated: &[TaskId],
) -> Scheduled {
    let ahead =
        if tick.track == Track::Bulk { prompt_tasks_ahead(view, tick, &due) } else { BTreeSet::new() };
    due.extend(&ahead);
    let mut plan = schedule_around(view, &due, tick.moment(view), vacated, tick.suspected);
    plan.placed.retain(|(task, _)| !ahead.contains(task));
    plan.unplaced.retain_mut(|(_, tasks)| {
        tasks.retain(|task| !ahead.contains(task));
        !tasks.is_empty()
    });
    plan
}

/// The pending tasks of the prompt track that outrank one of `due`, and that no quota holds back.
fn prompt_tasks_ahead(view: &State, tick: &Tick<'_>, due: &[TaskId]) -> BTreeSet<TaskId> {
    let lowest = due.iter().filter_map(|id| view.task(*id)).map(|task| view.priority_of(task)).min();
    let mut tracks = BTreeMap::<JobId, bool>::new();
    let mut is_prompt = |job| *tracks.entry(job).or_insert_with(|| Track::Prompt.owns(view, job));
    let outranks =
        |task: &Task| task.not_before <= tick.moment(view) && Some(view.priority_of(task)) > lowest;
    let ahead = view.unplaced().filter(|task| outranks(task) && is_prompt(task.job));
    let mut ahead: Vec<TaskId> = ahead.map(|task| task.id).collect();
    crate::quota::hold_back(view, &mut ahead);
    ahead.into_iter().collect()
}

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
    let rivals: Vec<_> = rivals.map(|spec| (spec, view.platform_needs(spec, false))).collect();
    let is_contested = |task: &Task, node: NodeId| {
        let Some(node) = view.node(node) else { return false };
        let mut outranking = rivals.iter().filter(|(rival, _)| rival.priority > view.priority_of(task));
        outranking.any(|(rival, platforms)| could_ever_hold(node, rival, platforms))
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
        view.unplaced().filter(|task| task.job == job.id).map(|task| task.id).collect();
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
