//! Keeps the capacity that a deployment frees for the slot that it came from, and what preemption frees for its nominee.

use std::collections::BTreeMap;

use quorate_model::{JobSpec, JobVersion, NodeId, Task, TaskId};
use quorate_state::State;

use crate::ledger::{Hold, Ledger};

/// The capacity set aside in a ledger, by task.
pub(crate) struct Claims<'a> {
    view: &'a State,
    holds: BTreeMap<TaskId, Hold>,
    nominated: BTreeMap<TaskId, Hold>,
}

impl<'a> Claims<'a> {
    pub(crate) fn new(view: &'a State) -> Self {
        Self { view, holds: BTreeMap::new(), nominated: BTreeMap::new() }
    }

    /// Call this first: a nominee may be counting on what a deployment of lower priority claims.
    pub(crate) fn hold_nominated(&mut self, ledger: &mut Ledger<'_>, tasks: impl Iterator<Item = TaskId>) {
        let view = self.view;
        self.nominated.extend(tasks.filter_map(|id| {
            let task = view.task(id)?;
            Some((id, ledger.hold(task.tracking.nominated()?, view.placement_spec(task)?)?))
        }));
    }

    pub(crate) fn hold(&mut self, ledger: &mut Ledger<'_>, tasks: &[TaskId]) {
        let view = self.view;
        self.holds.extend(tasks.iter().filter_map(|id| Some((*id, hold(view, ledger, view.task(*id)?)?))));
    }

    pub(crate) fn release(&mut self, ledger: &mut Ledger<'_>, tasks: &[TaskId]) {
        tasks.iter().filter_map(|id| self.holds.remove(id)).for_each(|hold| ledger.release(hold));
        tasks.iter().filter_map(|id| self.nominated.remove(id)).for_each(|hold| ledger.release(hold));
    }
}

fn hold(view: &State, ledger: &mut Ledger<'_>, task: &Task) -> Option<Hold> {
    let (node, spec) = claimed(view, task)?;
    let occupied = view
        .tasks_of_slot(task.job, task.slot)
        .any(|other| other.holds_resources() && other.node == Some(node));
    if occupied || (task.is_unplaced() && task.tracking.nominated() == Some(node)) {
        return None;
    }
    ledger.hold(node, spec)
}

/// A task claims what the previous version needs, so that a rollback still fits after the new one has failed.
pub(crate) fn claimed<'a>(view: &'a State, task: &Task) -> Option<(NodeId, &'a JobSpec)> {
    let node = task.node.or(task.tracking.claim())?;
    let job = view.job(task.job)?;
    let deployment =
        view.deployment(job).filter(|one| one.is_open() && task.tracking.preempted_by().is_none())?;
    Some((node, job.specs.get(&JobVersion(deployment.from_version))?.as_ref()))
}
