//! Whether the jobs and tasks of a stack run or have exited, in the sense of Docker Compose.

mod exits;

use std::collections::BTreeSet;

pub use self::exits::{Exit, Exits, Since};
use crate::generated::api::{Job, JobStatus, Task, TaskState, job_spec::Kind};

fn kind(job: &Job) -> Option<&Kind> {
    job.spec.as_ref()?.kind.as_ref()
}

/// Whether the job's tasks run to completion.
#[must_use]
pub fn is_one_shot(job: &Job) -> bool {
    matches!(kind(job), Some(Kind::Batch(_) | Kind::GlobalBatch(_)))
}

/// Whether the task is in a final state.
#[must_use]
pub fn has_ended(task: &Task) -> bool {
    task.state() >= TaskState::Complete
}

/// Whether the task should run and has not ended.
#[must_use]
pub fn is_live(task: &Task) -> bool {
    !has_ended(task) && task.desired_state() <= TaskState::Running
}

/// Whether the job has been stopped, or all its replicas have exited for good.
#[must_use]
pub fn is_stopped(job: &Job) -> bool {
    let counts = job.counts.unwrap_or_default();
    let alive = counts.running + counts.outdated + counts.starting + counts.pending + counts.unknown;
    let have_all_exited = counts.given_up >= counts.desired.max(1) && alive == 0;
    job.status() != JobStatus::Active || have_all_exited
}

/// The live task of each replica that has one, by slot. During an update, that is the older one, which still serves.
#[must_use]
pub fn live_replicas(tasks: &[Task]) -> Vec<&Task> {
    let mut slots = BTreeSet::new();
    tasks.iter().filter(|task| is_live(task) && slots.insert(task.slot)).collect()
}

#[cfg(test)]
mod tests;
