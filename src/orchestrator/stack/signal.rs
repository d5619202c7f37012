//! The steps that deliver a signal. The leader sends it, and the state records which tasks remain.

use quorate_model::{Task, TaskId};
use quorate_state::{
    Command, State,
    pb::{IntentAction, IntentPhase, IntentStep, IntentUpdate, StackIntent},
    stack_intent::FailureKind,
};

use super::{
    open_steps, progress,
    survey::{Next, Survey, has_begun, task_failure},
};

/// The most tasks of a step that are signalled at once. An agent serves 64 relays.
const MAX_BATCH: usize = 16;

/// The next tasks of one step that are to be signalled.
pub struct Delivery<'a> {
    /// Its intent, which has the signal.
    pub intent: &'a StackIntent,
    /// The step, which has the containers.
    pub step: &'a IntentStep,
    /// The tasks.
    pub tasks: Vec<&'a Task>,
    index: u32,
}

/// What came of signalling one task.
pub enum SignalOutcome {
    /// The signal was sent, or there is no running container to send it to.
    Settled,
    /// The agent was not reached, and is asked again until its node is down.
    Unreached,
    /// The agent refused, for this reason.
    Failed(String),
}

/// The signals that are due.
#[must_use]
pub fn deliveries(view: &State) -> Vec<Delivery<'_>> {
    let mut due = Vec::new();
    for intent in view.running_intents() {
        for (index, step) in open_steps(intent).filter(|(_, step)| step.action() == IntentAction::Signal) {
            let tasks: Vec<&Task> =
                remaining(view, step).filter(|task| !view.is_lost(task)).take(MAX_BATCH).collect();
            if !tasks.is_empty() {
                due.push(Delivery { intent, step, tasks, index });
            }
        }
    }
    due
}

impl Delivery<'_> {
    /// The command that records the outcome for each of the tasks. `None` if none was reached.
    #[must_use]
    pub fn conclude(&self, outcomes: &[SignalOutcome]) -> Option<Command> {
        let mut update = IntentUpdate {
            step: self.index,
            sequence: self.step.sequence,
            phase: IntentPhase::Begun.into(),
            tasks: self.step.tasks.clone(),
            ..Default::default()
        };
        for (task, outcome) in self.tasks.iter().zip(outcomes) {
            match outcome {
                SignalOutcome::Unreached => continue,
                SignalOutcome::Settled => {}
                SignalOutcome::Failed(why) => {
                    update.failures.push(task_failure(
                        self.step,
                        task,
                        FailureKind::Failed,
                        &format!("was not signalled: {why}"),
                    ));
                }
            }
            update.tasks.retain(|id| *id != task.id.0);
        }
        (update.tasks != self.step.tasks).then(|| progress(self.intent, vec![update]))
    }
}

fn remaining<'a>(view: &'a State, step: &'a IntentStep) -> impl Iterator<Item = &'a Task> {
    step.tasks
        .iter()
        .filter_map(|id| view.task(TaskId(*id)))
        .map(|task| &**task)
        .filter(|task| task.holds_resources())
}

pub(super) fn next(survey: &Survey<'_>, step: &IntentStep) -> Next {
    if !has_begun(step) {
        return Next::begin(survey.tasks(step).filter(|task| task.is_up()).map(|task| task.id.0).collect());
    }
    if remaining(survey.view, step).any(|task| !survey.view.is_lost(task)) {
        return Next::Wait(format!("{} to be signalled", step.service));
    }
    let failures = remaining(survey.view, step).take(MAX_BATCH).map(|task| {
        task_failure(
            step,
            task,
            FailureKind::NodeDown,
            &format!("was not signalled: node {} is down", survey.node_name(task)),
        )
    });
    Next::to(IntentPhase::Done, IntentUpdate { failures: failures.collect(), ..Default::default() })
}
