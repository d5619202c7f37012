//! The changes that need no turn: replacing ended and lost tasks, and concluding what a surge task began.

use quorate_model::Task;
use quorate_state::{
    Replacement,
    pb::{DeploymentStatus, SlotAction, SlotChange},
};

use super::{
    Context,
    replica::{Replica, breaks_constraint, change},
};
use crate::slot::{abandon_at, is_evicted, is_pinned};

pub(super) fn repair(cx: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    if cx.is_initial() && !cx.unmet.is_empty() {
        return replica
            .primary
            .is_live()
            .then(|| change(SlotAction::Close, replica.primary))
            .filter(|_| !replica.ready);
    }
    // In these deployments the slot's own version is no better than the new one.
    let urgent = cx.deployment.is_some_and(|d| d.initial || d.rollback_of != 0)
        && !cx.has_status(DeploymentStatus::Paused);
    if urgent && !replica.ready && !cx.is_current(replica.primary) {
        return Some(match replica.incoming(cx).filter(|surge| surge.is_live()) {
            Some(surge) => change(SlotAction::Promote, surge),
            None => replica.start(SlotAction::Replace, cx.job.version),
        });
    }
    let concluded = replica.surge.and_then(|surge| {
        let specs = cx.view.spec_of(surge).zip(cx.view.spec_of(replica.primary));
        match (cx.is_current(replica.primary), cx.is_current(surge)) {
            (false, true) => update(cx, replica, surge),
            (true, true) => relocation(cx, replica, surge),
            (false, false) if specs.is_some_and(|(a, b)| a.runs_like(b)) => relocation(cx, replica, surge),
            (_, false) => Some(discard(cx, replica, surge)),
        }
    });
    concluded.or_else(|| primary(cx, replica))
}

fn primary(cx: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    let task = replica.primary;
    let start = |action| SlotChange { attempt: task.attempt, ..replica.start(action, cx.same_version(task)) };
    if !task.is_live() || skips_backoff(cx, task) {
        reschedule(cx, SlotAction::Refill, task)
    } else if replica.draining && !cx.spec.kind.is_global() && is_evicted(cx.view, task) {
        Some(start(SlotAction::Evict))
    } else if !cx.reached(abandon_at(cx.view, cx.spec, task)?) {
        None
    } else if awaits_return(cx, replica) {
        replica.surge.is_none().then(|| start(SlotAction::Surge))
    } else {
        Some(start(SlotAction::Refill))
    }
}

/// Whether a lost primary task is kept, with a surge task standing in for it.
fn awaits_return(cx: &Context<'_>, replica: &Replica<'_>) -> bool {
    let task = replica.primary;
    let wanted = task.is_live() && !replica.draining && cx.is_current(task) && cx.deployment.is_none();
    cx.spec.keeps_returning_task() && wanted && cx.view.is_lost(task)
}

/// Whether a deployment has started or resumed since the slot failed, which gives it a fresh attempt.
fn is_forgiven(cx: &Context<'_>, task: &Task) -> bool {
    cx.is_current(task) && cx.deployment.is_some_and(|d| task.changed.0 < d.attempt_revision)
}

fn skips_backoff(cx: &Context<'_>, task: &Task) -> bool {
    task.is_unplaced() && task.not_before > cx.now && is_forgiven(cx, task)
}

/// Replaces a task at its own version, as far as the reschedule policy allows.
fn reschedule(cx: &Context<'_>, action: SlotAction, task: &Task) -> Option<SlotChange> {
    let (attempt, not_before_ms) = match cx.view.retry(cx.job.rules_for(task.version)?, task) {
        _ if is_forgiven(cx, task) => (0, 0),
        _ if task.is_live() => (task.attempt, 0),
        Replacement::AtOnce(attempt) => (attempt, 0),
        Replacement::Replace(attempt, wait) => (attempt, cx.now.saturating_add(wait).as_millis()),
        Replacement::Wait | Replacement::GivenUp => return None,
    };
    Some(SlotChange { version: cx.same_version(task).0, attempt, not_before_ms, ..change(action, task) })
}

/// Whether a surge task could take over its slot for good.
fn is_viable(cx: &Context<'_>, surge: &Task) -> bool {
    let draining = cx.view.node_of(surge).is_some_and(|node| node.drain.is_some());
    let moves = (draining || breaks_constraint(cx, surge)) && !is_pinned(cx.view, cx.spec, surge);
    let evicted = is_evicted(cx.view, surge) && !cx.spec.kind.is_global();
    surge.is_live() && !cx.view.is_lost(surge) && !moves && !evicted
}

/// Cancels a surge task. If it alone is ready, it becomes primary instead, and is then replaced within the budget.
fn discard(cx: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> SlotChange {
    let alone = replica.ready && !cx.is_ready(replica.primary);
    change(if alone { SlotAction::Promote } else { SlotAction::Cancel }, surge)
}

/// Looks after a canary or start-first successor.
fn update(cx: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> Option<SlotChange> {
    // A slot has one surge task, so a waiting deployment must give way to a drain.
    let in_the_way = replica.draining && replica.must_move(cx) && !cx.advances();
    if in_the_way || (surge.is_live() && !is_viable(cx, surge)) {
        return Some(discard(cx, replica, surge));
    }
    if !surge.is_live() {
        let retries = cx.advances() || cx.has_status(DeploymentStatus::AwaitingPromotion);
        return reschedule(cx, SlotAction::Surge, surge).filter(|_| retries);
    }
    // An old task that serves nobody must not keep its successor from fitting.
    let crowded_out = !replica.ready && surge.explanation.is_some() && replica.primary.holds_resources();
    let due = || crowded_out || (cx.is_ready_for(surge, cx.min_healthy) && cx.confirmed());
    (cx.advances() && cx.is_promoted() && due()).then(|| change(SlotAction::Promote, surge))
}

/// Looks after a copy of the primary task on another node.
fn relocation(cx: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> Option<SlotChange> {
    let (old, stands_in, moves) = (replica.primary, awaits_return(cx, replica), replica.must_move(cx));
    let settled = |task: &Task| cx.is_ready_for(task, cx.migrate.min_healthy) && cx.confirmed();
    let gone = !old.is_live() || cx.view.is_lost(old) || (moves && is_evicted(cx.view, old));
    let wanted = moves || (cx.rebalances_to(surge) && surge.tracking.crashed <= surge.created);
    if !surge.is_live() && (moves || stands_in) {
        reschedule(cx, SlotAction::Surge, surge)
    } else if !is_viable(cx, surge) {
        Some(discard(cx, replica, surge))
    } else if stands_in {
        None
    } else if gone || (!cx.is_ready(old) && surge.is_up()) || (wanted && settled(surge)) {
        Some(change(SlotAction::Promote, surge))
    } else {
        (!wanted && (!cx.is_ready(surge) || settled(old))).then(|| change(SlotAction::Cancel, surge))
    }
}
