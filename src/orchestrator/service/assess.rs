//! Judges a deployment: its progress, and whether it has succeeded or failed.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{Task, TaskState, explain::abbreviate};
use quorate_state::pb::{DeploymentProgress, DeploymentStatus as Status, RolloutAssessment};

use super::{Context, failure::failure, replica::Replica, scale::Roster, turns::Obstacle, updates};

/// The counts of a job with more slots than this are written at most once per [`PROGRESS_INTERVAL`].
const LARGE_JOB: u32 = 100;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// What to record about the job's deployment, if anything has changed.
pub(super) fn assess(
    cx: &Context<'_>,
    replicas: &[Replica<'_>],
    roster: &Roster<'_>,
    obstacle: Option<Obstacle>,
) -> Option<RolloutAssessment> {
    let deployment = cx.deployment?;
    // With all its nodes down, a global job has no replica that could show whether the version works.
    let is_untested = cx.desired == 0 && roster.away > 0;
    let mut progress = progress(cx, replicas, roster, obstacle);
    if is_untested && progress.waiting.is_empty() {
        "waiting for its nodes, which are down".clone_into(&mut progress.waiting);
    }
    // A refresh leaves the removals to the deployment that it holds back.
    let has_removals = progress.leaving > 0 && cx.refresh.is_none();
    let is_complete = !is_untested && !has_removals && all_replicas_done(cx, replicas, &progress);
    let watched = matches!(deployment.status(), Status::Running | Status::AwaitingPromotion);
    let mut new = RolloutAssessment {
        job: cx.job.id.0,
        seen: cx.view.applied().index.0,
        status: deployment.status,
        ..Default::default()
    };
    let failed = if watched { failure(cx, deployment, replicas, &progress, is_complete) } else { None };
    if let Some((task, reason)) = failed {
        new.set_status(Status::Failed);
        new.failed_task = task.map(|task| task.id.0);
        new.reason = reason;
    } else if !cx.min_healthy.is_zero() && !cx.confirmed() {
        // The counts cannot be trusted, but users should see what the deployment waits for.
        let recorded =
            deployment.progress.clone().filter(|old| cx.has_suspects && old.waiting != progress.waiting)?;
        let progress = DeploymentProgress { waiting: progress.waiting, unplaceable: false, ..recorded };
        return Some(RolloutAssessment { progress: Some(progress), ..new });
    } else if (watched || cx.advances()) && is_complete {
        new.set_status(Status::Successful);
    } else if cx.advances() && !deployment.promoted && progress.healthy_canaries >= progress.canaries {
        new.set_status(Status::AwaitingPromotion);
    }
    let next = Timestamp::from_millis(deployment.updated_ms).saturating_add(PROGRESS_INTERVAL);
    // Resuming resets the peak, and no deadline runs until it has been recorded again.
    let differs =
        deployment.progress.as_ref() != Some(&progress) || progress.healthy > deployment.peak_healthy;
    let news = || differs && (cx.desired <= LARGE_JOB || cx.reached(next));
    let changed = new.status != deployment.status || news();
    changed.then_some(RolloutAssessment { progress: Some(progress), ..new })
}

fn progress(
    cx: &Context<'_>,
    replicas: &[Replica<'_>],
    roster: &Roster<'_>,
    obstacle: Option<Obstacle>,
) -> DeploymentProgress {
    let blocked = !cx.unmet.is_empty();
    let obstacle = obstacle.filter(|_| !blocked);
    let mut progress = DeploymentProgress {
        desired: cx.desired,
        canaries: u32::try_from(updates::canaries(cx, replicas)).unwrap_or(u32::MAX),
        leaving: u32::try_from(roster.leaving.len()).unwrap_or(u32::MAX),
        blocked,
        unplaceable: cx.view.has_safeguards() && obstacle.as_ref().is_some_and(|one| one.unplaceable),
        waiting: match obstacle {
            Some(obstacle) => obstacle.reason,
            None if blocked => format!("waiting for {}", abbreviate(&cx.unmet)),
            None => String::new(),
        },
        ..DeploymentProgress::default()
    };
    for replica in replicas {
        let healthy = replica.is_healthy(cx);
        progress.updated += u32::from(replica.candidate(cx).is_some_and(|t| cx.view.is_available(t, false)));
        progress.healthy += u32::from(healthy);
        progress.healthy_canaries +=
            u32::from(healthy && !cx.is_promoted() && replica.incoming(cx).is_some());
        progress.failed += u32::from(replica.failure(cx).is_some());
    }
    progress.failed += overdue_deferred(cx, replicas);
    progress
}

/// The replicas without a task, once the pending task that stands for them has missed its deadline.
fn overdue_deferred(cx: &Context<'_>, replicas: &[Replica<'_>]) -> u32 {
    let deferred = cx.desired.saturating_sub(u32::try_from(replicas.len()).unwrap_or(u32::MAX));
    let found_no_room = |replica: &Replica<'_>| replica.overdue(cx).is_some_and(Task::is_unplaced);
    let are_overdue = deferred > 0 && cx.spec.kind.defers_replicas() && replicas.iter().any(found_no_room);
    if are_overdue { deferred } else { 0 }
}

/// Whether every replica exists and is updated, and is healthy or need not be.
pub(super) fn all_replicas_done(
    cx: &Context<'_>,
    replicas: &[Replica<'_>],
    progress: &DeploymentProgress,
) -> bool {
    let lenient = progress.healthy > 0 && cx.update.tolerates(progress.failed, cx.desired);
    let may_exit = cx.tolerates_crashes() && !cx.spec.restart.covers(false);
    let is_done = |replica: &Replica<'_>| {
        let is_tolerated = || lenient && replica.failure(cx).is_some();
        let has_exited = may_exit && replica.primary.status.state == TaskState::Complete;
        replica.is_updated(cx)
            && (replica.is_healthy(cx) || replica.is_excused(cx) || has_exited || is_tolerated())
    };
    let tolerated = if lenient { overdue_deferred(cx, replicas) } else { 0 };
    replicas.len() + tolerated as usize == cx.desired as usize && replicas.iter().all(is_done)
}
