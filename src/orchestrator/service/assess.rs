//! Judges a deployment: its progress, and whether it has succeeded or failed.

use std::time::Duration;

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{Task, TaskState, explain::abbreviate, update::OnFailure};
use quorate_state::pb::{Deployment, DeploymentProgress, DeploymentStatus as Status, RolloutAssessment};

use super::{
    Context,
    replica::{Failure, Replica},
    turns,
};

/// The counts of a job with more slots than this are written at most once per [`PROGRESS_INTERVAL`].
const LARGE_JOB: u32 = 100;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// What to record about the job's deployment, if anything has changed.
pub(super) fn assess(
    cx: &Context<'_>,
    replicas: &[Replica<'_>],
    waiting: Option<String>,
) -> Option<RolloutAssessment> {
    let deployment = cx.deployment?;
    let progress = progress(cx, replicas, waiting);
    let watched = matches!(deployment.status(), Status::Running | Status::AwaitingPromotion);
    let was_blocked = deployment.progress.as_ref().is_some_and(|old| old.blocked);
    let mut new = RolloutAssessment {
        job: cx.job.id.0,
        seen: cx.view.applied().index.0,
        status: deployment.status,
        ..Default::default()
    };
    let judged = watched && !progress.blocked && !was_blocked;
    if let Some((task, reason)) = judged.then(|| failure(cx, deployment, replicas, &progress)).flatten() {
        new.set_status(Status::Failed);
        (new.failed_task, new.reason) = (task.map(|task| task.id.0), reason);
    } else if !cx.min_healthy.is_zero() && !cx.confirmed() {
        return None;
    } else if (watched || cx.advances()) && is_complete(cx, replicas, &progress) {
        new.set_status(Status::Successful);
    } else if cx.advances() && !deployment.promoted && progress.healthy_canaries >= progress.canaries {
        new.set_status(Status::AwaitingPromotion);
    }
    let next = Timestamp::from_millis(deployment.updated_ms).saturating_add(PROGRESS_INTERVAL);
    let news =
        || deployment.progress.as_ref() != Some(&progress) && (cx.desired <= LARGE_JOB || cx.reached(next));
    let changed = new.status != deployment.status || news();
    changed.then_some(RolloutAssessment { progress: Some(progress), ..new })
}

fn progress(cx: &Context<'_>, replicas: &[Replica<'_>], waiting: Option<String>) -> DeploymentProgress {
    let blocked = !cx.unmet.is_empty();
    let mut progress = DeploymentProgress {
        desired: cx.desired,
        canaries: u32::try_from(turns::canaries(cx, replicas)).unwrap_or(u32::MAX),
        waiting: if blocked {
            format!("waiting for {}", abbreviate(&cx.unmet))
        } else {
            waiting.unwrap_or_default()
        },
        blocked,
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
    progress
}

fn is_complete(cx: &Context<'_>, replicas: &[Replica<'_>], progress: &DeploymentProgress) -> bool {
    let lenient = progress.healthy > 0 && cx.update.tolerates(progress.failed, cx.desired);
    let done =
        |r: &Replica<'_>| r.is_updated(cx) && (r.is_healthy(cx) || (lenient && r.failure(cx).is_some()));
    replicas.len() == cx.desired as usize && replicas.iter().all(done)
}

/// Why the deployment has failed, and the task that shows it.
fn failure<'a>(
    cx: &Context<'_>,
    deployment: &Deployment,
    replicas: &[Replica<'a>],
    progress: &DeploymentProgress,
) -> Option<(Option<&'a Task>, String)> {
    if cx.update.on_failure != OnFailure::Continue && !cx.update.tolerates(progress.failed, cx.desired) {
        // A new job may crash until what it needs is up, unless it asks to be watched.
        let patient = deployment.initial && cx.min_healthy.is_zero();
        let first = replicas
            .iter()
            .find_map(|r| if patient { r.overdue(cx).map(Failure::Overdue) } else { r.failure(cx) });
        match first {
            Some(Failure::Crashed(task)) => return Some((Some(task), describe(cx, task, "failed"))),
            Some(Failure::Overdue(task)) => {
                let what = format!("was not healthy within {}", format_duration(cx.update.healthy_deadline));
                return Some((Some(task), describe(cx, task, &what)));
            }
            None => {}
        }
    }
    let progressed = Timestamp::from_millis(deployment.progressed_ms).max(cx.deadlines_from);
    let due = progressed.saturating_add(cx.update.delay + cx.update.progress_deadline);
    let stalled = deployment.status() == Status::Running && progress.healthy <= deployment.peak_healthy;
    if !stalled || is_complete(cx, replicas, progress) || !cx.reached(due) || !cx.confirmed() {
        return None;
    }
    let task =
        replicas.iter().filter(|replica| !replica.is_healthy(cx)).find_map(|replica| replica.candidate(cx));
    let detail = task.map_or_else(|| progress.waiting.clone(), |task| describe(cx, task, "is not healthy"));
    Some((
        task,
        with_detail(format!("no progress for {}", format_duration(cx.update.progress_deadline)), &detail),
    ))
}

fn describe(cx: &Context<'_>, task: &Task, what: &str) -> String {
    let status = &task.status;
    let output = status.health.as_ref().map(|health| health.output.trim()).filter(|text| !text.is_empty());
    let detail = match (&task.explanation, output, status.exit_code) {
        (Some(why), ..) => why.to_string(),
        _ if !status.reason.is_empty() => status.reason.to_string(),
        (_, Some(output), _) => output.to_owned(),
        (.., Some(code)) => format!("exit code {code}"),
        _ if status.state == TaskState::Running => String::new(),
        _ => cx.view.waiting_reason(task).unwrap_or_else(|| format!("it is {}", status.state)),
    };
    let node = cx.view.node_of(task).map(|node| format!(" on {}", node.name)).unwrap_or_default();
    with_detail(format!("task {}{node} {what}", task.id), &detail)
}

fn with_detail(text: String, detail: &str) -> String {
    if detail.is_empty() { text } else { format!("{text}: {detail}") }
}
