//! The reaper: bounds the history of each slot.

use quorate_model::{Job, JobKind, JobStatus, TaskId, TaskState};
use quorate_state::{Command, State};

use crate::{
    Outcome, Reconciler, Tick,
    bounds::{self, MAX_TASKS},
    slot::{self, SlotTasks},
};

/// How many successful indexes of a batch keep their tasks, and so their logs.
const KEPT_INDEXES: u32 = 500;

/// Deletes terminal tasks beyond the history limit.
pub(crate) struct Reaper;

impl Reconciler for Reaper {
    fn name(&self) -> &'static str {
        "reaper"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let history = view.settings().task_history as usize;
        let mut dead = Vec::new();
        for job in tick.jobs(view) {
            let tasks = slot::tasks(view, job.id);
            for slot in slot::slots(&tasks) {
                dead.extend(expired(view, job, &slot, history));
            }
        }
        let mut outcome = Outcome::default();
        bounds::postpone_excess(view, tick, &mut dead, &mut outcome);
        outcome
            .commands
            .extend(dead.chunks(MAX_TASKS).map(|tasks| Command::RemoveTasks { tasks: tasks.to_vec() }));
        outcome
    }
}

fn expired(view: &State, job: &Job, slot: &SlotTasks<'_>, history: usize) -> Vec<TaskId> {
    let old_index =
        slot.id.0 < job.succeeded.saturating_sub(KEPT_INDEXES) && view.index_succeeded(job, slot.id);
    let closed = old_index || is_beyond(job, slot);
    let keep = if closed { 0 } else { history };
    // The newest task of each role determines its replacement. In a global batch it records that the node has run it.
    let global = job.spec().is_some_and(|spec| spec.kind.is_global());
    let finished = matches!(job.status, JobStatus::Complete | JobStatus::Failed);
    let decides = (job.status.wants_tasks() || (global && finished)) && !closed;
    let heads = slot.heads();
    let is_head = |id| heads.primary.id == id || heads.surge.is_some_and(|surge| surge.id == id);
    // The last placed task records where the slot's volume is, even after scaling down.
    let stateful =
        !global && job.status != JobStatus::Purging && job.spec().is_some_and(|s| s.has_engine_volume());
    let locator = slot.tasks.iter().rfind(|task| stateful && task.node.is_some()).map(|task| task.id);
    let mut kept = 0;
    let mut dead = Vec::new();
    for task in slot.tasks.iter().rev().filter(|t| t.status.state.is_terminal()) {
        let needed = kept < keep || (decides && is_head(task.id));
        if locator == Some(task.id) || (needed && task.desired < TaskState::Remove) {
            kept += 1;
        } else {
            dead.push(task.id);
        }
    }
    dead
}

/// Whether a batch slot exceeds the job's parallelism. Service slots are closed with desired state `Remove`
/// instead.
fn is_beyond(job: &Job, slot: &SlotTasks<'_>) -> bool {
    job.spec()
        .is_some_and(|spec| matches!(spec.kind, JobKind::Batch { .. }) && slot.id.0 >= spec.batch_slots())
}
