//! Keeps the capacity that a deployment frees for the slot that it came from.

use std::collections::BTreeMap;

use quorate_model::{JobVersion, Task, TaskId};
use quorate_state::State;

use crate::ledger::{Hold, Ledger};

/// The capacity set aside in a ledger, by task.
pub(crate) struct Claims<'a> {
    view: &'a State,
    holds: BTreeMap<TaskId, Hold>,
}

impl<'a> Claims<'a> {
    pub(crate) fn new(view: &'a State) -> Self {
        Self { view, holds: BTreeMap::new() }
    }

    pub(crate) fn hold(&mut self, ledger: &mut Ledger<'_>, tasks: &[TaskId]) {
        let view = self.view;
        self.holds.extend(tasks.iter().filter_map(|id| Some((*id, hold(view, ledger, view.task(*id)?)?))));
    }

    pub(crate) fn release(&mut self, ledger: &mut Ledger<'_>, tasks: &[TaskId]) {
        tasks.iter().filter_map(|id| self.holds.remove(id)).for_each(|hold| ledger.release(hold));
    }
}

/// Holds what the previous version needs, so that a rollback still fits after the new one has failed.
fn hold(view: &State, ledger: &mut Ledger<'_>, task: &Task) -> Option<Hold> {
    let (node, job) = (task.node.or(task.tracking.claim())?, view.job(task.job)?);
    if view.tasks_of_slot(job.id, task.slot).any(|other| other.holds_resources() && other.node == Some(node))
    {
        return None;
    }
    let deployment = view.deployment(job).filter(|deployment| deployment.is_open())?;
    ledger.hold(node, job.specs.get(&JobVersion(deployment.from_version))?)
}
