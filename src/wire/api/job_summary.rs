//! What clients see of a job beyond its own record.

use quorate_model::{Job, JobStatus};
use quorate_state::{
    Resource as _, State, Stored,
    pb::{Deployment, DeploymentStatus},
};

use super::{outcome::Standing, tally::Tally};
use crate::generated::api as pb;

/// A job's task counts, convergence and latest deployment at one revision.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct JobSummary {
    pub(super) counts: pb::TaskCounts,
    pub(super) settled: bool,
    pub(super) converged: bool,
    pub(super) has_failed: bool,
    pub(super) deployment: Option<Stored>,
}

impl JobSummary {
    /// Summarizes a job by counting all its tasks.
    #[must_use]
    pub fn of(state: &State, job: &Job) -> Self {
        Self::counted(state, job, &Tally::of(state, job))
    }

    /// How many replicas wait for room without having a task.
    #[must_use]
    pub fn deferred(&self) -> u32 {
        self.counts.deferred
    }

    /// Summarizes a job whose tasks have been counted.
    #[must_use]
    pub fn counted(state: &State, job: &Job, tally: &Tally) -> Self {
        let desired = state.desired_count(job);
        let latest = state.deployment(job);
        let relevant = latest.filter(|_| job.status == JobStatus::Active);
        let settled = tally.is_settled(job, desired) && relevant.is_none_or(|one| is_verified(job, one));
        // Clients that do not know deployments take `converged` for the success of their own update.
        let rolled_back = relevant.is_some_and(|one| one.rollback_of > 0 && one.version == job.version.0);
        let converged = settled && !rolled_back;
        let counts = tally.counts(state, job, desired);
        let standing = Standing {
            status: job.status,
            is_batch: job.spec().is_some_and(|spec| spec.kind.is_batch()),
            counts,
            converged,
            deployment_failed: latest.is_some_and(|one| one.status() == DeploymentStatus::Failed),
            has_failed_task: tally.has_failed_task(),
            exited_cleanly: tally.has_exited_cleanly(),
        };
        Self {
            counts,
            settled,
            converged,
            has_failed: standing.has_failed(),
            deployment: latest.and_then(|one| state.stored(Deployment::KIND, &one.key())).cloned(),
        }
    }
}

/// Whether the deployment asks for nothing more than ready tasks.
fn is_verified(job: &Job, deployment: &Deployment) -> bool {
    let sets_min_healthy = job.spec().is_none_or(|spec| spec.update_policy().min_healthy.is_some());
    // A task in a crash loop is ready during each of its short runs.
    let has_crashed = deployment.progress.as_ref().is_some_and(|progress| progress.failed > 0);
    deployment.status() == DeploymentStatus::Successful
        || (deployment.initial && !sets_min_healthy && !has_crashed)
}
