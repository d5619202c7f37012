//! Remembers how the latest run of each periodic job ended, because the run may be purged before the leader looks.

use std::{sync::Arc, time::Duration};

use quorate_model::{Job, JobId, JobStatus, Name, Task, TaskEventKind};

use crate::{Resource, State, feature::Feature, pb::LastRun};

/// The age from which a run that keeps ticks from starting counts as hung.
const HUNG_AFTER: Duration = Duration::from_secs(24 * 3600);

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
    /// The latest run of a periodic job that has completed or failed while alerts were tracked.
    #[must_use]
    pub fn last_run(&self, template: JobId) -> Option<&LastRun> {
        self.get(&key(template.0))
    }
}

/// Follows a change of a batch's status.
pub(crate) fn note_run(state: &mut State, job: &Job) {
    if !state.tracks_alerts() {
        return;
    }
    let Some(run) = state.run(job.id) else {
        // A job that is submitted again starts without its old failure.
        if !job.status.wants_tasks() {
            forget_runs(state, job.id);
        }
        return;
    };
    let failure = match job.status {
        JobStatus::Complete => None,
        JobStatus::Failed => Some(failure_reason(state, job)),
        // The success of an earlier run must not pass for this one's recovery.
        JobStatus::Stopped if has_failures(state, job) => Some(failure_reason(state, job)),
        JobStatus::Active | JobStatus::Stopped | JobStatus::Purging => return,
    };
    let failure = failure.map(|reason| with_reason(&format!("run {} failed", job.name), &reason));
    record(state, JobId(run.template), run.number, &job.name, failure);
}

/// Follows a tick of `template` that found the runs `active`, and that started none if there is a `refusal`.
pub(crate) fn note_tick(state: &mut State, template: &Job, active: &[Arc<Job>], refusal: Option<&str>) {
    if !state.tracks_alerts() {
        return;
    }
    let is_stopped = |run: &&Arc<Job>| state.job(run.id).is_none_or(|now| !now.status.wants_tasks());
    // A slow run that forbids overlap skips ticks by design.
    let is_busy = |run: &Arc<Job>| {
        state.now().since(run.created_at) < HUNG_AFTER && state.tasks_of(run.id).any(|task| task.is_up())
    };
    let failure = match (refusal, active.iter().rfind(is_stopped)) {
        (Some(reason), _) if !active.iter().any(is_busy) => with_reason("a tick started no run", reason),
        (None, Some(run)) => with_reason(
            &format!("run {} was replaced before it completed", run.name),
            &failure_reason(state, run),
        ),
        _ => return,
    };
    let newest = state.template(template.id).map_or(0, |known| known.last_number);
    record(state, template.id, newest, &template.name, Some(failure));
}

fn record(state: &mut State, template: JobId, number: u64, name: &Name, failure: Option<String>) {
    let active = state.job(template).filter(|template| template.status.wants_tasks());
    let is_periodic =
        active.and_then(|job| job.spec()).is_some_and(|spec| spec.job_options.periodic.is_some());
    // Overlapping runs may end in any order.
    let is_latest = state.last_run(template).is_none_or(|last| last.number <= number);
    if is_periodic && is_latest {
        state.put_unwatched(LastRun {
            template: template.0,
            number,
            name: name.to_string(),
            failed: failure.is_some(),
            reason: failure.unwrap_or_default(),
        });
    }
}

/// Whether any task of a run has failed, even if it was retried.
#[must_use]
pub fn has_failures(state: &State, run: &Job) -> bool {
    run.failed > 0 || state.tasks_of(run.id).any(|task| retries(task) > 0)
}

/// `text`, followed by its reason if there is one.
#[must_use]
pub fn with_reason(text: &str, reason: &str) -> String {
    if reason.is_empty() { text.to_owned() } else { format!("{text}: {reason}") }
}

fn failure_reason(state: &State, run: &Job) -> String {
    if state.exceeded_deadline(run.id) {
        return "it exceeded its deadline".to_owned();
    }
    last_failure(state, state.tasks_of(run.id).map(AsRef::as_ref))
}

/// How often the work of a task's slot has failed in a row, in this task and before it.
#[must_use]
pub fn retries(task: &Task) -> u32 {
    task.attempt.saturating_add(task.status.restarts.saturating_sub(task.restarts_asked))
}

/// Why the most recently changed of these tasks failed, among those that ever did. Empty if none did.
#[must_use]
pub fn last_failure<'a>(state: &State, tasks: impl Iterator<Item = &'a Task>) -> String {
    // The text can be stored, so all managers must agree on it.
    let lacked_memory =
        |task: &Task| state.has(Feature::Incidents) && last_exit(task) == Some(TaskEventKind::OutOfMemory);
    let reason = |task: &Task| match task.status.exit_code {
        _ if task.status.state.is_failure() => Some(task.status.reason.to_string()),
        Some(code) if task.status.restarts > 0 && lacked_memory(task) => {
            Some(format!("exit code {code} (out of memory: raise its memory limit)"))
        }
        Some(code) if task.status.restarts > 0 => Some(format!("exit code {code}")),
        _ => None,
    };
    let failures = tasks.filter_map(|task| Some((task.changed, reason(task)?)));
    failures.max().map(|(_, reason)| reason).unwrap_or_default()
}

fn last_exit(task: &Task) -> Option<TaskEventKind> {
    use TaskEventKind::{Exited, Killed, OutOfMemory};
    task.status
        .events
        .iter()
        .map(|event| event.kind)
        .rfind(|kind| matches!(kind, Exited | Killed | OutOfMemory))
}

/// Follows the deletion of a job, which may be a template.
pub(crate) fn forget_runs(state: &mut State, job: JobId) {
    state.delete_unwatched::<LastRun>(&key(job.0));
}
