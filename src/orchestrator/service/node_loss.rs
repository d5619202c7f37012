//! What becomes of a slot whose node is down.
//!
//! A node that is down may only be cut off, with its tasks still serving. So a lost task stays wanted until its replacement is
//! ready, and takes its slot back if its node returns before that.

use quorate_model::Task;
use quorate_state::pb::{SlotAction, SlotChange};

use super::{
    Context,
    replica::{Replica, change},
};
use crate::slot::abandon_at;

/// The change that replaces a lost primary task, if it is time for that.
pub(super) fn replace(cx: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    let task = replica.primary;
    let start = |action| SlotChange { attempt: task.attempt, ..replica.start(action, cx.same_version(task)) };
    if !cx.reached(abandon_at(cx.view, cx.spec, task)?) {
        return None;
    }
    // Draining a down node is the operator's order to stop waiting for it.
    if replica.draining {
        return Some(start(SlotAction::Refill));
    }
    // No replacement may start before this time anyway, and by then the agent has stopped the task.
    if let Some(fenced_at) = cx.tick.fenced_at(cx.view, task) {
        return cx.reached(fenced_at).then(|| start(SlotAction::Refill));
    }
    if cx.view.is_bound_to_node(task) {
        return None;
    }
    if awaits_return(cx, replica) {
        return replica.surge.is_none().then(|| start(SlotAction::Surge));
    }
    Some(start(action(cx, replica)))
}

/// The action that gives the slot of a lost task a new primary task.
pub(super) fn action(cx: &Context<'_>, replica: &Replica<'_>) -> SlotAction {
    // A slot keeps one displaced task, and an earlier one is a better bet than a replacement that never became ready.
    let is_worth_keeping = replica.displaced.is_none() || replica.primary.status.is_ready();
    if cx.view.has_safeguards() && is_worth_keeping { SlotAction::Displace } else { SlotAction::Refill }
}

/// Whether a lost primary task is kept even after its replacement is ready, with a surge task standing in for it.
pub(super) fn awaits_return(cx: &Context<'_>, replica: &Replica<'_>) -> bool {
    let is_wanted = !replica.draining && cx.is_current(replica.primary) && cx.deployment.is_none();
    cx.spec.keeps_returning_task() && is_wanted && replica.is_lost(cx)
}

/// Decides between a displaced task and its replacement, once that is possible.
pub(super) fn conclude(cx: &Context<'_>, replica: &Replica<'_>, displaced: &Task) -> Option<SlotChange> {
    let replacement = replica.primary;
    let release = change(SlotAction::Release, displaced);
    if cx.is_ready(replacement) {
        // A task that had not started is not worth the wait for a confirmation.
        return (!displaced.is_up() || cx.confirmed()).then_some(release);
    }
    if cx.view.is_lost(displaced) {
        let is_drained = cx.view.node_of(displaced).is_some_and(|node| node.drain.is_some());
        return is_drained.then_some(release);
    }
    let replacement_is_ahead =
        cx.view.is_available(replacement, false) && !cx.view.is_available(displaced, false);
    Some(if replacement_is_ahead { release } else { change(SlotAction::Adopt, displaced) })
}
