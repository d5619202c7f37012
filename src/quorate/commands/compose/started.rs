//! The wait of `compose up -d`: until the containers have started, as Docker Compose waits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_wire::api::{
    Deployment, DeploymentStatus, Job, JobStatus, ListTasksRequest, Task, TaskHealth, TaskState,
};

use super::deployed::Stack;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::commands::job::warn;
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

/// `version` is the first one whose tasks count. The first rule that applies decides.
fn progress(job: &Job, version: u32, tasks: &[Task]) -> Progress {
    let current: Vec<&Task> = tasks.iter().filter(|one| one.job_version >= version).collect();
    let deployment = job.deployment.as_ref().filter(|deployment| deployment.version >= version);
    let has_failed = job.status() == JobStatus::Failed;

    // First, because a job converges again after its rollback.
    let rollback = deployment.filter(|deployment| version > 0 && deployment.rollback_of >= version);
    if let Some(rollback) = rollback {
        return Progress::Failed(format!("version {} was rolled back", rollback.rollback_of));
    }
    // As for Docker Compose, a container that has exited since has started all the same.
    if job.converged || has_every_replica_run(job, &current) {
        let is_unhealthy = current
            .iter()
            .any(|one| one.state() == TaskState::Running && one.health() == TaskHealth::Unhealthy);
        return if is_unhealthy || has_failed { Progress::Unhealthy } else { Progress::Started };
    }
    if let Some(one) = current.iter().find(|one| could_not_start(one)) {
        return Progress::Failed(format!("{}: {}", task::name(one), one.reason));
    }
    if let Some(failure) = current.iter().find_map(|one| one.placement_failure.as_ref()) {
        return Progress::Stalled(failure.summary.clone());
    }
    if has_failed {
        return Progress::Unhealthy;
    }
    if let Some(progress) = deployment.and_then(deployment_obstacle) {
        return progress;
    }
    let has_nothing_to_start = job.status() != JobStatus::Active || job.settled;
    if has_nothing_to_start {
        return Progress::Started;
    }
    // Earlier versions count here, because their tasks are the ones to be replaced.
    let is_on_down_node = tasks.iter().any(|one| one.node_down && one.state() <= TaskState::Running);
    if is_on_down_node {
        return Progress::Stalled("a node with its tasks is down".to_owned());
    }
    Progress::Starting
}

fn has_run(task: &Task) -> bool {
    task.running_since.is_some() || task.exit_code.is_some()
}

fn could_not_start(task: &Task) -> bool {
    matches!(task.state(), TaskState::Rejected | TaskState::Failed) && !has_run(task)
}

fn has_every_replica_run(job: &Job, tasks: &[&Task]) -> bool {
    let desired = job.counts.map_or(0, |counts| counts.desired);
    let slots: BTreeSet<u32> = tasks.iter().filter(|one| has_run(one)).map(|one| one.slot).collect();
    desired > 0 && slots.len() >= desired as usize
}

/// What keeps a deployment from starting more tasks, if anything.
fn deployment_obstacle(deployment: &Deployment) -> Option<Progress> {
    let why = match deployment.status() {
        DeploymentStatus::Failed => return Some(Progress::Failed(deployment.reason.clone())),
        DeploymentStatus::AwaitingPromotion => "it awaits promotion",
        DeploymentStatus::Paused => "its deployment is paused",
        _ if deployment.unplaceable => "its new tasks fit on no node",
        _ => return None,
    };
    Some(Progress::Stalled(why.to_owned()))
}

/// Lets a job that waits for another one share that one's fate.
fn follow_dependencies(jobs: &[Job], all: &mut BTreeMap<String, Progress>) {
    for job in jobs.iter().filter(|job| !job.waiting_for.is_empty()) {
        let options = job.spec.as_ref().and_then(|spec| spec.job_options.as_ref());
        let fate = options.into_iter().flat_map(|options| &options.depends_on).find_map(|dependency| {
            let why = format!("it waits for {}", dependency.job);
            let needs_only_a_start = matches!(dependency.condition.as_str(), "" | "running");
            match all.get(&dependency.job) {
                // Nothing in this stack will bring it up.
                Some(Progress::Stalled(_)) | None => Some(Progress::Stalled(why)),
                Some(Progress::Unhealthy) if !needs_only_a_start => Some(Progress::Failed(why)),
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
