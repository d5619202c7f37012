//! The wait of `compose up -d`: until the containers have started, as Docker Compose waits.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_wire::api::{DeploymentStatus, Job, JobStatus, ListTasksRequest, Task, TaskHealth, TaskState};

use super::deployed::Stack;
use crate::cli::context::Context;
use crate::cli::pages;
use crate::commands::job::warn;
use crate::failure::Failure;
use crate::render::task;
use crate::render::words::printable;

const POLL: Duration = Duration::from_millis(200);
/// The exit code for a service that has failed.
const FAILED: u8 = 4;

/// How far a job has come.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Starting,
    Started,
    /// It has started, but a job that waits for it never will.
    Unhealthy,
    /// Waiting would not help, for this reason. The cluster has accepted the job, and keeps trying.
    Stalled(String),
    Failed(String),
}

/// `version` is the first one whose tasks count.
fn progress(job: &Job, version: u32, tasks: &[Task]) -> Progress {
    let current = || tasks.iter().filter(|one| one.job_version >= version);
    let has_run = |one: &&Task| one.running_since.is_some() || one.exit_code.is_some();
    let deployment = job.deployment.as_ref().filter(|deployment| deployment.version >= version);
    let never_started =
        current().find(|one| matches!(one.state(), TaskState::Rejected | TaskState::Failed) && !has_run(one));
    let desired = job.counts.map_or(0, |counts| counts.desired);
    let mut slots: Vec<u32> = current().filter(has_run).map(|one| one.slot).collect();
    slots.sort_unstable();
    slots.dedup();
    let is_rolled_back =
        version > 0 && deployment.is_some_and(|deployment| deployment.rollback_of >= version);
    if let Some(deployment) = deployment.filter(|_| is_rolled_back) {
        return Progress::Failed(format!("version {} was rolled back", deployment.rollback_of));
    }
    if job.converged || (desired > 0 && slots.len() >= desired as usize) {
        let is_unhealthy =
            current().any(|one| one.state() == TaskState::Running && one.health() == TaskHealth::Unhealthy);
        return if is_unhealthy || job.status() == JobStatus::Failed {
            Progress::Unhealthy
        } else {
            Progress::Started
        };
    }
    if let Some(one) = never_started {
        return Progress::Failed(format!("{}: {}", task::name(one), one.reason));
    }
    if let Some(failure) = current().find_map(|one| one.placement_failure.as_ref()) {
        return Progress::Stalled(failure.summary.clone());
    }
    match deployment.map(|deployment| (deployment.status(), deployment)) {
        _ if job.status() == JobStatus::Failed => Progress::Unhealthy,
        Some((DeploymentStatus::Failed, deployment)) => Progress::Failed(deployment.reason.clone()),
        Some((DeploymentStatus::AwaitingPromotion, _)) => Progress::Stalled("it awaits promotion".to_owned()),
        Some((DeploymentStatus::Paused, _)) => Progress::Stalled("its deployment is paused".to_owned()),
        Some((_, deployment)) if deployment.unplaceable => {
            Progress::Stalled("its new tasks fit on no node".to_owned())
        }
        _ if job.status() != JobStatus::Active || job.settled => Progress::Started,
        _ if tasks.iter().any(|one| one.node_down && one.state() <= TaskState::Running) => {
            Progress::Stalled("a node with its tasks is down".to_owned())
        }
        _ => Progress::Starting,
    }
}

/// Lets a job that waits for another one share that one's fate.
fn follow_dependencies(jobs: &[Job], all: &mut BTreeMap<String, Progress>) {
    for job in jobs.iter().filter(|job| !job.waiting_for.is_empty()) {
        let options = job.spec.as_ref().and_then(|spec| spec.job_options.as_ref());
        let fate = options.into_iter().flat_map(|options| &options.depends_on).find_map(|dependency| {
            let why = format!("it waits for {}", dependency.job);
            match all.get(&dependency.job) {
                // Nothing in this stack will bring it up.
                Some(Progress::Stalled(_)) | None => Some(Progress::Stalled(why)),
                Some(Progress::Unhealthy) if !matches!(dependency.condition.as_str(), "" | "running") => {
                    Some(Progress::Failed(why))
                }
                Some(Progress::Failed(_)) => Some(Progress::Failed(why)),
                Some(_) => None,
            }
        });
        all.extend(fate.map(|fate| (job.name.clone(), fate)));
    }
}

/// Waits until the jobs have started these versions. Returns whether all have; the others have a warning.
pub(super) async fn wait(
    context: &Context,
    stack: &Stack,
    versions: &BTreeMap<String, u32>,
) -> Result<bool, Failure> {
    let deadline = context.clock.monotonic().saturating_add(context.wait_timeout());
    loop {
        let jobs = stack.jobs(context, &[]).await?;
        let mut all = BTreeMap::new();
        for job in &jobs {
            let request = ListTasksRequest {
                namespace: stack.namespace.clone(),
                job: job.name.clone(),
                include_ended: true,
                ..ListTasksRequest::default()
            };
            let tasks = if job.converged { Vec::new() } else { pages::tasks(context, request).await?.tasks };
            all.insert(
                job.name.clone(),
                progress(job, versions.get(&job.name).copied().unwrap_or(0), &tasks),
            );
        }
        // A chain of dependencies is no longer than the stack.
        (0..jobs.len()).for_each(|_| follow_dependencies(&jobs, &mut all));
        all.retain(|job, _| versions.contains_key(job));
        let is_starting = all.values().any(|progress| *progress == Progress::Starting);
        if !is_starting || context.clock.monotonic() >= deadline {
            return conclude(context, stack, all);
        }
        context.clock.sleep(POLL).await;
    }
}

fn conclude(context: &Context, stack: &Stack, all: BTreeMap<String, Progress>) -> Result<bool, Failure> {
    let mut failures = Vec::new();
    let mut is_complete = true;
    for (job, progress) in all {
        let name = format!("{}/{job}", stack.namespace);
        let why = match progress {
            Progress::Started | Progress::Unhealthy => continue,
            Progress::Stalled(why) => why,
            Progress::Starting => "it needs longer than the time limit".to_owned(),
            Progress::Failed(why) => {
                failures
                    .push(Failure::new(FAILED, format!("job {name} did not start")).detail(printable(&why)));
                continue;
            }
        };
        is_complete = false;
        warn(&context.global, &format!("job {name} has not started yet: {}", printable(&why)));
    }
    Failure::of_all(failures).map_or(Ok(is_complete), Err)
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::{PlacementFailure, TaskCounts};

    use super::*;

    #[test]
    fn only_a_container_that_cannot_start_is_a_failure() {
        let counts = Some(TaskCounts { desired: 1, ..TaskCounts::default() });
        let job = Job { status: JobStatus::Active.into(), counts, ..Job::default() };
        let task = |state: TaskState| Task { job_version: 2, state: state.into(), ..Task::default() };
        let crashed = Task { exit_code: Some(1), ..task(TaskState::Failed) };
        let unplaced =
            Task { placement_failure: Some(PlacementFailure::default()), ..task(TaskState::Pending) };
        assert_eq!(progress(&job, 2, &[task(TaskState::Preparing)]), Progress::Starting);
        assert_eq!(progress(&job, 2, std::slice::from_ref(&crashed)), Progress::Started);
        assert_eq!(progress(&job, 3, &[crashed]), Progress::Starting);
        assert_eq!(progress(&job, 2, &[unplaced]), Progress::Stalled(String::new()));
        assert!(matches!(progress(&job, 2, &[task(TaskState::Rejected)]), Progress::Failed(_)));
    }
}
