//! Moves each update to its next phase, from the replicated state alone.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::proto::moment;
use quorate_state::{
    Command, Resource as _, State,
    image_update::{deployed_digests, has_source_run, in_phase, obstacle, owner_key, volumes_to_back_up},
    notification::with_reason,
    pb::{
        Deployment, DeploymentStatus, ImageUpdate, ImageUpdatePhase as Phase, image_update_operation::Action,
    },
    rollout::deployment_key,
};
use quorate_wire::common::{VolumeTransfer, VolumeTransferPhase};

use super::watch::Watch;

/// How long after its backups an update may still be deployed. The schedule cannot be the limit, because a large backup
/// would then never be followed by its update.
const AFTER_BACKUP: Duration = Duration::from_secs(900);

/// The commands that delete the records of tags which no job follows any more.
#[must_use]
pub fn abandoned(view: &State) -> Vec<Command> {
    // A deployment that has begun keeps its rollback.
    let idle = view.list::<ImageUpdate>("").filter(|update| update.phase() != Phase::Deploying);
    let unfollowed = idle.filter(|update| Watch::of(view, update).is_none());
    unfollowed.map(|update| Action::Forget(update.key()).into()).collect()
}

/// The records that enter another phase now. At most one for each stack, because a step can be an obstacle to the next.
#[must_use]
pub fn steps(view: &State, now: Timestamp) -> Vec<ImageUpdate> {
    let all = view.list::<ImageUpdate>("").rev().filter_map(|update| step(view, update, now));
    let by_owner: BTreeMap<String, ImageUpdate> = all.map(|update| (owner_key(&update), update)).collect();
    by_owner.into_values().collect()
}

fn step(view: &State, update: &ImageUpdate, now: Timestamp) -> Option<ImageUpdate> {
    // What the jobs have is not final until the run has succeeded or restored the stack.
    if update.phase() == Phase::Unspecified || has_source_run(view, update) {
        return None;
    }
    if update.phase() == Phase::Deploying {
        return after_deployments(view, update);
    }
    let watch = Watch::of(view, update)?;
    let digests = deployed_digests(view, update);
    let is_deployed = digests.len() == 1 && digests.contains(&update.digest);
    let is_unchanged = digests.contains(&update.previous_digest);
    let enter = |phase: Phase| Some(in_phase(update, phase, ""));
    match update.phase() {
        Phase::Deployed if is_deployed => None,
        Phase::Deployed if watch.has_source_replaced(&update.digest) => enter(Phase::Unspecified),
        Phase::Deployed if is_unchanged || watch.has_returned_from(&update.digest) => {
            Some(in_phase(update, Phase::Refused, "it was rolled back"))
        }
        // Its rollback may have been impossible, so that the jobs have it does not show that it works.
        Phase::Refused if is_deployed && have_succeeded(view, &watch) => enter(Phase::Deployed),
        Phase::Refused => None,
        _ if is_deployed => enter(Phase::Deployed),
        // A user has pulled a third digest, which may be newer.
        _ if !is_unchanged => enter(Phase::Unspecified),
        Phase::Waiting | Phase::BackingUp | Phase::Blocked if !watch.deploys() => enter(Phase::Available),
        Phase::Waiting => {
            let has_backups = !volumes_to_back_up(view, update).is_empty();
            let next = if has_backups { Phase::BackingUp } else { Phase::Deploying };
            when_free(view, update, next, watch.is_on_schedule(now))
        }
        Phase::BackingUp => after_backups(view, update, now),
        _ => None,
    }
}

fn have_succeeded(view: &State, watch: &Watch<'_>) -> bool {
    let mut deployments = watch.users.iter().filter_map(|job| view.deployment(job));
    deployments.all(|latest| latest.status() == DeploymentStatus::Successful)
}

/// Enters `next` once nothing is in the way, and gives up when it is too late for that.
fn when_free(view: &State, update: &ImageUpdate, next: Phase, is_in_time: bool) -> Option<ImageUpdate> {
    let obstacle = obstacle(view, update);
    if is_in_time {
        return obstacle.is_none().then(|| in_phase(update, next, ""));
    }
    let reason = with_reason("it could not start in time", &obstacle.unwrap_or_default());
    Some(in_phase(update, Phase::Blocked, &reason))
}

fn after_backups(view: &State, update: &ImageUpdate, now: Timestamp) -> Option<ImageUpdate> {
    let backups: Option<Vec<&VolumeTransfer>> = update.backups.iter().map(|key| view.get(key)).collect();
    let Some(backups) = backups else {
        return Some(in_phase(update, Phase::Blocked, "the outcome of its backup is no longer known"));
    };
    if let Some(failed) = backups.iter().find(|backup| backup.phase() == VolumeTransferPhase::Failed) {
        let what = format!("the backup of volume {} failed", failed.names().next().unwrap_or_default());
        return Some(in_phase(update, Phase::Blocked, &with_reason(&what, &failed.message)));
    }
    if backups.iter().any(|backup| backup.is_active()) {
        return None;
    }
    let finished = backups.iter().filter_map(|backup| backup.phase_time.as_ref()).map(moment).max();
    when_free(view, update, Phase::Deploying, finished.is_some_and(|at| now.since(at) <= AFTER_BACKUP))
}

/// A deployment that a user has superseded or stopped is that user's from then on.
fn after_deployments(view: &State, update: &ImageUpdate) -> Option<ImageUpdate> {
    let keys = update.versions.iter().map(|(job, version)| deployment_key(&update.namespace, job, *version));
    let deployments: Vec<&Deployment> = keys.filter_map(|key| view.get(&key)).collect();
    let failed = deployments
        .iter()
        .find(|one| matches!(one.status(), DeploymentStatus::Failed | DeploymentStatus::RolledBack));
    if let Some(failed) = failed {
        let what = format!("the deployment of job {} did not succeed", failed.job);
        return Some(in_phase(update, Phase::Refused, &with_reason(&what, &failed.reason)));
    }
    deployments.iter().all(|one| !one.in_progress()).then(|| in_phase(update, Phase::Deployed, ""))
}
