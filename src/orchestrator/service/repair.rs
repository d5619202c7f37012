//! The changes that need no turn: replacing ended and lost tasks, and concluding what a surge task began.

use quorate_model::Task;
use quorate_scheduler::Relocation;
use quorate_state::{
    Replacement,
    pb::{DeploymentStatus, SlotAction, SlotChange},
};

use super::{
    Context,
    node_loss::{self, awaits_return},
    replica::{Replica, breaks_constraint, change},
};
use crate::{
    slot::{is_evicted, is_pinned},
    successors::{RECHECK_INTERVAL, can_run_elsewhere},
};

pub(super) fn repair(cx: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    if let Some(change) = replica.displaced.and_then(|task| node_loss::conclude(cx, replica, task)) {
        return Some(change);
    }
    // A lost task is not ready either, but it may be serving.
    let is_idle = !replica.ready && !replica.is_lost(cx);
    if cx.is_initial() && !cx.unmet.is_empty() {
        let closes = is_idle && replica.primary.is_live() && replica.displaced.is_none();
        return closes.then(|| change(SlotAction::Close, replica.primary));
    }
    // In these deployments the slot's own version is no better than the new one.
    let urgent = cx.deployment.is_some_and(|d| d.initial || d.rollback_of != 0)
        && !cx.has_status(DeploymentStatus::Paused);
    if urgent && is_idle && !cx.is_current(replica.primary) {
        let keeps_surge = replica.surge.is_some_and(|surge| is_lost_and_may_serve_alone(cx, replica, surge));
        return Some(match replica.incoming(cx).filter(|surge| surge.is_live() && !cx.view.is_lost(surge)) {
            Some(surge) => change(SlotAction::Promote, surge),
            None if keeps_surge => replica.start(SlotAction::Refill, cx.job.version),
            None => replica.start(SlotAction::Replace, cx.job.version),
        });
    }
    let concluded = replica.surge.and_then(|surge| {
        if replica.incoming(cx).is_some() {
            update(cx, replica, surge)
        } else if is_copy(cx, replica.primary, surge) {
            relocation(cx, replica, surge)
        } else {
            Some(discard(cx, replica, surge))
        }
    });
    concluded.or_else(|| primary(cx, replica))
}

/// Ends the crash streak of a primary task that has been ready for long enough.
pub(super) fn confirm_stable(cx: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    let task = replica.primary;
    let streak = task.tracking.crash_streak()?;
    (cx.is_ready_for(task, streak.stable_after()) && cx.confirmed())
        .then(|| change(SlotAction::ConfirmStable, task))
}

/// Whether a surge task runs the same as the primary one, and so belongs to a move.
fn is_copy(cx: &Context<'_>, primary: &Task, surge: &Task) -> bool {
    let runs_alike = || {
        let specs = cx.view.spec_of(surge).zip(cx.view.spec_of(primary));
        specs.is_some_and(|(one, other)| one.runs_like(other))
    };
    match (cx.is_current(primary), cx.is_current(surge)) {
        // During a refresh, tasks of different versions are current.
        (true, true) => cx.refresh.is_none() || runs_alike(),
        (false, false) => runs_alike(),
        (true, false) | (false, true) => false,
    }
}

