//! Decides a deployment's next status, and whether there is anything to record.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_state::pb::{Deployment, DeploymentProgress, DeploymentStatus as Status, RolloutAssessment};

use super::{
    Context,
    failure::failure,
    progress::{self, all_replicas_done},
    replica::Replica,
    scale::Roster,
    turns::{Obstacle, ObstacleKind},
};

/// The counts of a job with more slots than this are written at most once per [`PROGRESS_INTERVAL`].
const LARGE_JOB: u32 = 100;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// What to record about the job's deployment, if anything has changed.
pub(super) fn assess(
    context: &Context<'_>,
    replicas: &[Replica<'_>],
    roster: &Roster<'_>,
    obstacle: Option<Obstacle>,
) -> Option<RolloutAssessment> {
    let deployment = context.deployment?;
    let is_unprepared = obstacle.as_ref().is_some_and(|obstacle| obstacle.kind == ObstacleKind::Unprepared);
    let mut progress = progress::count(context, replicas, roster, obstacle);
    // With all its nodes down, a global job has no replica that could show whether the version works.
    let is_untested = context.desired == 0 && roster.away > 0;
    if is_untested && progress.waiting.is_empty() {
        "waiting for its nodes, which are down".clone_into(&mut progress.waiting);
    }
    // A refresh leaves the removals to the deployment that it holds back.
    let has_removals = progress.leaving > 0 && context.refresh.is_none();
    let is_complete = !is_untested && !has_removals && all_replicas_done(context, replicas, &progress);

    let mut assessment = RolloutAssessment {
        job: context.job.id.0,
        seen: context.seen(),
        status: deployment.status,
        ..Default::default()
    };
    let can_fail = matches!(deployment.status(), Status::Running | Status::AwaitingPromotion);
    // A failed deployment that still advances can succeed after all.
    let can_succeed = can_fail || context.advances();
    let canaries_are_healthy = !deployment.promoted && progress.healthy_canaries >= progress.canaries;
    // `minHealthy` asks for a span of readiness, and unconfirmed statuses may hide a lapse in it.
    let health_is_unknown = || !context.min_healthy.is_zero() && !context.confirmed();

    if can_fail
        && let Some(cause) = failure(context, deployment, replicas, &progress, is_complete, is_unprepared)
    {
        assessment.set_status(Status::Failed);
        assessment.failed_task = cause.task.map(|task| task.id.0);
        assessment.reason = cause.reason;
    } else if health_is_unknown() {
        let progress = only_waiting_reason(context, deployment, progress.waiting)?;
        return Some(RolloutAssessment { progress: Some(progress), ..assessment });
    } else if can_succeed && is_complete {
        assessment.set_status(Status::Successful);
    } else if context.advances() && canaries_are_healthy {
        assessment.set_status(Status::AwaitingPromotion);
    }

    let status_changes = assessment.status != deployment.status;
    let is_worth_recording = status_changes || progress_is_due(context, deployment, &progress);
    is_worth_recording.then_some(RolloutAssessment { progress: Some(progress), ..assessment })
}

/// The recorded progress with a new reason to wait. The counts cannot be trusted while nodes are suspected, but users should
/// see what the deployment waits for.
fn only_waiting_reason(
    context: &Context<'_>,
    deployment: &Deployment,
    waiting: String,
) -> Option<DeploymentProgress> {
    let recorded = deployment.progress.as_ref()?;
    let is_news = context.has_suspects && recorded.waiting != waiting;
    is_news.then(|| DeploymentProgress { waiting, unplaceable: false, ..recorded.clone() })
}

/// Whether the progress is to be written although the status stays.
fn progress_is_due(context: &Context<'_>, deployment: &Deployment, progress: &DeploymentProgress) -> bool {
    let differs = deployment.progress.as_ref() != Some(progress);
    // Resuming resets the peak, and no deadline runs until it has been recorded again.
    let exceeds_peak = progress.healthy > deployment.peak_healthy;
    if !differs && !exceeds_peak {
        return false;
    }
    let next_write = Timestamp::from_millis(deployment.updated_ms).saturating_add(PROGRESS_INTERVAL);
    context.desired <= LARGE_JOB || context.reached(next_write)
}
