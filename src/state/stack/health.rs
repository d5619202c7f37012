//! Whether a revision has worked, and so is worth returning to. This is not the stack's status: a revision that has run
//! well stays healthy while its services are stopped or their node is down.

use quorate_model::{Job, JobSpec, JobStatus, JobVersion, Name, Task, TaskState};

use super::decode_spec;
use crate::{
    State,
    pb::{DeploymentStatus, StackRevision},
    rollout::find_job,
};

/// Whether each service of the revision has been healthy or has completed. The next revision makes the result final.
#[must_use]
pub fn was_healthy(state: &State, revision: &StackRevision) -> bool {
    let newest = revision
        .namespace
        .parse()
        .ok()
        .and_then(|namespace| state.stack_revision(&namespace, &revision.stack));
    if newest.is_none_or(|newest| newest.number != revision.number) {
        return revision.was_healthy;
    }
    revision.jobs.iter().all(|recorded| {
        // Nothing is known against a service that the user has removed since.
        let Ok(job) = find_job(state, &revision.namespace, &recorded.name) else { return true };
        let is_idle = job.status != JobStatus::Active;
        let is_part_of_release = !revision.adopted && revision.changed_jobs.contains(&recorded.name);
        (is_idle && !is_part_of_release)
            || decode_spec(recorded).is_some_and(|spec| has_worked(state, &job, &spec))
    })
}

/// Whether any revision of a stack [was healthy](was_healthy). Until then, a takeover can be reverted.
#[must_use]
pub fn has_been_healthy(state: &State, namespace: &Name, stack: &str) -> bool {
    state.stack_revisions(namespace, stack).any(|revision| was_healthy(state, revision))
}

/// The newest revision with its final result, for when the next one replaces it. A service that has exited by itself is
/// recorded as stopped, which tells a one-shot command from a server whose next release exits by mistake.
pub(super) fn concluded(state: &State, revision: &StackRevision) -> StackRevision {
    let mut concluded = StackRevision { was_healthy: was_healthy(state, revision), ..revision.clone() };
    for recorded in &mut concluded.jobs {
        recorded.stopped |=
            find_job(state, &revision.namespace, &recorded.name).is_ok_and(|job| has_exited(state, &job));
    }
    concluded
}

/// Whether a user has stopped or paused a job, or some of its tasks.
#[must_use]
pub fn is_held_by_user(state: &State, job: &Job) -> bool {
    job.status == JobStatus::Stopped
        || state.tasks_of(job.id).any(|task| task.is_live() && task.status.is_suspended())
}

/// Whether every replica of a service has exited with 0, and is not restarted.
#[must_use]
pub fn has_exited(state: &State, job: &Job) -> bool {
    let may_exit = job.spec().is_some_and(|spec| !spec.kind.is_batch() && !spec.restart.covers(false));
    let desired = state.desired_count(job) as usize;
    let is_complete = |task: &Task| job.is_current(task.version) && task.status.state == TaskState::Complete;
    let is_idle = || !state.tasks_of(job.id).any(|task| task.is_live());
    may_exit && desired > 0 && is_idle() && state.count_slots(job, desired, is_complete) == desired
}

fn has_worked(state: &State, job: &Job, spec: &JobSpec) -> bool {
    let runs_it = |version: JobVersion| job.specs.get(&version).is_some_and(|other| other.runs_like(spec));
    if spec.kind.is_batch() {
        let has_completed = job.status == JobStatus::Complete || (job.succeeded > 0 && job.failed == 0);
        return spec.is_template() || (runs_it(job.version) && has_completed);
    }
    let is_deployed = runs_it(job.version) && job.status == JobStatus::Active;
    if is_deployed && has_exited(state, job) {
        return true;
    }
    // A spec that was once stable can fail when it is deployed again, or when another service changes.
    let has_failed = state.deployment(job).is_some_and(|latest| latest.status() == DeploymentStatus::Failed);
    let crash_loops =
        || state.tasks_of(job.id).any(|task| task.is_live() && task.tracking.is_crash_looping());
    if is_deployed && (has_failed || crash_loops()) {
        return false;
    }
    let was_stable = job.history.iter().any(|info| info.stable && runs_it(info.version));
    was_stable || (is_deployed && is_ready_without_failures(state, job))
}

/// A version becomes stable only some time after its tasks are ready, and `up` may return before that.
fn is_ready_without_failures(state: &State, job: &Job) -> bool {
    let progress = state.deployment(job).and_then(|deployment| deployment.progress.as_ref());
    let has_failures = progress.is_some_and(|progress| progress.failed > 0);
    let desired = state.desired_count(job) as usize;
    let is_ready = |task: &Task| job.is_current(task.version) && state.is_ready(task);
    !has_failures && state.count_slots(job, desired, is_ready) == desired
}
