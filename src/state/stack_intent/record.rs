//! Records a new intent.

use quorate_model::{Job, JobId, Name};

use super::{IntentState, current_stage, save, set_phase, supersession, writes};
use crate::{
    ErrorKind, Receipt, Rejection, State,
    apply::Transaction,
    caps::Author,
    pb::{IntentAction, IntentPhase, IntentRecord, StackIntent},
};

/// The receipt's version is the ID of the intent.
pub(super) fn apply(tx: &mut Transaction<'_>, record: &IntentRecord) -> Result<Receipt, Rejection> {
    let planned =
        record.intent.as_ref().ok_or_else(|| Rejection::new(ErrorKind::Invalid, "the intent is missing"))?;
    let namespace =
        Name::parse("namespace", &planned.namespace).map_err(|invalid| Rejection::Invalid(invalid.into()))?;
    check_plan(tx.state, &namespace, planned, record.seen)?;
    // The revision keeps an ID from returning after the stack's records have expired.
    let earlier = tx.state.intents_of(&planned.namespace, &planned.stack);
    let id = earlier.map(|intent| intent.id + 1).fold(tx.edit.at.0, u64::max);
    let mut intent = StackIntent {
        id,
        state: IntentState::Running.into(),
        author: tx.edit.by.to_string(),
        confined: tx.edit.author == Author::Confined,
        recorded_revision: tx.edit.at.0,
        created_ms: tx.state.now().as_millis(),
        ..planned.clone()
    };
    let mut steps = intent.steps.clone();
    if record.seen.is_none() {
        // It follows an `up` in the same entry, whose new jobs have only now got their IDs.
        for step in steps.iter_mut().filter(|step| step.job.is_some()) {
            step.job = step
                .name
                .parse()
                .ok()
                .and_then(|name| tx.state.job_named(&namespace, &name))
                .map(|job| job.id.0);
        }
    }
    let first_stage = current_stage(&intent);
    // A refusal of any of these refuses the request, which then has changed nothing.
    writes::as_author(tx, &intent, |tx| {
        for step in
            steps.iter_mut().filter(|step| Some(step.stage) == first_stage && is_immediate(step.action()))
        {
            writes::begin(tx, &intent, step)?;
            set_phase(step, IntentPhase::Begun);
        }
        Ok(())
    })?;
    intent.steps = steps;
    supersession::yield_to_intent(tx, &intent, &record.claimed_jobs);
    save(tx, intent);
    Ok(Receipt::Resource { key: planned.stack.clone(), version: id, unchanged: false })
}

/// The steps were chosen and authorized for the jobs as they were at `seen`.
fn check_plan(
    state: &State,
    namespace: &Name,
    intent: &StackIntent,
    seen: Option<u64>,
) -> Result<(), Rejection> {
    let Some(seen) = seen else { return Ok(()) };
    let is_edited = |job: &Job| job.edited.0 > seen && state.run(job.id).is_none();
    // A job of the plan may have left the stack.
    let planned = intent.steps.iter().filter_map(|step| state.job(JobId(step.job?)));
    if state.stack_jobs(namespace, &intent.stack).chain(planned).any(|job| is_edited(job)) {
        // This rejection is not cached, so the manager can plan again under the same request ID.
        return Err(Rejection::Gone { what: "the stack of revision", id: seen });
    }
    Ok(())
}

/// Whether a step needs no decision of the leader to begin.
fn is_immediate(action: IntentAction) -> bool {
    use IntentAction::{AwaitStart, Pause, Purge, Rerun, Resume, RollBack, Scale, Stop, Unpause};
    matches!(action, Stop | Purge | AwaitStart | Resume | Rerun | Scale | Pause | Unpause | RollBack)
}
