//! Operations on stacks, stored as intents.
//!
//! An intent lists every step that its author was allowed to take. The leader only decides when a step begins and when it
//! has ended. The write of a step happens here, in the entry that marks it as begun, so it is made exactly once, and never
//! after the step was superseded.

mod progress;
mod record;
mod supersession;
mod writes;

use quorate_model::task::cut;
pub use quorate_proto::api::{
    StackFailure, StackFailureKind as FailureKind, StackOperationKind as IntentKind,
    StackOperationState as IntentState,
};

pub use self::supersession::is_cancellable;
pub(crate) use self::supersession::yield_to_edit;
pub use self::writes::{control_of, controls_containers, is_deletion, is_start, needs_stop};
use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{IntentOperation, IntentPhase, IntentStep, StackIntent, intent_operation::Action},
    resource::Kind,
};

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] = &[Kind::of::<StackIntent>()];

/// The most notes, warnings and failures of an intent, each.
pub const MAX_MESSAGES: usize = 100;
const MAX_MESSAGE_BYTES: usize = 1024;
/// How many ended intents are kept for a stack, for a namespace and in all.
const MAX_ENDED: [usize; 3] = [32, 256, 1024];

// Keys start with one of these, so that finding the running intents costs nothing for the others.
const RUNNING: &str = "running/";
const ENDED: &str = "ended/";

impl Resource for StackIntent {
    const KIND: u32 = 125;

    fn key(&self) -> String {
        let table = if self.state() == IntentState::Running { RUNNING } else { ENDED };
        key(table, &self.namespace, &self.stack, self.id)
    }
}

fn key(table: &str, namespace: &str, stack: &str, id: u64) -> String {
    format!("{table}{namespace}/{stack}/{id:020}")
}

impl State {
    /// The intents that have not ended.
    pub fn running_intents(&self) -> impl Iterator<Item = &StackIntent> {
        self.list(RUNNING)
    }

    /// Those of one stack, oldest first.
    pub fn running_intents_of<'a>(
        &'a self,
        namespace: &str,
        stack: &str,
    ) -> impl Iterator<Item = &'a StackIntent> + use<'a> {
        self.list(&format!("{RUNNING}{namespace}/{stack}/"))
    }

    /// All retained intents of a stack: the ended ones, then the running ones.
    pub fn intents_of<'a>(
        &'a self,
        namespace: &str,
        stack: &str,
    ) -> impl Iterator<Item = &'a StackIntent> + use<'a> {
        self.list(&format!("{ENDED}{namespace}/{stack}/")).chain(self.running_intents_of(namespace, stack))
    }

    /// For a new epoch: the lost end of the old one may have called them off, and they could delete live data.
    pub(crate) fn forget_running_intents(&mut self) {
        for key in self.running_intents().map(StackIntent::key).collect::<Vec<_>>() {
            self.delete_unwatched::<StackIntent>(&key);
        }
    }

    /// An intent by its ID.
    #[must_use]
    pub fn intent(&self, namespace: &str, stack: &str, id: u64) -> Option<&StackIntent> {
        [RUNNING, ENDED].into_iter().find_map(|table| self.get(&key(table, namespace, stack, id)))
    }
}

/// Whether a step is done or abandoned.
#[must_use]
pub fn has_ended(step: &IntentStep) -> bool {
    step.phase() > IntentPhase::Begun
}

/// The stage whose steps may be worked on. `None` if all steps have ended.
#[must_use]
pub fn current_stage(intent: &StackIntent) -> Option<u32> {
    intent.steps.iter().filter(|step| !has_ended(step)).map(|step| step.stage).min()
}

/// A failure of a step.
#[must_use]
pub fn failure(step: &IntentStep, kind: FailureKind, message: &str) -> StackFailure {
    let message = cut(message, MAX_MESSAGE_BYTES).to_owned();
    StackFailure { kind: kind.into(), service: step.service.clone(), task: String::new(), message }
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        IntentOperation { action: Some(action) }.into()
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &IntentOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Record(record)) => record::apply(tx, record),
        Some(Action::Progress(progress)) => progress::apply(tx, progress),
        None => Err(Rejection::new(ErrorKind::Invalid, "the operation has no action")),
    }
}

/// One line for log listings.
pub(crate) fn summary(operation: &IntentOperation) -> String {
    match &operation.action {
        Some(Action::Record(record)) => {
            let describe =
                |one: &StackIntent| format!("{} stack {}/{}", verb(one.kind()), one.namespace, one.stack);
            record.intent.as_ref().map(describe).unwrap_or_default()
        }
        Some(Action::Progress(one)) => {
            format!("advance operation {} of stack {}/{}", one.id, one.namespace, one.stack)
        }
        None => String::new(),
    }
}

fn verb(kind: IntentKind) -> String {
    kind.as_str_name().trim_start_matches("STACK_OPERATION_KIND_").to_lowercase()
}

fn set_phase(step: &mut IntentStep, phase: IntentPhase) {
    step.set_phase(phase);
    step.sequence = step.sequence.wrapping_add(1);
    if has_ended(step) {
        step.tasks.clear();
        step.nodes.clear();
    }
}

/// Stores a running intent, and ends it if no step is left.
fn save(tx: &mut Transaction<'_>, mut intent: StackIntent) {
    intent.notes.truncate(MAX_MESSAGES);
    intent.warnings.truncate(MAX_MESSAGES);
    intent.failures.truncate(MAX_MESSAGES);
    if current_stage(&intent).is_some() {
        return tx.put(intent);
    }
    tx.delete::<StackIntent>(&intent.key());
    let is_superseded = intent.failures.iter().any(|failure| failure.kind() == FailureKind::Superseded);
    intent.set_state(match () {
        () if is_superseded => IntentState::Superseded,
        () if intent.failures.is_empty() => IntentState::Succeeded,
        () => IntentState::Failed,
    });
    intent.ended_ms = tx.state.now().as_millis();
    make_room(tx, &intent);
    tx.put(intent);
}

/// Deletes the intent that ended first, wherever a limit is reached. The narrowest scope goes first, so that a busy stack
/// displaces only its own records.
fn make_room(tx: &mut Transaction<'_>, StackIntent { namespace, stack, .. }: &StackIntent) {
    let scopes = [format!("{ENDED}{namespace}/{stack}/"), format!("{ENDED}{namespace}/"), ENDED.to_owned()];
    for (prefix, limit) in scopes.iter().zip(MAX_ENDED) {
        let ended = || tx.state.scan(StackIntent::KIND, prefix, None);
        if ended().count() >= limit
            && let Some(oldest) = ended().min_by_key(|stored| stored.changed).map(|stored| stored.key())
        {
            tx.delete::<StackIntent>(&oldest);
        }
    }
}
