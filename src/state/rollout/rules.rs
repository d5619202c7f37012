//! Which version's placement rules apply to a task.
//!
//! New rules normally apply to every task that runs like the newest version. While their deployment is halted, they may be
//! the very mistake that halted it, so older tasks are repaired and moved by the rules of the last stable version.

use std::sync::Arc;

use quorate_model::{Job, JobSpec, JobVersion, Task, update::OnFailure};

use crate::{
    State,
    feature::Feature,
    pb::{Deployment, DeploymentStatus},
};

impl State {
    /// The spec by which a task is placed.
    #[must_use]
    pub fn placement_spec(&self, task: &Task) -> Option<&Arc<JobSpec>> {
        if !self.has(Feature::Deployments) {
            return self.spec_of(task);
        }
        self.rules_of_version(self.job(task.job)?, task.version)
    }

    /// The spec by which a task of `version` is placed.
    #[must_use]
    pub fn rules_of_version<'a>(&self, job: &'a Job, version: JobVersion) -> Option<&'a Arc<JobSpec>> {
        if version == job.version {
            return job.spec();
        }
        let Some(halted) = self.halted_deployment(job).filter(|halted| version.0 < halted.version) else {
            return job.rules_for(version);
        };
        let own = job.specs.get(&version)?;
        let is_copy = halted.unfinished_refresh().is_some_and(|refresh| version.0 >= refresh.first_version);
        if is_copy {
            return Some(own);
        }
        let stable = job.specs.get(&JobVersion(halted.from_version));
        stable.filter(|stable| stable.runs_like(own)).or_else(|| job.rules_for(version))
    }

    /// The update whose version may not spread because it is paused, has failed or is busy with a refresh.
    #[must_use]
    pub fn halted_deployment(&self, job: &Job) -> Option<&Deployment> {
        if !self.has(Feature::Refreshes) || job.version == JobVersion(1) {
            return None;
        }
        let deployment = self.deployment(job).filter(|deployment| !deployment.initial)?;
        let is_halted = match deployment.status() {
            _ if deployment.unfinished_refresh().is_some() => true,
            DeploymentStatus::Paused => true,
            DeploymentStatus::Failed => {
                self.update_policy(job, job.spec()?).on_failure != OnFailure::Continue
            }
            _ => false,
        };
        is_halted.then_some(deployment)
    }
}
