//! What stopping, starting, restarting and removing mean for the jobs of a stack, in the sense of Docker Compose.

mod exits;

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::dependency::start_order;

pub use self::exits::{Exit, Exits, Since};
use super::{outcome::MAX_FAILURES, removal};
use crate::generated::api::{DeploymentStatus, Job, JobStatus, Task, TaskHealth, TaskState, job_spec::Kind};

/// Groups the `selected` jobs so that each is stopped before those that it depends on, also by way of another job of
/// `all`. In reverse, this is an order in which to start them.
#[must_use]
pub fn stop_waves<'a>(all: &[Job], selected: &'a [Job]) -> Vec<Vec<&'a Job>> {
    let by_name: BTreeMap<&String, &Job> = selected.iter().map(|job| (&job.name, job)).collect();
    let members = |names: &[String]| names.iter().filter_map(|name| by_name.get(name).copied()).collect();
    let waves = removal::waves(all).into_iter().map(|wave| members(&wave.jobs));
    waves.filter(|wave: &Vec<&Job>| !wave.is_empty()).collect()
}

/// The `selected` jobs and those of `all` that they need, each after its dependencies.
#[must_use]
pub fn with_dependencies(all: &[Job], selected: &[Job]) -> Vec<Job> {
    let by_name: BTreeMap<&str, &Job> = all.iter().map(|job| (job.name.as_str(), job)).collect();
    let dependencies = |name: &str| {
        let options = by_name.get(name).copied().and_then(|job| job.spec.as_ref()?.job_options.as_ref());
        options.into_iter().flat_map(|options| &options.depends_on).map(|one| one.job.as_str())
    };
    let order = start_order(selected.iter().map(|job| job.name.as_str()), dependencies);
    order.into_iter().filter_map(|name| by_name.get(name).copied()).cloned().collect()
}

fn kind(job: &Job) -> Option<&Kind> {
    job.spec.as_ref()?.kind.as_ref()
}

/// Whether the job's tasks run to completion.
#[must_use]
pub fn is_one_shot(job: &Job) -> bool {
    matches!(kind(job), Some(Kind::Batch(_) | Kind::GlobalBatch(_)))
}

/// The replica count of a replicated service.
#[must_use]
pub fn replicas(job: &Job) -> Option<u32> {
    if let Some(Kind::Service(service)) = kind(job) { Some(service.replicas) } else { None }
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

/// Whether the job may still start a task, so that stopping it takes a write. A one-shot job that has finished keeps
/// its result, unless it would also run on a node that joins.
#[must_use]
pub fn needs_stop(job: &Job) -> bool {
    match job.status() {
        JobStatus::Active => true,
        JobStatus::Complete | JobStatus::Failed => matches!(kind(job), Some(Kind::GlobalBatch(_))),
        JobStatus::Stopped | JobStatus::Purging | JobStatus::Unspecified => false,
    }
}

/// Whether the job has been stopped, or all its replicas have exited for good.
#[must_use]
pub fn is_stopped(job: &Job) -> bool {
    let counts = job.counts.unwrap_or_default();
    let alive = counts.running + counts.outdated + counts.starting + counts.pending + counts.unknown;
    let have_all_exited = counts.given_up >= counts.desired.max(1) && alive == 0;
    job.status() != JobStatus::Active || have_all_exited
}

/// How a job is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// It runs, or is on its way.
    Nothing,
    /// It was stopped, and gets tasks of this version. That is not the newest if the stop interrupted an update.
    Resume(u32),
    /// It has run to its end or has no replica left, and new tasks replace all of them.
    Rerun,
    /// Some replicas have exited for good. Stopping their [last tasks](exited_replicas) replaces them, and no others.
    Refill,
    /// The same, but they have failed the deployment of this version. Resuming it replaces them.
    RetryDeployment(u32),
}

/// Decides how to start a job. `tasks` include its ended ones.
#[must_use]
pub fn start(job: &Job, tasks: &[Task]) -> Start {
    let counts = job.counts.unwrap_or_default();
    match job.status() {
        JobStatus::Stopped => Start::Resume(version_before_update(job, tasks).unwrap_or(job.version)),
        JobStatus::Complete | JobStatus::Failed => Start::Rerun,
        // New tasks would also replace the replicas that a failed update has spared.
        JobStatus::Active if counts.given_up > 0 && counts.outdated == 0 => start_exited(job),
        JobStatus::Active | JobStatus::Purging | JobStatus::Unspecified => Start::Nothing,
    }
}

fn start_exited(job: &Job) -> Start {
    if is_stopped(job) || is_one_shot(job) {
        return Start::Rerun;
    }
    let failed = job.deployment.as_ref().filter(|deployment| deployment.status() == DeploymentStatus::Failed);
    failed.map_or(Start::Refill, |deployment| Start::RetryDeployment(deployment.version))
}

/// The last task of each replica that has exited by itself and has no successor. `tasks` are those of one job, including
/// the ended ones, in the order of a listing.
#[must_use]
pub fn exited_replicas(tasks: &[Task]) -> Vec<&Task> {
    let filled: BTreeSet<u32> = tasks.iter().filter(|task| is_live(task)).map(|task| task.slot).collect();
    let has_exited =
        |task: &&Task| !filled.contains(&task.slot) && task.desired_state() <= TaskState::Running;
    let last: BTreeMap<u32, &Task> = tasks.iter().filter(has_exited).map(|task| (task.slot, task)).collect();
    last.into_values().collect()
}

/// The stable version that was still serving when the job was stopped. Starting the newest one instead would give a
/// paused or failed update to every replica at once.
fn version_before_update(job: &Job, tasks: &[Task]) -> Option<u32> {
    let update = job.deployment.as_ref().filter(|one| one.previous_version > 0 && one.rollback_of == 0)?;
    let is_unfinished = matches!(update.status(), DeploymentStatus::Cancelled | DeploymentStatus::Failed);
    let was_serving = |task: &Task| task.job_version < update.version && task.revision > job.edit_revision;
    (is_unfinished && tasks.iter().any(was_serving)).then_some(update.previous_version)
}

/// How far a restart in place has come.
#[derive(Debug, PartialEq, Eq)]
pub enum Restart {
    /// It is on its way.
    Pending,
    /// The container has started again, and is healthy if it was before.
    Done,
    /// It will not get there, for this reason.
    Failed(&'static str),
}

/// Compares a task with what it was `before` its restart was requested.
#[must_use]
pub fn restart_progress(before: &Task, now: &Task) -> Restart {
    let restarts = now.restarts.saturating_sub(before.restarts);
    // A container that had not started yet just starts.
    let is_new_run = restarts > 0 || before.state() < TaskState::Running;
    let is_running = is_new_run && now.running_since.is_some();
    if is_new_run && now.state() == TaskState::Complete {
        Restart::Done
    } else if has_ended(now) || !is_live(now) {
        Restart::Failed("it has ended")
    } else if now.node_down {
        Restart::Failed("its node is down")
    } else if is_running && (now.ready || !before.ready) {
        Restart::Done
    } else if is_running && now.health() == TaskHealth::Unhealthy {
        Restart::Failed("it is unhealthy")
    } else if restarts > MAX_FAILURES {
        Restart::Failed("it keeps exiting")
    } else {
        Restart::Pending
    }
}

/// The live task of each replica that has one, by slot. During an update, that is the older one, which still serves.
#[must_use]
pub fn live_replicas(tasks: &[Task]) -> Vec<&Task> {
    let mut slots = BTreeSet::new();
    tasks.iter().filter(|task| is_live(task) && slots.insert(task.slot)).collect()
}

#[cfg(test)]
mod tests;
