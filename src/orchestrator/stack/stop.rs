//! Judges the steps that stop, pause, unpause or purge. A node that is down is reported, and holds up nothing.

use quorate_model::{JobStatus, NodeId, NodeStatus, Task, control::Suspension};
use quorate_state::{
    pb::{IntentAction, IntentPhase, IntentStep, IntentUpdate},
    stack_intent::{FailureKind, MAX_MESSAGES},
};

use super::survey::{CONTROL_PATIENCE, Next, Survey, has_begun, task_failure};

pub(super) fn next(survey: &Survey<'_>, step: &IntentStep) -> Next {
    if !has_begun(step) {
        return Next::begin(Vec::new());
    }
    let verb = match step.action() {
        IntentAction::Pause => "pause",
        IntentAction::Unpause => "resume",
        _ => "stop",
    };
    let stops_job = step.action() == IntentAction::Stop && step.containers.is_empty();
    // A later `up` can go on beside an earlier one that renews volumes.
    if stops_job && survey.job(step).is_some_and(|job| job.status == JobStatus::Active) {
        return Next::done();
    }
    let mut failures = Vec::new();
    for task in survey.tasks(step).filter(|task| !task.status.state.is_terminal()) {
        let is_outstanding = stops_job || task.is_control_pending();
        if is_outstanding && !survey.view.is_lost(task) {
            // A stop is bounded by its grace period.
            if step.action() == IntentAction::Stop || survey.age() < CONTROL_PATIENCE {
                return Next::Wait(format!("{} to {verb}", step.service));
            }
            let what =
                format!("has not {verb}d, and its node keeps trying: see quorate task inspect {}", task.id);
            failures.push(task_failure(step, task, FailureKind::Failed, &what));
        } else if is_outstanding {
            let what = format!("{verb}s when node {} returns", survey.node_name(task));
            failures.push(task_failure(step, task, FailureKind::NodeDown, &what));
        } else if step.action() == IntentAction::Pause && has_escaped_pause(survey, step, task) {
            failures.push(task_failure(
                step,
                task,
                FailureKind::Failed,
                "is not paused: repeat the request once it runs",
            ));
        }
    }
    failures.truncate(MAX_MESSAGES);
    Next::to(IntentPhase::Done, IntentUpdate { failures, ..Default::default() })
}

/// Whether a task runs or is about to, although it should be frozen.
fn has_escaped_pause(survey: &Survey<'_>, step: &IntentStep, task: &Task) -> bool {
    let is_unfrozen = |container: &String| task.status.suspension_of(container) == Suspension::Unspecified;
    let runs = if step.containers.is_empty() {
        !task.status.is_suspended()
    } else {
        step.containers.iter().any(is_unfrozen)
    };
    runs && task.is_live() && task.node.is_some() && !survey.view.is_lost(task)
}

pub(super) fn next_of_purge(survey: &Survey<'_>, step: &IntentStep) -> Next {
    if !has_begun(step) {
        return Next::begin(Vec::new());
    }
    if survey.job(step).is_some() {
        return Next::Wait(format!("{} to be removed", step.service));
    }
    // A purge does not wait for a node that is down.
    let nodes = step.nodes.iter().filter_map(|id| survey.view.node(NodeId(*id)));
    let down = nodes.filter(|node| node.status == NodeStatus::Down).take(MAX_MESSAGES);
    let warnings = down.map(|node| {
        format!("node {} is down, and stops service {} when it returns", node.name, step.service)
    });
    Next::to(IntentPhase::Done, IntentUpdate { warnings: warnings.collect(), ..Default::default() })
}
