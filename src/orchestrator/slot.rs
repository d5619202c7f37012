//! Groups a job's tasks by slot.

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId, JobSpec, Slot, Task, TaskState};
use quorate_state::{State, rollout::SlotHeads};

/// How long a task waits for its node's runtime before it runs elsewhere. That is enough for a restart of the engine.
pub(crate) const RUNTIME_PATIENCE: std::time::Duration = std::time::Duration::from_secs(10);

/// All tasks of a job, by slot and number.
pub(crate) fn tasks(view: &State, job: JobId) -> Vec<&Task> {
    view.tasks_of(job).map(AsRef::as_ref).collect()
}

/// Groups the result of [`tasks`] by slot, in order.
pub(crate) fn slots<'a>(tasks: &'a [&'a Task]) -> impl Iterator<Item = SlotTasks<'a>> {
    tasks
        .chunk_by(|a, b| a.slot == b.slot)
        .filter_map(|run| Some(SlotTasks { id: run.first()?.slot, newest: run.last()?, tasks: run }))
}

/// A slot with at least one task.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SlotTasks<'a> {
    pub(crate) id: Slot,
    pub(crate) newest: &'a Task,
    /// Oldest first.
    pub(crate) tasks: &'a [&'a Task],
}

impl<'a> SlotTasks<'a> {
    pub(crate) fn heads(&self) -> SlotHeads<'a> {
        SlotHeads::of(self.tasks).unwrap_or(SlotHeads { primary: self.newest, surge: None, displaced: None })
    }

    /// The slot's live task.
    pub(crate) fn live(&self) -> Option<&'a Task> {
        self.tasks.iter().rev().copied().find(|t| t.is_live())
    }

    /// Whether the slot counts as a replica. Scaling down sets all its tasks to desired state `Remove`.
    pub(crate) fn is_open(&self) -> bool {
        self.tasks.iter().any(|t| t.desired < TaskState::Remove)
    }

    /// Whether a task is still stopping on a reachable node. Its successor must wait, or both would run.
    pub(crate) fn is_stopping(&self, view: &State) -> bool {
        view.is_stopping(self.tasks.iter().copied())
    }
}

/// Whether the task's node is down.
pub(crate) fn is_lost(view: &State, task: &Task) -> bool {
    view.is_lost(task)
}

/// Whether stopping the task frees its slot without waiting for an agent.
pub(crate) fn ends_at_once(view: &State, task: &Task) -> bool {
    task.node.is_none() || is_lost(view, task)
}

/// Whether the task matches the job's current version.
pub(crate) fn is_current(job: &Job, task: &Task) -> bool {
    job.is_current(task.version)
}

/// Whether the task's successor must run on the same node. `spec` is the job's newest.
pub(crate) fn is_pinned(view: &State, spec: &JobSpec, task: &Task) -> bool {
    spec.kind.is_global()
        || (!spec.allows_fresh_volume() && view.spec_of(task).is_some_and(|own| own.has_local_volume()))
        || view.has_undeclared_data(task)
}

/// When to give up on a task whose node is down. Draining the node ends the wait.
pub(crate) fn abandon_at(view: &State, spec: &JobSpec, task: &Task) -> Option<Timestamp> {
    let since = view.lost_since(task)?;
    Some(if is_draining(view, task) { since } else { since.saturating_add(spec.replace_after()) })
}

/// Whether the task's node is being drained.
pub(crate) fn is_draining(view: &State, task: &Task) -> bool {
    view.node_of(task).is_some_and(|node| node.drain.is_some())
}

/// Whether the drain deadline of the task's node has passed.
pub(crate) fn is_evicted(view: &State, task: &Task) -> bool {
    view.node_of(task).is_some_and(|node| node.drain_expired())
}
