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

/// The ended tasks of a slot that nothing needs any more, newest first.
fn expired(view: &State, job: &Job, slot: &SlotTasks<'_>, history: usize) -> Vec<TaskId> {
    let is_old_index =
        slot.id.0 < job.succeeded.saturating_sub(KEPT_INDEXES) && view.index_succeeded(job, slot.id);
    let is_closed = is_old_index || is_beyond(job, slot);
    let history = if is_closed { 0 } else { history };

    // The newest task of each role determines its replacement. In a global batch it records that the node has run it.
    let is_global = job.spec().is_some_and(|spec| spec.kind.is_global());
    let may_reopen = is_global && matches!(job.status, JobStatus::Complete | JobStatus::Failed);
    let needs_heads = (job.status.wants_tasks() || may_reopen) && !is_closed;
    let heads = slot.heads();
    let is_head = |id| heads.primary.id == id || heads.surge.is_some_and(|surge| surge.id == id);

    // The last placed task records where the slot's volume is, even after scaling down.
    let keeps_volume = !is_global
        && job.status != JobStatus::Purging
        && job.spec().is_some_and(|spec| spec.has_engine_volume());
    let volume_locator =
        slot.tasks.iter().rfind(|task| keeps_volume && task.node.is_some()).map(|task| task.id);

    // A stopped service starts again at the version of each slot's primary task, so that task goes last. Otherwise a
    // failed canary, which is newer, would pass for it.
    let is_service = job.spec().is_some_and(|spec| !spec.kind.is_batch());
    let has_task_that_stays =
        volume_locator.is_some() || slot.tasks.iter().any(|task| !task.status.state.is_terminal());
    let keeps_primary = is_service
        && job.status == JobStatus::Stopped
        && heads.primary.desired < TaskState::Remove
        && (history > 0 || has_task_that_stays);

    let mut kept = usize::from(keeps_primary && heads.primary.status.state.is_terminal());
    let mut dead = Vec::new();
    for task in slot.tasks.iter().rev().filter(|task| task.status.state.is_terminal()) {
        if keeps_primary && task.id == heads.primary.id {
            continue;
        }
        let is_removed = task.desired >= TaskState::Remove;
        let is_needed = kept < history || (needs_heads && is_head(task.id));
        if volume_locator == Some(task.id) || (is_needed && !is_removed) {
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
