//! Finds out whether a successor could run, before a task is stopped for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_model::{Explanation, JobId, JobSpec, Node, NodeId, Resources, Slot, Task, TaskId};
use quorate_scheduler::{Relocation, preempt, schedule_around};
use quorate_state::{State, image::platforms::PlatformNeed, pb::SlotChange};

use crate::Tick;

/// How often a task without room for its successor looks again. Room can appear without any change to the task's own job.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The node that each slot's new task would get, or why it would get none.
pub(crate) type Trial = BTreeMap<Slot, Result<NodeId, Arc<Explanation>>>;

/// The slots of `changes` whose new task would find no node once the old tasks have stopped, each with the reason.
pub(crate) fn unplaceable(
    view: &State,
    tick: &Tick<'_>,
    job: JobId,
    changes: &[SlotChange],
) -> BTreeMap<Slot, Arc<Explanation>> {
    let outcomes = trial(view, tick, job, changes).into_iter();
    outcomes.filter_map(|(slot, outcome)| Some((slot, outcome.err()?))).collect()
}

/// Places the new tasks of `changes` as if the old tasks had stopped.
///
/// The scheduler itself decides, on a copy of the state, so placement rules, quotas and preemption count. So do the job's
/// earlier successors that still wait for their room.
pub(crate) fn trial(view: &State, tick: &Tick<'_>, job: JobId, changes: &[SlotChange]) -> Trial {
    let after = view.after_slot_changes(job, changes);
    let now = tick.moment(view);
    let mut pending: Vec<TaskId> =
        after.tasks_of(job).filter(|task| task.is_unplaced()).map(|task| task.id).collect();
    let over_quota = crate::quota::hold_back(&after, &mut pending);
    let scheduled = schedule_around(&after, &pending, now, &[], tick.suspected);
    let nominations = if tick.allows_preemption() {
        preempt(&after, &scheduled, now, &[], Some(&BTreeSet::from([job]))).nominations
    } else {
        Vec::new()
    };
    let unplaced = scheduled.unplaced.iter().chain(&over_quota);
    let refused = unplaced.flat_map(|(why, tasks)| tasks.iter().map(|id| (*id, Err(why.clone()))));
    let preempting = nominations.iter().filter_map(|one| Some((TaskId(one.task), Ok(NodeId(one.node?)))));
    let placed = scheduled.placed.iter().map(|(id, node)| (*id, Ok(*node)));
    // A task that preempts is unplaced too, and the later entry counts.
    let successors = refused.chain(preempting).chain(placed).filter(|(id, _)| view.task(*id).is_none());
    let mut trial = Trial::new();
    trial.extend(successors.filter_map(|(id, outcome)| Some((after.task(id)?.slot, outcome))));
    trial
}

/// Whether a copy of `task` would get another node. If so, `relocation` keeps that room from further copies.
pub(crate) fn can_run_elsewhere(
    view: &State,
    tick: &Tick<'_>,
    relocation: &mut Relocation<'_>,
    task: &Task,
) -> bool {
    !view.is_bound_to_node(task) && (relocation.reserve(task).is_ok() || could_preempt(view, tick, task))
}

/// Whether some node would have the CPU and memory for a copy of `task` without the tasks that it may preempt. Only a pending
/// task can look for victims properly.
fn could_preempt(view: &State, tick: &Tick<'_>, task: &Task) -> bool {
    let may_preempt = view.preemption_enabled() && tick.allows_preemption() && view.may_take_victims(task);
    let Some(spec) = view.placement_spec(task).filter(|_| may_preempt) else { return false };
    let priority = view.priority_of(task);
    let platforms = view.platform_needs(spec, false);
    view.nodes().filter(|node| node.takes_tasks() && could_ever_hold(node, spec, &platforms)).any(|node| {
        let victims = view.tasks_on(node.id).filter(|other| view.may_preempt(priority, other));
        let freed =
            victims.filter_map(|victim| Some(view.spec_of(victim)?.reserve())).reduce(Resources::plus);
        let free = node.facts.allocatable().minus(view.usage(node.id));
        freed.is_some_and(|freed| spec.reserve().fits(free.plus(freed)))
    })
}

/// Whether `node` could hold a task of `spec`, whose images need `platforms`, if it were up and empty.
pub(crate) fn could_ever_hold(node: &Node, spec: &JobSpec, platforms: &BTreeSet<PlatformNeed>) -> bool {
    let offered = |kind: &str| node.facts.devices.iter().filter(|device| device.kind == kind).count();
    spec.placement.violated_by(node).is_none()
        && platforms.iter().all(|need| need.admits(node))
        && spec.reserve().fits(node.facts.allocatable())
        && spec.devices().iter().all(|(kind, count)| offered(kind) >= *count as usize)
}
