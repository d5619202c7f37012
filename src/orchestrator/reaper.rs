//! The reaper: bounds the history of each slot.

use quorate_model::{Job, JobKind, TaskId, TaskState};
use quorate_state::{Command, State};

use crate::{
    Outcome, Reconciler, Tick,
    bounds::MAX_TASKS,
    slot::{self, SlotTasks},
};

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
                dead.extend(expired(job, &slot, history));
            }
        }
        let commands =
            dead.chunks(MAX_TASKS).map(|tasks| Command::RemoveTasks { tasks: tasks.to_vec() }).collect();
        Outcome { commands, wake_at: None }
    }
}

fn expired(job: &Job, slot: &SlotTasks<'_>, history: usize) -> Vec<TaskId> {
    let keep = if is_beyond(job, slot) { 0 } else { history };
    // Keep the newest task of an active slot: its attempt and outcome determine the replacement.
    let decides = job.status.wants_tasks() && !is_beyond(job, slot);
    let mut kept = 0;
    let mut dead = Vec::new();
    for task in slot.tasks.iter().rev().filter(|t| t.status.state.is_terminal()) {
        if task.desired == TaskState::Remove {
            dead.push(task.id);
        } else if kept < keep || (decides && task.id == slot.newest.id) {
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
        .is_some_and(|spec| matches!(spec.kind, JobKind::Batch { .. }) && slot.id.0 >= spec.kind.width())
}
