//! Remembers how the latest run of each periodic job ended, because the run may be purged before the leader looks.

use quorate_model::{Job, JobId, JobStatus, Task};

use crate::{Resource, State, pb::LastRun};

impl Resource for LastRun {
    const KIND: u32 = 94;

    fn key(&self) -> String {
        key(self.template)
    }
}

fn key(template: u32) -> String {
    format!("{template:010}")
}

impl State {
    /// The latest run of a periodic job that has completed or failed since there was a webhook.
    #[must_use]
    pub fn last_run(&self, template: JobId) -> Option<&LastRun> {
        self.get(&key(template.0))
    }
}

/// Follows a change of a batch's status.
pub(crate) fn note_run(state: &mut State, job: &Job) {
    let Some(run) = state.run(job.id).filter(|_| state.has_webhooks()) else { return };
    let failed = match job.status {
        JobStatus::Complete => false,
        JobStatus::Failed => true,
        // By default a failing run is retried until its successor replaces it.
        JobStatus::Stopped if state.tasks_of(job.id).any(|task| retries(task) > 0) => true,
        JobStatus::Active | JobStatus::Stopped | JobStatus::Purging => return,
    };
    let template = JobId(run.template);
    let spec = state.job(template).and_then(|template| template.spec());
    let is_periodic = spec.is_some_and(|spec| spec.job_options.periodic.is_some());
    // Overlapping runs may end in any order.
    let is_latest = state.last_run(template).is_none_or(|last| last.number <= run.number);
    if is_periodic && is_latest {
        let reason = if failed { failure_reason(state, job) } else { String::new() };
        let last =
            LastRun { template: template.0, number: run.number, name: job.name.to_string(), failed, reason };
        state.put_unwatched(last);
    }
}

fn failure_reason(state: &State, run: &Job) -> String {
    if state.exceeded_deadline(run.id) {
        return "it exceeded its deadline".to_owned();
    }
    last_failure(state.tasks_of(run.id).map(AsRef::as_ref))
}

/// How often the work of a task's slot has failed in a row, in this task and before it.
#[must_use]
pub fn retries(task: &Task) -> u32 {
    task.attempt.saturating_add(task.status.restarts.saturating_sub(task.restarts_asked))
}

/// Why the most recently changed of these tasks failed, among those that ever did. Empty if none did.
#[must_use]
pub fn last_failure<'a>(tasks: impl Iterator<Item = &'a Task>) -> String {
    let reason = |task: &Task| match task.status.exit_code {
        _ if task.status.state.is_failure() => Some(task.status.reason.to_string()),
        Some(code) if task.status.restarts > 0 => Some(format!("exit code {code}")),
        _ => None,
    };
    let failures = tasks.filter_map(|task| Some((task.changed, reason(task)?)));
    failures.max().map(|(_, reason)| reason).unwrap_or_default()
}

/// Follows the deletion of a job, which may be a template.
pub(crate) fn forget_runs(state: &mut State, job: JobId) {
    state.delete_unwatched::<LastRun>(&key(job.0));
}
