//! The changes that need no turn: replacing ended and lost tasks, and concluding what a surge task began.

use quorate_model::Task;
use quorate_state::{
    Replacement,
    pb::{DeploymentStatus, SlotAction, SlotChange},
};

use super::{
    Context, node_loss,
    replica::{Replica, change},
    runtime_loss,
    surge::{self, Verdict},
};
use crate::slot::is_evicted;

/// The change that the slot needs now, whatever the other slots do. The first rule that applies decides.
pub(super) fn repair(context: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    if let Some(displaced) = replica.displaced
        && let Some(change) = node_loss::conclude(context, replica, displaced)
    {
        return Some(change);
    }
    // A new job starts nothing before its dependencies are met, but keeps what may be serving.
    if context.is_initial() && context.awaits_dependency() {
        let is_starting =
            replica.is_idle(context) && replica.primary.is_live() && replica.displaced.is_none();
        return is_starting.then(|| change(SlotAction::Close, replica.primary));
    }
    if updates_out_of_turn(context, replica) {
        return Some(update_idle_slot(context, replica));
    }
    repair_surge(context, replica).or_else(|| repair_primary(context, replica))
}

/// Ends the crash streak of a primary task that has been ready for long enough.
pub(super) fn confirm_stable(context: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    let task = replica.primary;
    let streak = task.tracking.crash_streak()?;
    let is_stable = context.is_ready_for(task, streak.stable_after()) && context.confirmed();
    is_stable.then(|| change(SlotAction::ConfirmStable, task))
}

/// Whether an idle slot is updated at once. In a first deployment or a rollback, its own version is no better than the new one.
fn updates_out_of_turn(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    let is_urgent =
        (context.is_initial() || context.is_rollback()) && !context.has_status(DeploymentStatus::Paused);
    is_urgent && replica.is_idle(context) && !context.is_current(replica.primary)
}

fn update_idle_slot(context: &Context<'_>, replica: &Replica<'_>) -> SlotChange {
    if let Some(successor) = replica.incoming(context)
        && successor.is_live()
        && !context.view.is_lost(successor)
    {
        return change(SlotAction::Promote, successor);
    }
    // `Replace` would stop the surge task too.
    let keeps_surge =
        replica.surge.is_some_and(|task| surge::is_lost_and_may_serve_alone(context, replica, task));
    let action = if keeps_surge { SlotAction::Refill } else { SlotAction::Replace };
    replica.start(action, context.job.version)
}

fn repair_surge(context: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    let task = replica.surge?;
    carry_out(context, surge::judge(context, replica, task), task)
}

/// The change that carries out the verdict on a surge task.
pub(super) fn carry_out(context: &Context<'_>, verdict: Verdict, task: &Task) -> Option<SlotChange> {
    match verdict {
        Verdict::Keep => None,
        Verdict::Promote => Some(change(SlotAction::Promote, task)),
        Verdict::Cancel => Some(change(SlotAction::Cancel, task)),
        Verdict::Reschedule => reschedule(context, SlotAction::Surge, task),
    }
}

fn repair_primary(context: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    let task = replica.primary;
    if !task.is_live() || skips_backoff(context, task) {
        return reschedule(context, SlotAction::Refill, task);
    }
    // A global job's task has nowhere to go. `scale` closes its slot instead.
    let missed_drain_deadline = replica.draining && !context.is_global() && is_evicted(context.view, task);
    if missed_drain_deadline {
        return Some(replica.start_without_blame(context, SlotAction::Evict));
    }
    node_loss::replace(context, replica).or_else(|| runtime_loss::replace(context, replica))
}

/// Whether a deployment has started or resumed since the slot failed, which gives it a fresh attempt.
fn is_forgiven(context: &Context<'_>, task: &Task) -> bool {
    context.is_current(task)
        && context.deployment.is_some_and(|deployment| task.changed.0 < deployment.attempt_revision)
}

fn skips_backoff(context: &Context<'_>, task: &Task) -> bool {
    let is_backing_off = task.is_unplaced() && task.not_before > context.now;
    is_backing_off && is_forgiven(context, task)
}

/// Replaces an ended or forgiven task at its own version, as far as the reschedule policy allows.
fn reschedule(context: &Context<'_>, action: SlotAction, task: &Task) -> Option<SlotChange> {
    let rules = context.job.rules_for(task.version)?;
    let successor = |attempt, not_before_ms| SlotChange {
        version: context.same_version(task).0,
        attempt,
        not_before_ms,
        ..change(action, task)
    };
    if is_forgiven(context, task) {
        return Some(successor(0, 0));
    }
    match context.view.retry(rules, task) {
        Replacement::AtOnce(attempt) => Some(successor(attempt, 0)),
        Replacement::Replace(attempt, backoff) => {
            Some(successor(attempt, context.now.saturating_add(backoff).as_millis()))
        }
        Replacement::Wait | Replacement::GivenUp => None,
    }
}
