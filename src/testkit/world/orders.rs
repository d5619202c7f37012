//! What the users have ordered for each job, from their commands and the deployment statuses that they were shown.
//!
//! A release is identified by its image. Scaling and rotations make job versions, but order no release.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{Job, JobId, JobSpec, Revision, update::OnFailure};
use quorate_state::{
    Command, State,
    pb::{Deployment, DeploymentStatus, operation::Area, rollout_operation::Kind},
};

/// How far a release may spread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// To no further slot: its deployment is paused or has failed.
    Halted,
    /// To canaries only.
    Canaries,
    /// To every slot.
    Everywhere,
}

/// The standing order for one job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// The release that was ordered last.
    pub release: String,
    /// How far it may spread.
    pub reach: Reach,
    /// The releases that were once allowed everywhere. A new slot may fall back to one of them.
    pub earlier: BTreeSet<String>,
}

/// The history of each job's order.
#[derive(Debug, Default)]
pub struct Orders(BTreeMap<JobId, Vec<(Revision, Order)>>);

/// The release that a spec runs.
#[must_use]
pub fn release_of(spec: &JobSpec) -> &str {
    spec.containers.values().find_map(|container| container.image.as_deref()).unwrap_or_default()
}

impl Orders {
    /// The order that stood in a state.
    #[must_use]
    pub fn at(&self, state: &State, job: JobId) -> Option<&Order> {
        let history = self.0.get(&job)?;
        history.iter().rfind(|(since, _)| *since <= state.applied().index).map(|(_, order)| order)
    }

    /// Follows an applied command.
    pub(crate) fn record(&mut self, before: &State, after: &State, command: &Command) {
        let deployed = after.changed_since::<Deployment>(before).into_iter().map(|one| JobId(one.job_id));
        // A new update policy can release a deployment without changing its record.
        let edited = job_given_spec(after, command)
            .filter(|job| before.job(job.id).is_some_and(|old| old.version != job.version));
        for job in deployed.filter_map(|id| after.job(id)).chain(edited) {
            let old = self.at(after, job.id);
            if let Some(new) = next(old, before, after, job, command).filter(|new| Some(new) != old) {
                self.0.entry(job.id).or_default().push((after.applied().index, new));
            }
        }
    }
}

/// The job for which a user names a spec with this command: a new one, or that of an earlier version.
fn job_given_spec<'a>(state: &'a State, command: &Command) -> Option<&'a Arc<Job>> {
    if let Command::ApplyJob { spec, .. } = command {
        return state.job_named(&spec.namespace, &spec.name);
    }
    let Command::Operation(operation) = command else { return None };
    let Area::Rollout(rollout) = operation.area() else { return None };
    let Some(Kind::Revert(revert)) = &rollout.kind else { return None };
    state.job_named(&revert.namespace.parse().ok()?, &revert.job.parse().ok()?)
}

fn next(old: Option<&Order>, before: &State, after: &State, job: &Job, command: &Command) -> Option<Order> {
    let deployment = after.deployment(job)?;
    let spec = job.spec()?;
    let release = release_of(spec).to_owned();
    let shown = shown_reach(after, job, deployment)?;
    let Some(old) = old else {
        // Before the cluster had deployments, every version went everywhere.
        let earlier = job.specs.values().map(|spec| release_of(spec).to_owned()).collect();
        return Some(Order { release, reach: shown, earlier });
    };
    let is_new = before.deployment(job).is_none_or(|known| known.version != deployment.version);
    let rolled_back = is_new && deployment.rollback_of != 0;
    // A stopped job starts again with its newest spec.
    let started_again = before.job(job.id).is_some_and(|known| !known.status.wants_tasks());
    let had_failed = before.deployment(job).is_some_and(|known| known.status() == DeploymentStatus::Failed);
    if is_order(command, had_failed) || rolled_back || started_again {
        let mut earlier = old.earlier.clone();
        earlier.extend((old.reach == Reach::Everywhere).then(|| old.release.clone()));
        return Some(Order { release, reach: shown, earlier });
    }
    if release != old.release {
        return None;
    }
    let auto_promoted = old.reach == Reach::Canaries && spec.update_policy().auto_promote;
    let widens = auto_promoted || deployment.status() == DeploymentStatus::Successful;
    let reach = if widens { shown } else { shown.min(old.reach) };
    let mut earlier = old.earlier.clone();
    earlier.extend((old.reach == Reach::Everywhere).then_some(release));
    Some(Order { reach, earlier, ..old.clone() })
}

/// Whether a user names a release with this command, or lets one go on. Restarting a job retries a release that has failed.
fn is_order(command: &Command, had_failed: bool) -> bool {
    let Command::Operation(operation) = command else { return matches!(command, Command::ApplyJob { .. }) };
    let Area::Rollout(rollout) = operation.area() else {
        return had_failed && matches!(operation.area(), Area::Intent(_));
    };
    match rollout.kind {
        Some(Kind::Control(_) | Kind::Revert(_)) => true,
        Some(Kind::Restart(_)) => had_failed,
        _ => false,
    }
}

/// What a user concludes from the deployment's status.
fn shown_reach(state: &State, job: &Job, deployment: &Deployment) -> Option<Reach> {
    let continues = state.update_policy(job, job.spec()?).on_failure == OnFailure::Continue;
    // The status of a refresh says nothing about the release that it holds back, unless a user has paused it.
    let (status, promoted) = match deployment.unfinished_refresh() {
        Some(refresh) if deployment.status() != DeploymentStatus::Paused => {
            (refresh.status(), refresh.promoted)
        }
        _ => (deployment.status(), deployment.promoted),
    };
    Some(match status {
        // A new job has nothing else to run.
        _ if deployment.initial => Reach::Everywhere,
        DeploymentStatus::Paused => Reach::Halted,
        DeploymentStatus::Failed if !continues => Reach::Halted,
        _ if !promoted => Reach::Canaries,
        _ => Reach::Everywhere,
    })
}
