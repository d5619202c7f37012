//! Finds out whether a successor could run, before a task is stopped for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_model::{Explanation, JobId, JobSpec, Node, Slot, Task, TaskId};
use quorate_scheduler::{Relocation, preempt, schedule_around};
use quorate_state::{State, pb::SlotChange};

use crate::Tick;

/// How often a task without room for its successor looks again. Room can appear without any change to the task's own job.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The slots of `changes` whose new task would find no node once the old tasks have stopped, each with the reason.
///
/// The scheduler itself decides, on a copy of the state, so every placement rule and preemption count. So do the job's
/// earlier successors that still wait for their room.
pub(crate) fn unplaceable(
    view: &State,
    tick: &Tick<'_>,
    job: JobId,
    changes: &[SlotChange],
) -> BTreeMap<Slot, Arc<Explanation>> {
    let after = view.after_slot_changes(job, changes);
    let now = tick.moment(view);
    let pending: Vec<TaskId> =
        after.tasks_of(job).filter(|task| task.is_unplaced()).map(|task| task.id).collect();
    let scheduled = schedule_around(&after, &pending, now, &[], tick.suspected);
    let nominations = preempt(&after, &scheduled, now, &[], Some(&BTreeSet::from([job]))).nominations;
    let preempting: BTreeSet<u64> =
        nominations.iter().filter(|one| one.node.is_some()).map(|one| one.task).collect();
    let mut found = BTreeMap::new();
    for (why, tasks) in &scheduled.unplaced {
        let successors = tasks.iter().filter(|id| view.task(**id).is_none() && !preempting.contains(&id.0));
        found.extend(successors.filter_map(|id| Some((after.task(*id)?.slot, why.clone()))));
    }
    found
}

/// Whether a copy of `task` would get another node. If so, `relocation` keeps that room from further copies.
pub(crate) fn can_run_elsewhere(view: &State, relocation: &mut Relocation<'_>, task: &Task) -> bool {
    // Only a pending task can look for victims, so with preemption any open node is worth a try.
    let may_preempt = || view.preemption_enabled() && view.nodes().any(|node| node.takes_tasks());
    !view.is_bound_to_node(task) && (relocation.reserve(task).is_ok() || may_preempt())
}

/// Whether `node` could hold a task of `spec` if it were up and empty.
pub(crate) fn could_ever_hold(node: &Node, spec: &JobSpec) -> bool {
    let offered = |kind: &str| node.facts.devices.iter().filter(|device| device.kind == kind).count();
    spec.placement.violated_by(node).is_none()
        && spec.reserve().fits(node.facts.allocatable())
        && spec.devices().iter().all(|(kind, count)| offered(kind) >= *count as usize)
}
