//! Decides whether a deployment has failed, and why.

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{Task, TaskState, explain::abbreviate, update::OnFailure};
use quorate_state::pb::{Deployment, DeploymentProgress, DeploymentStatus as Status, SlotAction};

use super::{
    Context,
    replica::{Failure, Replica},
};
use crate::successors;

/// The task that shows a failure, if one does, and the reason.
type Verdict<'a> = (Option<&'a Task>, String);

/// Why a deployment that is running or awaits promotion has failed.
pub(super) fn failure<'a>(
    cx: &Context<'_>,
    deployment: &Deployment,
    replicas: &[Replica<'a>],
    progress: &DeploymentProgress,
    is_complete: bool,
) -> Option<Verdict<'a>> {
    let was_blocked = deployment.progress.as_ref().is_some_and(|old| old.blocked);
    if progress.blocked || was_blocked {
        // The other deadlines start when the deployment has recorded the end of the wait.
        let has_deadline = progress.blocked && was_blocked && cx.view.has_safeguards();
        let due = cx.deadlines_from.saturating_add(cx.update.progress_deadline);
        return (has_deadline && cx.reached(due)).then(|| (None, no_progress(cx, &progress.waiting)));
    }
    if let Some(reason) = fits_no_node(cx, replicas, progress) {
        return Some((None, reason));
    }
    let fails_early = cx.update.on_failure != OnFailure::Continue;
    if fails_early && let Some(verdict) = failed_slot(cx, replicas, progress) {
        return Some(verdict);
    }
    if deployment.status() != Status::Running || progress.healthy > deployment.peak_healthy || is_complete {
        return None;
    }
    let progressed = Timestamp::from_millis(deployment.progressed_ms).max(cx.deadlines_from);
    // A successor without a node gets as long as a pending task would.
    if fails_early && progress.unplaceable && deployment.unplaceable_since_ms > 0 {
        let since = progressed.max(Timestamp::from_millis(deployment.unplaceable_since_ms));
        if cx.reached(since.saturating_add(cx.update.healthy_deadline)) {
            return Some((None, progress.waiting.clone()));
        }
    }
    let due = progressed.saturating_add(cx.update.delay + cx.update.progress_deadline);
    if !cx.reached(due) || !cx.confirmed() {
        return None;
    }
    let task =
        replicas.iter().filter(|replica| !replica.is_healthy(cx)).find_map(|replica| replica.candidate(cx));
    let detail = task.map_or_else(|| progress.waiting.clone(), |task| describe(cx, task, "is not healthy"));
    Some((task, no_progress(cx, &detail)))
}

fn no_progress(cx: &Context<'_>, detail: &str) -> String {
    with_detail(format!("no progress for {}", format_duration(cx.update.progress_deadline)), detail)
}

/// Why no amount of waiting would let an update's tasks run on the cluster's nodes.
fn fits_no_node(cx: &Context<'_>, replicas: &[Replica<'_>], progress: &DeploymentProgress) -> Option<String> {
    if cx.is_initial() || cx.refresh.is_some() || progress.updated > 0 {
        return None;
    }
    let constraints: Vec<String> =
        cx.spec.placement.effective_constraints().map(ToString::to_string).collect();
    let no_eligible_node = || format!("no eligible node satisfies {}", abbreviate(&constraints));
    if cx.desired == 0 {
        return (progress.leaving > 0).then(no_eligible_node);
    }
    let first =
        replicas.iter().find(|replica| !replica.is_updated(cx) && replica.primary.holds_resources())?;
    if cx.view.nodes().any(|node| successors::could_ever_hold(node, cx.spec)) {
        return None;
    }
    let trial = first.start(SlotAction::Replace, cx.job.version);
    let (_, why) = successors::unplaceable(cx.view, cx.tick, cx.job.id, &[trial]).pop_first()?;
    Some(format!("version {} fits on no node: {why}", cx.job.version))
}

/// The first failed slot, if more have failed than the job tolerates.
fn failed_slot<'a>(
    cx: &Context<'_>,
    replicas: &[Replica<'a>],
    progress: &DeploymentProgress,
) -> Option<Verdict<'a>> {
    if cx.update.tolerates(progress.failed, cx.desired) {
        return None;
    }
    let first = replicas.iter().find_map(|replica| {
        if cx.tolerates_crashes() {
            replica
                .crash_loop(cx)
                .map(Failure::CrashLoop)
                .or_else(|| replica.overdue(cx).map(Failure::Overdue))
        } else {
            replica.failure(cx)
        }
    })?;
    let (task, what) = match first {
        Failure::Crashed(task) => (task, "failed".to_owned()),
        Failure::CrashLoop(task) => (task, "keeps failing".to_owned()),
        Failure::Overdue(task) => {
            (task, format!("was not healthy within {}", format_duration(cx.update.healthy_deadline)))
        }
    };
    Some((Some(task), describe(cx, task, &what)))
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
