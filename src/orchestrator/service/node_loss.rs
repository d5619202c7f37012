//! What becomes of a slot whose node is down.
//!
//! A node that is down may only be cut off, with its tasks still serving. So a lost task stays wanted until its replacement is
//! ready, and takes its slot back if its node returns before that (ADR 0033).

use quorate_model::Task;
use quorate_state::{
    fencing,
    pb::{SlotAction, SlotChange},
};

use super::{
    Context,
    replica::{Replica, change},
    shutdown,
};
use crate::slot::{abandon_at, is_draining};

/// The change that replaces a lost primary task, if it is time for that.
pub(super) fn replace(context: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    let task = replica.primary;
    let due = abandon_at(context.view, context.spec, task)?;
    if !context.reached(due) {
        return None;
    }
    let start = |action| replica.start_without_blame(context, action);
    // Draining a down node is the operator's order to stop waiting for it.
    if replica.draining {
        return Some(start(SlotAction::Refill));
    }
    // It may outlast its lease, and a replacement could only wait for its data. A promotion stops it.
    if fencing::successors(context.view, task).is_some() {
        return None;
    }
    // No replacement of a single instance may start before this time anyway, and by then the agent has stopped the task.
    if let Some(fenced_at) = context.tick.fenced_at(context.view, task) {
        return context.reached(fenced_at).then(|| start(SlotAction::Refill));
    }
    // A replacement could only wait for the same node.
    if context.view.is_bound_to_node(task) {
        return None;
    }
    if awaits_return(context, replica) {
        let needs_stand_in = replica.surge.is_none();
        return needs_stand_in.then(|| start(SlotAction::Surge));
    }
    if shutdown::awaits_copy(context, replica) {
        return None;
    }
    Some(start(action(replica)))
}

/// The action that gives the slot of a lost task a new primary task.
pub(super) fn action(replica: &Replica<'_>) -> SlotAction {
    // A slot keeps one displaced task, and an earlier one is a better bet than a replacement that never became ready.
    let is_worth_keeping = replica.displaced.is_none() || replica.primary.status.is_ready();
    if is_worth_keeping { SlotAction::Displace } else { SlotAction::Refill }
}

/// Whether a lost primary task is kept even after its replacement is ready, with a surge task standing in for it.
pub(super) fn awaits_return(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    let is_wanted = !replica.draining && context.is_current(replica.primary) && context.deployment.is_none();
    context.spec.keeps_returning_task() && is_wanted && replica.is_lost(context)
}

/// Decides between a displaced task and its replacement, once that is possible.
pub(super) fn conclude(context: &Context<'_>, replica: &Replica<'_>, displaced: &Task) -> Option<SlotChange> {
    let replacement = replica.primary;
    let release = change(SlotAction::Release, displaced);
    if context.is_ready(replacement) {
        // A task that had not started is not worth the wait for a confirmation.
        let may_release = !displaced.is_up() || context.confirmed();
        return may_release.then_some(release);
    }
    if context.view.is_lost(displaced) {
        return is_draining(context.view, displaced).then_some(release);
    }
    // Its node has returned before the replacement is ready.
    let replacement_is_ahead = context.is_running(replacement) && !context.is_running(displaced);
    Some(if replacement_is_ahead { release } else { change(SlotAction::Adopt, displaced) })
}
