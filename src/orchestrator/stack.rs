//! Operations on stacks: [`plan`] turns a request into the steps of an intent, and [`reconcile`] advances them.
//!
//! It is not among the [reconcilers of jobs](crate::registry), which a dry run repeats and which visit only changed jobs.
//! The leader runs it after each change, and every [`POLL`] while it [`has_work`].

mod deletion;
mod planning;
mod restart;
mod rollback;
mod selection;
mod signal;
mod start;
mod stop;
mod succession;
mod survey;

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_state::{
    Command, State,
    pb::{
        IntentAction, IntentProgress, IntentStep, IntentUpdate, StackIntent, Succession,
        intent_operation::Action,
    },
    stack_intent::{MAX_MESSAGES, current_stage, has_ended},
};

pub(crate) use self::selection::service_name;
use self::survey::{Next, Survey};
pub use self::{
    deletion::is_settling,
    planning::{Deletions, FollowUp, Request, Verb, plan, plan_follow_up},
    selection::{Refusal, without_guests},
    signal::{Delivery, SignalOutcome, deliveries},
    start::{needs_refill, needs_rerun, version_before_update},
};

/// How often a running intent needs a pass although nothing has changed.
pub const POLL: Duration = Duration::from_millis(250);

/// Whether an intent is running, or a job has yet to give way to another.
#[must_use]
pub fn has_work(view: &State) -> bool {
    view.running_intents().next().is_some() || view.count::<Succession>() > 0
}

/// The commands that advance the running intents and the successions. `leading_since` is when this leader began: agents may
/// have been unable to report before.
#[must_use]
pub fn reconcile(view: &State, now: Timestamp, leading_since: Timestamp) -> Vec<Command> {
    let advance = |intent| {
        let mut survey = Survey::new(view, intent, now, leading_since);
        let updates = open_steps(intent).filter_map(|(index, step)| match next(&mut survey, step) {
            Next::Update(update) => Some(IntentUpdate { step: index, sequence: step.sequence, ..*update }),
            Next::Wait(_) => None,
        });
        let updates: Vec<IntentUpdate> = updates.collect();
        (!updates.is_empty()).then(|| progress(intent, updates))
    };
    view.running_intents().filter_map(advance).chain(succession::reconcile(view, now)).collect()
}

/// What an intent waits for, such as `web to stop`.
#[must_use]
pub fn waiting_for(view: &State, intent: &StackIntent, now: Timestamp) -> Vec<String> {
    let mut survey = Survey::new(view, intent, now, Timestamp::EPOCH);
    let waits = open_steps(intent).filter_map(|(_, step)| match next(&mut survey, step) {
        Next::Wait(what) => Some(what),
        Next::Update(_) => None,
    });
    waits.take(MAX_MESSAGES).collect()
}

/// The unfinished steps of the current stage, with their indexes.
fn open_steps(intent: &StackIntent) -> impl Iterator<Item = (u32, &IntentStep)> {
    let stage = current_stage(intent);
    (0..).zip(&intent.steps).filter(move |(_, step)| Some(step.stage) == stage && !has_ended(step))
}

fn progress(intent: &StackIntent, updates: Vec<IntentUpdate>) -> Command {
    let namespace = intent.namespace.clone();
    Action::Progress(IntentProgress { namespace, stack: intent.stack.clone(), id: intent.id, updates }).into()
}

fn next(survey: &mut Survey<'_>, step: &IntentStep) -> Next {
    use IntentAction as Action;
    match step.action() {
        Action::Stop | Action::Pause | Action::Unpause => stop::next(survey, step),
        Action::Purge => stop::next_of_purge(survey, step),
        Action::AwaitStart
        | Action::Resume
        | Action::Rerun
        | Action::Refill
        | Action::RetryDeployment
        | Action::Scale => start::next(survey, step),
        Action::Restart => restart::next(survey, step),
        Action::RollBack => rollback::next(survey, step),
        Action::Signal => signal::next(survey, step),
        Action::DeleteSecret | Action::DeleteConfig | Action::DeleteNetwork | Action::DeleteVolume => {
            deletion::next(survey, step)
        }
        Action::Unspecified => Next::done(),
    }
}
