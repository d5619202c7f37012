//! How far each service of a stack has come.
//!
//! Managers derive the verdicts. The rules read only API messages, so that a client can apply the same ones to the
//! listings of a manager that lacks `GetStack`.

mod dependencies;
mod guests;
mod hooks;
mod replicas;
mod rules;
#[cfg(test)]
mod tests;
pub mod words;

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{JobSpec, job::SERVICE_LABEL, update::OnFailure};

use self::replicas::Replicas;
use crate::common::moment;
use crate::generated::api::{Job, ServiceVerdict, StackServiceStatus, Task};

/// How long a task without health checks must stay up. One that crashes on start is briefly running too.
pub const STABLE: Duration = Duration::from_millis(500);

/// The codes of [`StackServiceStatus::reason`].
pub mod reason {
    /// A task fits on no node.
    pub const UNPLACEABLE: &str = "unplaceable";
    /// The node or the container engine of a task does not respond.
    pub const NODE_DOWN: &str = "node-down";
    /// It waits for another job.
    pub const DEPENDENCY: &str = "dependency";
    /// Its canaries are healthy, and wait for a user.
    pub const AWAITING_PROMOTION: &str = "awaiting-promotion";
    /// A user has paused its deployment.
    pub const DEPLOYMENT_PAUSED: &str = "deployment-paused";
    /// Its deployment has failed.
    pub const DEPLOYMENT_FAILED: &str = "deployment-failed";
    /// Its update was undone, or is being undone.
    pub const ROLLED_BACK: &str = "rolled-back";
    /// A container failed before it ran.
    pub const CANNOT_START: &str = "cannot-start";
    /// A container has crashed, and gets another try.
    pub const RESTARTING: &str = "restarting";
    /// A container keeps crashing.
    pub const CRASH_LOOP: &str = "crash-loop";
    /// A container fails its health check.
    pub const UNHEALTHY: &str = "unhealthy";
    /// A container has exited, and gets no other try.
    pub const EXITED: &str = "exited";
}

/// The status of the services of one stack, by name. Failures up to `since_revision` do not count.
///
/// Each job comes with its tasks, oldest first within a slot. For a huge job, a sample of whole slots will do, if it
/// prefers those that are not settled.
#[must_use]
pub fn services(jobs: &[(Job, Vec<Task>)], since_revision: u64, now: Timestamp) -> Vec<StackServiceStatus> {
    let edited_at =
        jobs.iter().filter_map(|(job, _)| job.edit_time.as_ref()).map(moment).max().unwrap_or_default();
    let window = Window { since_revision, edited_at, now };
    let all: Vec<Replicas<'_>> = jobs.iter().map(|(job, tasks)| Replicas::new(job, tasks, window)).collect();
    let mut statuses: Vec<StackServiceStatus> = all.iter().map(status).collect();
    dependencies::follow(&all, &mut statuses);
    let guests: Vec<_> = all.iter().zip(&statuses).flat_map(|(one, host)| guests::of(one, host)).collect();
    statuses.extend(guests);
    statuses.sort_by(|a, b| a.name.cmp(&b.name));
    statuses
}

/// The status of one job, apart from the other services of its stack.
#[must_use]
pub fn of_job(observed: (Job, Vec<Task>), since_revision: u64, now: Timestamp) -> Option<StackServiceStatus> {
    services(&[observed], since_revision, now).into_iter().find(|status| status.container.is_empty())
}

/// The stretch of history that a verdict covers.
#[derive(Clone, Copy)]
struct Window {
    since_revision: u64,
    /// When a job of the stack was last edited.
    edited_at: Timestamp,
    now: Timestamp,
}

/// A verdict with its explanation.
#[derive(Default)]
struct Finding {
    verdict: ServiceVerdict,
    reason: &'static str,
    message: String,
    remedy: String,
    task: String,
}

impl Finding {
    fn new(verdict: ServiceVerdict, message: impl Into<String>) -> Self {
        Self { verdict, message: message.into(), ..Self::default() }
    }

    fn because(self, reason: &'static str, remedy: impl Into<String>) -> Self {
        Self { reason, remedy: remedy.into(), ..self }
    }

    fn shown_by(self, task: &str) -> Self {
        Self { task: task.to_owned(), ..self }
    }

    fn write_to(self, status: &mut StackServiceStatus) {
        status.set_verdict(self.verdict);
        self.reason.clone_into(&mut status.reason);
        status.message = self.message;
        status.remedy = self.remedy;
        status.task = self.task;
    }
}

fn status(replicas: &Replicas<'_>) -> StackServiceStatus {
    let job = replicas.job;
    let finding = rules::judge(replicas);
    let is_undone = finding.reason == reason::ROLLED_BACK;
    let started = match finding.verdict {
        ServiceVerdict::Healthy | ServiceVerdict::Completed | ServiceVerdict::Paused => true,
        ServiceVerdict::Stopped => false,
        _ => !is_undone && replicas.have_started(),
    };
    let start_error = if is_undone {
        Some(finding.message.clone())
    } else {
        let unable = replicas.unable_to_start().map(words::describe_task);
        unable.or_else(|| replicas.failed_hook()).filter(|_| !started)
    };
    let label = job.spec.as_ref().and_then(|spec| spec.labels.get(SERVICE_LABEL));
    let mut status = StackServiceStatus {
        name: label.unwrap_or(&job.name).clone(),
        job: job.name.clone(),
        version: job.version,
        started,
        start_error: start_error.unwrap_or_default(),
        counts: job.counts,
        status: words::service_status(job, &finding),
        image: words::image(job).unwrap_or_default().to_owned(),
        pulling: replicas.is_pulling(),
        updating: awaits_leader(replicas, &finding),
        ..StackServiceStatus::default()
    };
    finding.write_to(&mut status);
    status
}

/// Whether an update runs whose end is worth waiting for, however long the leader gives it.
fn awaits_leader(replicas: &Replicas<'_>, finding: &Finding) -> bool {
    let rolls_back = || {
        let spec = replicas.job.spec.clone().and_then(|spec| JobSpec::try_from(spec).ok());
        spec.is_some_and(|spec| spec.update_policy().on_failure == OnFailure::Rollback)
    };
    // No deadline runs while an update waits for a dependency.
    let has_deadline = replicas.running_update().is_some() && finding.reason != reason::DEPENDENCY;
    has_deadline && (finding.verdict != ServiceVerdict::Stalled || rolls_back())
}
