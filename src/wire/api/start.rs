//! Whether the jobs of a stack have started, in the sense of Docker Compose.

use std::collections::{BTreeMap, BTreeSet};

use super::outcome::{could_not_start, has_run};
use crate::common::Dependency;
use crate::generated::api::{Deployment, DeploymentStatus, Job, JobStatus, Task, TaskHealth, TaskState};

/// How far a job has come.
#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    /// It is on its way.
    Starting,
    /// Every replica has run, or there is none to start.
    Started,
    /// It has started, but a job that waits for it never will.
    Unhealthy,
    /// Waiting would not help, for this reason. The cluster has accepted the job, and keeps trying.
    Stalled(String),
    /// It will not start, for this reason.
    Failed(String),
}

/// How far a job has come. `version` is the first one whose tasks count, and `name` words a task in a reason.
///
/// The first rule that applies decides.
pub fn progress(job: &Job, version: u32, tasks: &[Task], name: impl Fn(&Task) -> String) -> Progress {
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
        return Progress::Failed(format!("{}: {}", name(one), one.reason));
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

/// How far the job of a one-off command has come. Unlike a service, it has not started if it was stopped first.
pub fn one_off_progress(job: &Job, tasks: &[Task], name: impl Fn(&Task) -> String) -> Progress {
    let is_stopped = matches!(job.status(), JobStatus::Stopped | JobStatus::Purging);
    if !is_stopped || tasks.iter().any(has_run) {
        return progress(job, 0, tasks, name);
    }
    // The stop may have overtaken the node's report that the command runs.
    let awaits_report = tasks.iter().any(|one| one.state() <= TaskState::Running);
    if awaits_report { Progress::Starting } else { Progress::Failed("its job was stopped".to_owned()) }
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

/// Lets each job that waits for another one share that one's fate. `all` has the progress of `jobs`, by name.
pub fn follow_dependencies(jobs: &[Job], all: &mut BTreeMap<String, Progress>) {
    // A chain of dependencies is no longer than the stack.
    for _ in jobs {
        follow_direct_dependencies(jobs, all);
    }
}

/// Whether a dependency is met before its job is healthy or complete.
#[must_use]
pub fn needs_only_a_start(dependency: &Dependency) -> bool {
    matches!(dependency.condition.as_str(), "" | "running")
}

fn follow_direct_dependencies(jobs: &[Job], all: &mut BTreeMap<String, Progress>) {
    for job in jobs.iter().filter(|job| !job.waiting_for.is_empty()) {
        let options = job.spec.as_ref().and_then(|spec| spec.job_options.as_ref());
        let fate = options.into_iter().flat_map(|options| &options.depends_on).find_map(|dependency| {
            let why = format!("it waits for {}", dependency.job);
            match all.get(&dependency.job) {
                // Nothing in this stack will bring it up.
                Some(Progress::Stalled(_)) | None => Some(Progress::Stalled(why)),
                Some(Progress::Unhealthy) if !needs_only_a_start(dependency) => Some(Progress::Failed(why)),
                Some(Progress::Failed(_)) => Some(Progress::Failed(why)),
                Some(_) => None,
            }
        });
        all.extend(fate.map(|fate| (job.name.clone(), fate)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        api::{JobSpec, PlacementFailure, TaskCounts},
        common::JobOptions,
    };

    fn waiting(name: &str, job: &str, condition: &str) -> Job {
        let depends_on =
            vec![Dependency { job: job.into(), condition: condition.into(), ..Dependency::default() }];
        let options = JobOptions { depends_on, ..JobOptions::default() };
        let spec = JobSpec { job_options: Some(options), ..JobSpec::default() };
        Job { name: name.into(), spec: Some(spec), waiting_for: vec![job.into()], ..Job::default() }
    }

    #[test]
    fn a_job_shares_the_fate_of_those_that_it_waits_for() {
        let jobs = [
            waiting("web", "api", ""),
            waiting("api", "db", "healthy"),
            waiting("log", "db", "running"),
            waiting("mail", "outsider", ""),
        ];
        let mut all: BTreeMap<_, _> = jobs.iter().map(|job| (job.name.clone(), Progress::Starting)).collect();
        all.insert("db".into(), Progress::Unhealthy);
        follow_dependencies(&jobs, &mut all);
        assert_eq!(all["web"], Progress::Failed("it waits for api".into()));
        assert_eq!(all["log"], Progress::Starting);
        assert_eq!(all["mail"], Progress::Stalled("it waits for outsider".into()));
    }

    #[test]
    fn a_stopped_command_has_started_only_if_its_task_ran() {
        let task = |state: TaskState| Task { state: state.into(), ..Task::default() };
        let failed = Progress::Failed("its job was stopped".to_owned());
        for status in [JobStatus::Stopped, JobStatus::Purging] {
            let job = Job { status: status.into(), ..Job::default() };
            let progress = |tasks: &[Task]| one_off_progress(&job, tasks, |one| one.id.clone());
            assert_eq!(progress(&[]), failed);
            assert_eq!(progress(&[task(TaskState::Shutdown)]), failed);
            assert_eq!(progress(&[task(TaskState::Preparing)]), Progress::Starting);
            assert_eq!(
                progress(&[Task { exit_code: Some(143), ..task(TaskState::Shutdown) }]),
                Progress::Started
            );
        }
    }

    #[test]
    fn only_a_container_that_cannot_start_is_a_failure() {
        let progress =
            |job: &Job, version, tasks: &[Task]| progress(job, version, tasks, |one| one.id.clone());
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