fn primary(cx: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    let task = replica.primary;
    if !task.is_live() || skips_backoff(cx, task) {
        reschedule(cx, SlotAction::Refill, task)
    } else if replica.draining && !cx.spec.kind.is_global() && is_evicted(cx.view, task) {
        Some(SlotChange { attempt: task.attempt, ..replica.start(SlotAction::Evict, cx.same_version(task)) })
    } else {
        node_loss::replace(cx, replica)
    }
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
fn is_viable(cx: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> bool {
    let moves =
        (is_draining(cx, surge) || breaks_constraint(cx, surge)) && !is_pinned(cx.view, cx.spec, surge);
    let evicted = is_evicted(cx.view, surge) && !cx.spec.kind.is_global();
    surge.is_live() && !moves && !evicted && !is_abandoned(cx, replica, surge)
}

/// Whether a surge task's node is down and another can take its place. Otherwise it would only be replaced by itself.
fn is_abandoned(cx: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> bool {
    if !cx.view.is_lost(surge) || is_lost_and_may_serve_alone(cx, replica, surge) {
        return false;
    }
    cx.reached(cx.now.saturating_add(RECHECK_INTERVAL));
    is_draining(cx, surge)
        || can_run_elsewhere(cx.view, cx.tick, &mut Relocation::avoiding(cx.view, cx.tick.suspected), surge)
}

/// Whether a surge task on a down node may be all that serves in its slot. A drain is the order to stop waiting for it.
fn is_lost_and_may_serve_alone(cx: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> bool {
    let was_serving = surge.is_live() && surge.status.is_ready();
    cx.view.is_lost(surge) && was_serving && !cx.is_ready(replica.primary) && !is_draining(cx, surge)
}

fn is_draining(cx: &Context<'_>, task: &Task) -> bool {
    cx.view.node_of(task).is_some_and(|node| node.drain.is_some())
}

/// Cancels a surge task. If it alone is ready, it becomes primary instead, and is then replaced within the budget.
fn discard(cx: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> SlotChange {
    let is_ready_alone = replica.ready && !cx.is_ready(replica.primary);
    // Another lost task that was ready has the same chance of serving.
    let has_rival = replica.displaced.into_iter().chain([replica.primary]).any(|task| task.status.is_ready());
    let may_serve_alone = is_lost_and_may_serve_alone(cx, replica, surge) && !has_rival;
    change(if is_ready_alone || may_serve_alone { SlotAction::Promote } else { SlotAction::Cancel }, surge)
}

/// Looks after a canary or start-first successor.
fn update(cx: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> Option<SlotChange> {
    // A slot has one surge task, so a waiting deployment must give way to a drain.
    let in_the_way = replica.draining && replica.must_move(cx) && !cx.advances();
    if in_the_way || (surge.is_live() && !is_viable(cx, replica, surge)) {
        return Some(discard(cx, replica, surge));
    }
    if !surge.is_live() {
        let retries = cx.advances() || cx.has_status(DeploymentStatus::AwaitingPromotion);
        return reschedule(cx, SlotAction::Surge, surge).filter(|_| retries);
    }
    // An old task that serves nobody must not keep its successor from fitting.
    let is_idle = !replica.ready && !replica.is_lost(cx);
    let crowded_out = is_idle && surge.explanation.is_some() && replica.primary.holds_resources();
    let due = || crowded_out || (cx.is_ready_for(surge, cx.min_healthy) && cx.confirmed());
    (cx.advances() && cx.is_promoted() && due()).then(|| change(SlotAction::Promote, surge))
}

/// Looks after a copy of the primary task on another node.
fn relocation(cx: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> Option<SlotChange> {
    let old = replica.primary;
    let stands_in = awaits_return(cx, replica);
    // A move that only a halted deployment asks for is abandoned unless it has found a node, or it would block a drain.
    let is_halted = cx.view.halted_deployment(cx.job).is_some() && cx.is_new(surge) && !cx.is_new(old);
    if is_halted && !surge.holds_resources() {
        return Some(change(SlotAction::Cancel, surge));
    }
    let moves = replica.must_move(cx);
    if !surge.is_live() && (moves || stands_in) {
        return reschedule(cx, SlotAction::Surge, surge);
    }
    if !is_viable(cx, replica, surge) {
        return Some(discard(cx, replica, surge));
    }
    if stands_in {
        return None;
    }
    let is_settled = |task: &Task| cx.is_ready_for(task, cx.migrate.min_healthy) && cx.confirmed();
    let is_wanted = moves || (cx.rebalances_to(surge) && surge.tracking.crashed <= surge.created);
    let old_is_gone = !old.is_live() || (moves && is_evicted(cx.view, old));
    let surge_is_ahead = if replica.is_lost(cx) {
        replica.draining || cx.is_ready(surge)
    } else {
        !cx.is_ready(old) && cx.view.is_available(surge, false)
    };
    // A lost surge task waits for its node, while the primary task is replaced as usual.
    let takes_over = (old_is_gone || surge_is_ahead) && !cx.view.is_lost(surge);
    if takes_over || (is_wanted && is_settled(surge)) {
        return Some(change(SlotAction::Promote, surge));
    }
    let is_idle = !cx.is_ready(surge) && !is_lost_and_may_serve_alone(cx, replica, surge);
    let is_redundant = !is_wanted && (is_idle || is_settled(old));
    is_redundant.then(|| change(SlotAction::Cancel, surge))
}
