//! The states of jobs, services and tasks in words.

use super::{Finding, reason, replicas::is_restarting};
use crate::api::outcome::could_not_start;
use crate::common::ContainerSpec;
use crate::generated::api::{
    DeploymentStatus, Job, JobStatus, ServiceVerdict, StackServiceStatus, StackStatus, Task, TaskHealth,
    TaskState, job_spec::Kind,
};

/// The last word of an enum value's name in lower case: `down` for `STACK_HEALTH_DOWN`.
#[must_use]
pub fn word(value: &str) -> String {
    value.rsplit('_').next().unwrap_or_default().to_ascii_lowercase()
}

/// The number of successful runs that a batch needs. `None` for jobs that keep running.
#[must_use]
pub fn completions(job: &Job) -> Option<u32> {
    match job.spec.as_ref()?.kind.as_ref()? {
        Kind::Batch(batch) => Some(batch.completions),
        Kind::GlobalBatch(_) => job.counts.map(|counts| counts.succeeded + counts.desired),
        Kind::Service(_) | Kind::Global(_) => None,
    }
}

/// The job status. For an active job that has not converged, what keeps it from that.
#[must_use]
pub fn job_status(job: &Job) -> String {
    if job.status() == JobStatus::Active && job.template.as_ref().is_some_and(|template| template.paused) {
        return "paused".to_owned();
    }
    // A crash loop converges during each of its short runs.
    let crash_loops = job.counts.is_some_and(|counts| counts.crash_looping > 0);
    if job.status() != JobStatus::Active || (job.converged && !crash_loops) {
        return word(job.status().as_str_name());
    }
    let status = match job.deployment.as_ref().map(|deployment| deployment.status()) {
        _ if !job.waiting_for.is_empty() => "waiting",
        _ if completions(job).is_some() => "active",
        _ if has_exited(job) => "exited",
        _ if job.settled && !crash_loops => "rolled-back",
        Some(DeploymentStatus::AwaitingPromotion) => "awaiting-promotion",
        Some(DeploymentStatus::Paused) => "paused",
        Some(DeploymentStatus::Failed) => "deploy-failed",
        _ if crash_loops => "failing",
        _ => "converging",
    };
    status.to_owned()
}

/// Whether the replicas that are not restarted have exited with 0, rather than failed.
#[must_use]
pub fn ended_without_failure(job: &Job) -> bool {
    let counts = job.counts.unwrap_or_default();
    // A batch has not failed until its status says so, whatever its tasks did.
    completions(job).is_none() && counts.given_up > 0 && (counts.failed == 0 || !job.has_failed)
}

/// Whether every replica of a service has exited with 0, and stays so by its restart policy.
#[must_use]
pub fn has_exited(job: &Job) -> bool {
    let are_all = job.counts.is_some_and(|counts| counts.given_up >= counts.desired);
    are_all && ended_without_failure(job) && !job.has_failed
}

/// The container that has no hook.
#[must_use]
pub fn main_container(job: &Job) -> Option<&ContainerSpec> {
    let mut containers = job.spec.iter().flat_map(|spec| spec.containers.values());
    containers.find(|one| one.options.as_ref().is_none_or(|options| options.hook.is_empty()))
}

/// The image of the main container, or its program.
#[must_use]
pub fn image(job: &Job) -> Option<&str> {
    let container = main_container(job)?;
    let image = Some(&container.image).filter(|image| !image.is_empty());
    image.or(container.command.first()).map(String::as_str)
}

/// The status of a job, with Compose's words for one that is up or has ended.
pub(super) fn service_status(job: &Job, finding: &Finding) -> String {
    let counts = job.counts.unwrap_or_default();
    match job_status(job).as_str() {
        _ if finding.verdict == ServiceVerdict::Paused => "paused",
        _ if finding.verdict == ServiceVerdict::Stopped => "stopped",
        "active" | "converging" if finding.reason == reason::UNHEALTHY => "unhealthy",
        "active" => "running",
        "converging" | "deploy-failed" if counts.given_up >= counts.desired.max(1) => "exited",
        other => other,
    }
    .to_owned()
}

/// Adds a service of `job` to the totals of its stack.
pub fn count(stack: &mut StackStatus, job: &Job, service: &StackServiceStatus) {
    *stack.service_counts.entry(service.status.clone()).or_default() += 1;
    let counts = service.counts.unwrap_or_default();
    let states = match (service.verdict(), job.spec.as_ref().and_then(|spec| spec.kind.as_ref())) {
        (ServiceVerdict::Stopped, Some(Kind::Service(spec))) => vec![("exited", spec.replicas)],
        (verdict, _) => vec![
            ("created", counts.pending + counts.starting),
            ("exited", counts.given_up + counts.succeeded),
            (
                if verdict == ServiceVerdict::Paused { "paused" } else { "running" },
                counts.running + counts.outdated,
            ),
            ("unknown", counts.unknown),
        ],
    };
    for (state, count) in states.into_iter().filter(|(_, count)| *count > 0) {
        let total = stack.container_counts.entry(state.to_owned()).or_default();
        *total = total.saturating_add(count);
    }
}

pub(super) fn explained(text: &str, why: &str) -> String {
    if why.is_empty() { text.to_owned() } else { format!("{text}: {why}") }
}

/// It has no countdown or age, so that a status changes only when something happens.
pub(super) fn describe_task(task: &Task) -> String {
    let state = match task.state() {
        _ if could_not_start(task) => "could not start".to_owned(),
        TaskState::Complete => "has exited".to_owned(),
        state if state > TaskState::Running => "has failed".to_owned(),
        _ if task.node_down => format!("is on node {}, which is down", task.node),
        _ if task.runtime_down => format!("is on node {}, whose engine does not respond", task.node),
        _ if task.desired_state() > TaskState::Running => "is stopping".to_owned(),
        _ if task.placement_failure.is_some() => "cannot be placed".to_owned(),
        _ if is_restarting(task) => "is restarting".to_owned(),
        _ if task.health() == TaskHealth::Unhealthy => "is unhealthy".to_owned(),
        _ if task.health() == TaskHealth::Starting => "is not ready yet".to_owned(),
        TaskState::New | TaskState::Pending => "is pending".to_owned(),
        _ => "is starting".to_owned(),
    };
    let placement = task.placement_failure.as_ref().map_or("", |failure| failure.summary.as_str());
    let details =
        [placement, task.health_output.trim()].into_iter().filter(|text| !task.reason.contains(text));
    let why: Vec<&str> =
        [task.reason.as_str()].into_iter().chain(details).filter(|text| !text.is_empty()).collect();
    explained(&format!("replica {} {state}", task.slot), &why.join("; "))
}
