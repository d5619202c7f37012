//! Decides whether a deployment has failed, and why.

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{Task, TaskState, explain::abbreviate, update::OnFailure};
use quorate_state::pb::{Deployment, DeploymentProgress, DeploymentStatus as Status, SlotAction};

use super::{
    Context,
    replica::{Failure, Replica},
};
use crate::successors;

/// Why a deployment has failed.
pub(super) struct Cause<'a> {
    /// The task that shows the failure, if one does.
    pub(super) task: Option<&'a Task>,
    pub(super) reason: String,
}

impl Cause<'_> {
    fn without_task(reason: String) -> Self {
        Self { task: None, reason }
    }
}

/// Why a deployment that is running or awaits promotion has failed. The first rule that applies gives the reason.
pub(super) fn failure<'a>(
    context: &Context<'_>,
    deployment: &Deployment,
    replicas: &[Replica<'a>],
    progress: &DeploymentProgress,
    is_complete: bool,
    is_unprepared: bool,
) -> Option<Cause<'a>> {
    let was_blocked = deployment.progress.as_ref().is_some_and(|recorded| recorded.blocked);
    // The other deadlines start when the deployment has recorded the end of its wait for a dependency.
    if progress.blocked || was_blocked {
        let has_deadline = progress.blocked && was_blocked;
        let deadline = context.deadlines_from.saturating_add(context.update.progress_deadline);
        let is_overdue = has_deadline && context.reached(deadline);
        return is_overdue.then(|| Cause::without_task(no_progress(context, &progress.waiting)));
    }
    if let Some(reason) = fits_no_node(context, replicas, progress) {
        return Some(Cause::without_task(reason));
    }
    // With `onFailure: continue`, only the progress deadline remains.
    let fails_early = context.update.on_failure != OnFailure::Continue;
    if fails_early && let Some(cause) = failed_slot(context, replicas, progress) {
        return Some(cause);
    }
    if fails_early && is_unprepared {
        return Some(Cause::without_task(progress.waiting.clone()));
    }

    // Canaries await promotion without a deadline, and progress that is about to be recorded restarts the deadlines.
    let has_progressed = progress.healthy > deployment.peak_healthy;
    if deployment.status() != Status::Running || has_progressed || is_complete {
        return None;
    }
    if fails_early && waited_too_long_for_room(context, deployment, progress) {
        return Some(Cause::without_task(progress.waiting.clone()));
    }
    stalled(context, deployment, replicas, progress)
}

/// A successor without a node gets as long as a pending task would.
fn waited_too_long_for_room(
    context: &Context<'_>,
    deployment: &Deployment,
    progress: &DeploymentProgress,
) -> bool {
    let wait_is_recorded = deployment.unplaceable_since_ms > 0;
    if !progress.unplaceable || !wait_is_recorded {
        return false;
    }
    let unplaceable_since = Timestamp::from_millis(deployment.unplaceable_since_ms);
    let waiting_since = context.progressed_at(deployment).max(unplaceable_since);
    context.reached(waiting_since.saturating_add(context.update.healthy_deadline))
}

/// The failure of a deployment in which no further replica has become healthy within the progress deadline.
fn stalled<'a>(
    context: &Context<'_>,
    deployment: &Deployment,
    replicas: &[Replica<'a>],
    progress: &DeploymentProgress,
) -> Option<Cause<'a>> {
    let allowed = context.update.delay + context.update.progress_deadline;
    let deadline = context.progressed_at(deployment).saturating_add(allowed);
    if !context.reached(deadline) || !context.confirmed() {
        return None;
    }
    let mut unhealthy = replicas.iter().filter(|replica| !replica.is_healthy(context));
    let task = unhealthy.find_map(|replica| replica.candidate(context));
    let detail = match task {
        Some(task) => describe(context, task, "is not healthy"),
        None => progress.waiting.clone(),
    };
    Some(Cause { task, reason: no_progress(context, &detail) })
}

