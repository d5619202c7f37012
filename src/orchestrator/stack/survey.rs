//! The input and the result of judging a step.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId, Task};
use quorate_state::{
    State,
    pb::{IntentPhase, IntentStep, IntentUpdate, StackIntent},
    stack_intent::{FailureKind, StackFailure, failure},
};
use quorate_wire::api::StackServiceStatus;

/// How long an agent that is up gets to confirm that it has paused or resumed a container.
pub(super) const CONTROL_PATIENCE: Duration = Duration::from_secs(30);

/// One look at an intent.
pub(super) struct Survey<'a> {
    pub(super) view: &'a State,
    pub(super) intent: &'a StackIntent,
    pub(super) now: Timestamp,
    pub(super) leading_since: Timestamp,
    /// By the revision from which they count. Steps that began together share an entry.
    statuses: BTreeMap<u64, Vec<StackServiceStatus>>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(
        view: &'a State,
        intent: &'a StackIntent,
        now: Timestamp,
        leading_since: Timestamp,
    ) -> Self {
        Self { view, intent, now: now.max(view.now()), leading_since, statuses: BTreeMap::new() }
    }

    pub(super) fn job(&self, step: &IntentStep) -> Option<&'a Job> {
        self.view.job(JobId(step.job?)).map(AsRef::as_ref)
    }

    pub(super) fn tasks(&self, step: &IntentStep) -> impl Iterator<Item = &'a Task> + use<'a> {
        let view = self.view;
        step.job.into_iter().flat_map(move |id| view.tasks_of(JobId(id))).map(AsRef::as_ref)
    }

    /// The stack's services as its status shows them, without what ended before `revision`.
    pub(super) fn statuses(&mut self, revision: u64) -> &[StackServiceStatus] {
        let Ok(namespace) = self.intent.namespace.parse() else { return &[] };
        let derive =
            || crate::conditions::services(self.view, &namespace, &self.intent.stack, revision, self.now);
        self.statuses.entry(revision).or_insert_with(derive)
    }

    /// For how long this leader has known the intent.
    pub(super) fn age(&self) -> Duration {
        self.now.since(Timestamp::from_millis(self.intent.created_ms).max(self.leading_since))
    }

    pub(super) fn node_name(&self, task: &Task) -> &'a str {
        self.view.node_of(task).map_or("", |node| node.name.as_str())
    }
}

/// What a step needs.
pub(super) enum Next {
    /// Time, for this to happen.
    Wait(String),
    Update(Box<IntentUpdate>),
}

impl Next {
    pub(super) fn to(phase: IntentPhase, update: IntentUpdate) -> Self {
        Self::Update(Box::new(IntentUpdate { phase: phase.into(), ..update }))
    }

    pub(super) fn begin(tasks: Vec<u64>) -> Self {
        Self::to(IntentPhase::Begun, IntentUpdate { tasks, ..Default::default() })
    }

    pub(super) fn done() -> Self {
        Self::to(IntentPhase::Done, IntentUpdate::default())
    }

    pub(super) fn fail(failure: StackFailure) -> Self {
        Self::to(IntentPhase::Abandoned, IntentUpdate { failures: vec![failure], ..Default::default() })
    }
}

pub(super) fn has_begun(step: &IntentStep) -> bool {
    step.phase() != IntentPhase::Unspecified
}

/// A task of a step as users name it.
pub(super) fn task_name(step: &IntentStep, task: &Task) -> String {
    let name = format!("{}[{}]", step.name, task.slot);
    if step.containers.len() == 1 { format!("{} in {name}", step.service) } else { name }
}

/// A failure of one task. `what` follows its name.
pub(super) fn task_failure(step: &IntentStep, task: &Task, kind: FailureKind, what: &str) -> StackFailure {
    StackFailure {
        task: task.id.to_string(),
        ..failure(step, kind, &format!("{} {what}", task_name(step, task)))
    }
}
