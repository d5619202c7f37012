//! Advances the steps of an intent as the leader has decided.

use super::{FailureKind, IntentKind, failure, has_ended, is_deletion, save, set_phase, writes};
use crate::{
    ErrorKind, Receipt, Rejection,
    apply::Transaction,
    pb::{IntentAction, IntentPhase, IntentProgress, IntentStep, IntentUpdate, StackIntent},
};

pub(super) fn apply(tx: &mut Transaction<'_>, progress: &IntentProgress) -> Result<Receipt, Rejection> {
    let stale = || Rejection::new(ErrorKind::Conflict, "the operation changed after this was planned");
    let mut intent =
        tx.state.intent(&progress.namespace, &progress.stack, progress.id).ok_or_else(stale)?.clone();
    let mut has_changed = false;
    for update in &progress.updates {
        let index = update.step as usize;
        // The fence: the step may have been superseded, or advanced by an earlier plan, while this was in flight.
        let is_as_planned = |step: &&IntentStep| step.sequence == update.sequence && !has_ended(step);
        let Some(mut step) = intent.steps.get(index).filter(is_as_planned).cloned() else { continue };
        let phase = advance(tx, &mut intent, &mut step, update);
        set_phase(&mut step, phase);
        intent.steps[index] = step;
        if phase == IntentPhase::Abandoned && halts_on_failure(intent.kind()) {
            skip_after(&mut intent, index);
        }
        has_changed = true;
    }
    if !has_changed {
        return Err(stale());
    }
    save(tx, intent);
    Ok(Receipt::Done)
}

/// Makes the write that the update calls for, and returns the step's new phase.
fn advance(
    tx: &mut Transaction<'_>,
    intent: &mut StackIntent,
    step: &mut IntentStep,
    update: &IntentUpdate,
) -> IntentPhase {
    intent.notes.extend_from_slice(&update.notes);
    intent.warnings.extend_from_slice(&update.warnings);
    intent.failures.extend_from_slice(&update.failures);
    if update.phase() != IntentPhase::Begun {
        return update.phase().max(step.phase());
    }
    let is_next_restart = step.baseline.is_none() && update.baseline.is_some();
    step.tasks.clone_from(&update.tasks);
    step.baseline = update.baseline;
    let written = writes::as_author(tx, intent, |tx| match step.phase() {
        IntentPhase::Unspecified => writes::begin(tx, intent, step),
        _ if is_next_restart => writes::restart_first_task(tx, intent, step),
        _ => writes::control(tx, intent, step),
    });
    let Err(rejection) = written else { return IntentPhase::Begun };
    let is_in_use = matches!(rejection, Rejection::Operation { kind: ErrorKind::InUse, .. });
    let may_stay = is_in_use && is_deletion(step.action()) && step.action() != IntentAction::DeleteVolume;
    if !may_stay {
        intent.failures.push(failure(step, FailureKind::Refused, &rejection.to_string()));
    } else if intent.kind() != IntentKind::Up {
        // Pruning expects to find objects in use.
        intent.warnings.push(rejection.to_string());
    }
    IntentPhase::Abandoned
}

/// A failed restart spares the services that depend on it. `rm` keeps the jobs if a volume stays, because without them a
/// repeated request would not find the volume.
fn halts_on_failure(kind: IntentKind) -> bool {
    matches!(kind, IntentKind::Restart | IntentKind::Remove)
}

fn skip_after(intent: &mut StackIntent, failed: usize) {
    let stage = intent.steps[failed].stage;
    for step in intent.steps.iter_mut().filter(|step| step.stage > stage) {
        set_phase(step, IntentPhase::Abandoned);
    }
}
