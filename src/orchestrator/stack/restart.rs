//! Restarts the replicas of a service in place, one at a time. The first failure spares the others.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{HealthState, Task, TaskId, TaskState};
use quorate_state::{
    pb::{IntentPhase, IntentStep, IntentUpdate, RestartBaseline},
    stack_intent::{FailureKind, failure, is_start},
};
use quorate_wire::api::outcome::MAX_FAILURES;

use super::survey::{Next, Survey, has_begun, task_failure, task_name};

/// How long a restarted container is watched before the next one's turn, as a deployment would for its `minHealthy`.
const WATCH: Duration = Duration::from_secs(2);

pub(super) fn next(survey: &Survey<'_>, step: &IntentStep) -> Next {
    if !has_begun(step) {
        return begin(survey, step);
    }
    let Some((first, rest)) = step.tasks.split_first() else { return Next::done() };
    let Some(task) = survey.view.task(TaskId(*first)) else {
        let message = format!("service {} did not restart: task {} has ended", step.service, TaskId(*first));
        return Next::fail(failure(step, FailureKind::Failed, &message));
    };
    match judge(survey, step, task) {
        Progress::Pending => Next::Wait(format!("{} to restart", task_name(step, task))),
        Progress::Record(baseline) => {
            let update =
                IntentUpdate { tasks: step.tasks.clone(), baseline: Some(baseline), ..Default::default() };
            Next::to(IntentPhase::Begun, update)
        }
        Progress::Done => {
            let notes = vec![format!("{} has restarted", task_name(step, task))];
            let phase = if rest.is_empty() { IntentPhase::Done } else { IntentPhase::Begun };
            Next::to(phase, IntentUpdate { tasks: rest.to_vec(), notes, ..Default::default() })
        }
        Progress::Failed(why) => {
            Next::fail(task_failure(step, task, FailureKind::Failed, &format!("did not restart: {why}")))
        }
    }
}

fn begin(survey: &Survey<'_>, step: &IntentStep) -> Next {
    let refill = survey.intent.steps.iter().find(|other| other.job == step.job && is_start(other.action()));
    let is_refilled = |task: &Task| refill.is_some_and(|refill| task.created.0 > refill.begun_revision);
    let placed = survey.tasks(step).filter(|task| task.is_live() && task.node.is_some());
    let mut tasks: Vec<&Task> = placed.filter(|task| !is_refilled(task)).collect();
    let wants_tasks = survey.job(step).is_some_and(|job| survey.view.desired_count(job) > 0);
    if tasks.is_empty() && wants_tasks && refill.is_none() {
        let message = format!("job {} has no container to restart yet", step.name);
        return Next::fail(failure(step, FailureKind::Failed, &message));
    }
    // Replicas that serve go last, so that a failure of the others spares them. Those on nodes that are down can only fail,
    // which says nothing about the others.
    tasks.sort_by_key(|task| (survey.view.is_lost(task), task.status.is_ready()));
    Next::begin(tasks.iter().map(|task| task.id.0).collect())
}

/// How far the restart of one task has come.
enum Progress {
    /// The first baseline requests the restart, and later ones note a new run.
    Record(RestartBaseline),
    Pending,
    /// The containers have stayed up, and are ready if they were before.
    Done,
    Failed(&'static str),
}

/// The containers that a step restarts, taken together.
struct Run {
    restarts: u32,
    is_up: bool,
    is_ready: bool,
}

impl Run {
    fn of(step: &IntentStep, task: &Task) -> Self {
        let status = &task.status;
        if step.containers.is_empty() {
            return Self {
                restarts: status.restarts,
                is_up: status.is_running(),
                is_ready: status.is_ready(),
            };
        }
        let named = || status.containers.iter().filter(|one| step.containers.contains(&one.name));
        Self {
            restarts: named().map(|one| one.restarts).fold(0, u32::saturating_add),
            is_up: !status.unknown && named().all(|one| matches!(one.state.as_str(), "running" | "complete")),
            is_ready: named().all(|one| one.ready || one.state == "complete"),
        }
    }
}

fn judge(survey: &Survey<'_>, step: &IntentStep, task: &Task) -> Progress {
    let run = Run::of(step, task);
    let is_new_run = step.baseline.is_some_and(|before| match () {
        () if before.controlled => !task.is_control_pending(),
        // A container that had not started yet just starts.
        () => run.restarts > before.restarts || !before.started,
    });
    if is_new_run && task.status.state == TaskState::Complete {
        return Progress::Done;
    }
    if !task.is_live() {
        return Progress::Failed("it has ended");
    }
    // Also before the request: a node that returns would restart the container at a time that nobody expects.
    if survey.view.is_lost(task) {
        return Progress::Failed("its node is down");
    }
    let Some(before) = step.baseline else { return request(survey, step, task, &run) };
    if run.restarts.saturating_sub(before.restarts) > MAX_FAILURES {
        return Progress::Failed("it keeps exiting");
    }
    if !is_new_run || !run.is_up {
        return Progress::Pending;
    }
    if before.up_ms == 0 || before.up_restarts != run.restarts {
        return Progress::Record(RestartBaseline {
            up_ms: survey.now.as_millis(),
            up_restarts: run.restarts,
            ..before
        });
    }
    if before.ready && !run.is_ready {
        let is_unhealthy =
            task.status.health.as_ref().is_some_and(|health| health.state == HealthState::Unhealthy);
        return if is_unhealthy { Progress::Failed("it is unhealthy") } else { Progress::Pending };
    }
    let observed_since = Timestamp::from_millis(before.up_ms).max(survey.leading_since);
    if survey.now.since(observed_since) >= WATCH { Progress::Done } else { Progress::Pending }
}

fn request(survey: &Survey<'_>, step: &IntentStep, task: &Task, run: &Run) -> Progress {
    Progress::Record(RestartBaseline {
        restarts: run.restarts,
        started: task.status.state >= TaskState::Running,
        ready: run.is_ready,
        controlled: !step.containers.is_empty() || survey.intent.grace_ms.is_some(),
        ..Default::default()
    })
}
