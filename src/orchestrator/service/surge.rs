//! Decides what becomes of a slot's surge task.
//!
//! A surge task records no purpose, so that follows from its version. It is a successor (a canary or a start-first update), a
//! copy of the primary task (a move, or a stand-in for a lost task), or left over from an earlier deployment.

use quorate_model::Task;
use quorate_scheduler::Relocation;

use super::{Context, node_loss::awaits_return, replica::Replica, shutdown, survey::breaks_constraint};
use crate::{
    slot::{is_draining, is_evicted, is_pinned},
    successors::{RECHECK_INTERVAL, can_run_elsewhere},
};

#[derive(Clone, Copy)]
pub(super) enum Verdict {
    /// Leave it as it is.
    Keep,
    /// Make it primary, and stop the previous primary task.
    Promote,
    Cancel,
    /// It has ended. Replace it, as far as the reschedule policy allows.
    Reschedule,
}

pub(super) fn judge(context: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> Verdict {
    if replica.incoming(context).is_some() {
        judge_successor(context, replica, surge)
    } else if is_copy(context, replica.primary, surge) {
        judge_copy(context, replica, surge)
    } else {
        discard(context, replica, surge)
    }
}

/// Whether a surge task runs the same as the primary one, and so belongs to a move.
fn is_copy(context: &Context<'_>, primary: &Task, surge: &Task) -> bool {
    let runs_alike = || {
        let specs = context.view.spec_of(surge).zip(context.view.spec_of(primary));
        specs.is_some_and(|(surge_spec, primary_spec)| surge_spec.runs_like(primary_spec))
    };
    match (context.is_current(primary), context.is_current(surge)) {
        // During a refresh, tasks of different versions are current.
        (true, true) => context.refresh.is_none() || runs_alike(),
        (false, false) => runs_alike(),
        (true, false) | (false, true) => false,
    }
}

/// Judges a canary or start-first successor.
fn judge_successor(context: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> Verdict {
    // A slot has one surge task, so a waiting deployment must give way to a drain.
    let blocks_drain = replica.draining && replica.must_move(context) && !context.advances();
    if blocks_drain {
        return discard(context, replica, surge);
    }
    if !surge.is_live() {
        return if context.starts_successors() { Verdict::Reschedule } else { Verdict::Keep };
    }
    if !is_viable(context, replica, surge) {
        return discard(context, replica, surge);
    }
    let may_take_over = context.advances() && context.is_promoted();
    if !may_take_over {
        return Verdict::Keep;
    }
    // An old task that serves nobody must not keep its successor from fitting.
    let found_no_node = surge.explanation.is_some();
    let is_crowded_out = found_no_node && replica.is_idle(context) && replica.primary.holds_resources();
    let is_proven = || context.is_ready_for(surge, context.min_healthy) && context.confirmed();
    if is_crowded_out || is_proven() { Verdict::Promote } else { Verdict::Keep }
}

/// Judges a copy of the primary task on another node.
fn judge_copy(context: &Context<'_>, replica: &Replica<'_>, copy: &Task) -> Verdict {
    let original = replica.primary;
    // A move that only a halted deployment asks for is abandoned unless it has found a node, or it would block a drain.
    let follows_halted_rules = context.is_halted() && context.is_new(copy) && !context.is_new(original);
    if follows_halted_rules && !copy.holds_resources() {
        return Verdict::Cancel;
    }
    let must_move = replica.must_move(context);
    let stands_in = awaits_return(context, replica);
    // The copy of a rebalance is not retried: the rebalance fails, and the original stays.
    if !copy.is_live() && (must_move || stands_in) {
        return Verdict::Reschedule;
    }
    if !is_viable(context, replica, copy) {
        return discard(context, replica, copy);
    }
    if stands_in {
        return Verdict::Keep;
    }

    let original_is_gone = !original.is_live() || (must_move && is_evicted(context.view, original));
    let copy_is_ahead = if replica.is_lost(context) {
        // The original may still be serving, so only a ready copy or a drain ends the wait for it.
        replica.draining || context.is_ready(copy)
    } else if replica.escapes_shutdown {
        // The original starts again after the boot, so a copy that runs but does not work must not take its slot.
        !context.is_ready(original) && context.is_ready(copy)
    } else {
        !context.is_ready(original) && context.is_running(copy)
    };
    // A lost copy waits for its node, while the primary task is replaced as usual.
    if (original_is_gone || copy_is_ahead) && !context.view.is_lost(copy) {
        return Verdict::Promote;
    }

    let is_settled =
        |task: &Task| context.is_ready_for(task, context.migrate.min_healthy) && context.confirmed();
    let has_crashed = copy.tracking.crashed > copy.created;
    let is_rebalancing = context.rebalances_to(copy) && !has_crashed;
    let move_is_wanted = must_move || is_rebalancing || shutdown::awaits_copy(context, replica);
    if move_is_wanted {
        return if is_settled(copy) { Verdict::Promote } else { Verdict::Keep };
    }
    // The move was called off. A copy that may be serving stays until the original can be relied on.
    let copy_may_serve = context.is_ready(copy) || is_lost_and_may_serve_alone(context, replica, copy);
    if !copy_may_serve || is_settled(original) { Verdict::Cancel } else { Verdict::Keep }
}

/// Cancels a surge task. If it alone may be serving, it becomes primary instead, and is then replaced within the budget.
pub(super) fn discard(context: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> Verdict {
    let is_ready_alone = replica.ready && !context.is_ready(replica.primary);
    // Another lost task that was ready has the same chance of serving.
    let has_rival =
        replica.primary.status.is_ready() || replica.displaced.is_some_and(|task| task.status.is_ready());
    let may_serve_alone = is_lost_and_may_serve_alone(context, replica, surge) && !has_rival;
    if is_ready_alone || may_serve_alone { Verdict::Promote } else { Verdict::Cancel }
}

/// Whether a surge task could take over its slot for good.
fn is_viable(context: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> bool {
    let should_leave = is_draining(context.view, surge) || breaks_constraint(context, surge);
    let must_move = should_leave && !is_pinned(context.view, context.spec, surge);
    let missed_drain_deadline = is_evicted(context.view, surge) && !context.is_global();
    surge.is_live() && !must_move && !missed_drain_deadline && !is_abandoned(context, replica, surge)
}

/// Whether a surge task's node is down and another can take its place. Otherwise it would only be replaced by itself.
fn is_abandoned(context: &Context<'_>, replica: &Replica<'_>, surge: &Task) -> bool {
    if !context.view.is_lost(surge) || is_lost_and_may_serve_alone(context, replica, surge) {
        return false;
    }
    context.recheck_after(RECHECK_INTERVAL);
    if is_draining(context.view, surge) {
        return true;
    }
    let mut relocation = Relocation::avoiding(context.view, context.tick.suspected);
    can_run_elsewhere(context.view, context.tick, &mut relocation, surge)
}

/// Whether a surge task on a down node may be all that serves in its slot. A drain is the order to stop waiting for it.
pub(super) fn is_lost_and_may_serve_alone(
    context: &Context<'_>,
    replica: &Replica<'_>,
    surge: &Task,
) -> bool {
    let was_serving = surge.is_live() && surge.status.is_ready();
    let may_still_serve = context.view.is_lost(surge) && was_serving;
    may_still_serve && !context.is_ready(replica.primary) && !is_draining(context.view, surge)
}