/// Why no amount of waiting would let an update's tasks run on the cluster's nodes.
fn fits_no_node(
    context: &Context<'_>,
    replicas: &[Replica<'_>],
    progress: &DeploymentProgress,
) -> Option<String> {
    let is_update = !context.is_initial() && context.refresh.is_none();
    let runs_somewhere = progress.updated > 0;
    if !is_update || runs_somewhere {
        return None;
    }
    if context.desired == 0 {
        // The new constraints of a global job exclude every node.
        return (progress.leaving > 0).then(|| no_eligible_node(context));
    }
    let outdated =
        replicas.iter().find(|replica| !replica.is_updated(context) && replica.primary.holds_resources())?;
    // A node that is only full or down is worth waiting for.
    let platforms = context.view.platform_needs(context.spec, true);
    if context.view.nodes().any(|node| successors::could_ever_hold(node, context.spec, &platforms)) {
        return None;
    }
    let trial = outdated.start(SlotAction::Replace, context.job.version);
    let (_, why) =
        successors::unplaceable(context.view, context.tick, context.job.id, &[trial]).pop_first()?;
    Some(format!("version {} fits on no node: {why}", context.job.version))
}

/// The first failed slot, if more have failed than the job tolerates.
fn failed_slot<'a>(
    context: &Context<'_>,
    replicas: &[Replica<'a>],
    progress: &DeploymentProgress,
) -> Option<Cause<'a>> {
    if context.update.tolerates(progress.failed, context.desired) {
        return None;
    }
    let (task, what) = match replicas.iter().find_map(|replica| fatal_failure(context, replica))? {
        Failure::Crashed(task) => (task, "failed".to_owned()),
        Failure::CrashLoop(task) => (task, "keeps failing".to_owned()),
        Failure::Unhealthy(task) => (task, "is unhealthy".to_owned()),
        Failure::Overdue(task) => {
            (task, format!("was not healthy within {}", format_duration(context.update.healthy_deadline)))
        }
    };
    Some(Cause { task: Some(task), reason: describe(context, task, &what) })
}

/// The slot's failure, unless it is a crash that a new job may have.
fn fatal_failure<'a>(context: &Context<'_>, replica: &Replica<'a>) -> Option<Failure<'a>> {
    if !context.tolerates_crashes() {
        return replica.failure(context);
    }
    match replica.crash_loop(context) {
        Some(task) => Some(Failure::CrashLoop(task)),
        None => replica.overdue(context).map(Failure::Overdue),
    }
}

fn no_progress(context: &Context<'_>, detail: &str) -> String {
    with_detail(format!("no progress for {}", format_duration(context.update.progress_deadline)), detail)
}

fn no_eligible_node(context: &Context<'_>) -> String {
    let constraints: Vec<String> =
        context.spec.placement.effective_constraints().map(ToString::to_string).collect();
    format!("no eligible node satisfies {}", abbreviate(&constraints))
}

fn describe(context: &Context<'_>, task: &Task, what: &str) -> String {
    let node = context.view.node_of(task).map(|node| format!(" on {}", node.name)).unwrap_or_default();
    with_detail(format!("task {}{node} {what}", task.id), &symptom(context, task))
}

/// The most specific thing that is known about what is wrong with a task. Empty if it just runs.
fn symptom(context: &Context<'_>, task: &Task) -> String {
    let status = &task.status;
    let check_output =
        status.health.as_ref().map(|health| health.output.trim()).filter(|text| !text.is_empty());
    if let Some(why) = &task.explanation {
        why.to_string()
    } else if !status.reason.is_empty() {
        status.reason.to_string()
    } else if let Some(output) = check_output {
        output.to_owned()
    } else if let Some(code) = status.exit_code {
        format!("exit code {code}")
    } else if status.state == TaskState::Running {
        String::new()
    } else {
        context.view.waiting_reason(task).unwrap_or_else(|| format!("it is {}", status.state))
    }
}

fn with_detail(text: String, detail: &str) -> String {
    if detail.is_empty() { text } else { format!("{text}: {detail}") }
}
