//! Chooses the slots that move next, off a draining node or one that breaks a placement rule.

use quorate_scheduler::Relocation;
use quorate_state::pb::SlotAction;

use super::{Context, replica::Replica, turns::Turns};
use crate::successors::RECHECK_INTERVAL;

/// Sets the change of each slot whose move begins now.
pub(super) fn take(turns: &mut Turns<'_>, replicas: &mut [Replica<'_>]) {
    let cx = turns.cx;
    let limit = cx.migrate.parallelism.of(cx.desired).max(1) as usize;
    let mut openings = limit.saturating_sub(replicas.iter().filter(|replica| is_moving(cx, replica)).count());
    let mut relocation = Relocation::avoiding(cx.view, cx.tick.suspected);
    for replica in replicas.iter_mut().filter(|replica| replica.change.is_none() && replica.surge.is_none()) {
        let task = replica.primary;
        let version = cx.same_version(task);
        // The moves that a deployment's own rules ask for halt with it.
        let only_new_rules_object = !replica.draining && cx.is_current(task) && !cx.is_new(task);
        let halted = only_new_rules_object && !cx.advances();
        let stranded = replica.misplaced && !halted && turns.is_stranded(replica, cx.spec);
        if openings == 0 || halted || stranded || !replica.must_move(cx) || cx.view.is_lost(task) {
            continue;
        }
        if !is_single(cx, replica) {
            replica.change = Some(Box::new(replica.start(SlotAction::Surge, version)));
            openings -= 1;
        } else if let Err(why) = relocation.reserve(task) {
            turns.no_room(format!("task {} cannot move: {why}", task.id));
            cx.reached(cx.now.saturating_add(RECHECK_INTERVAL));
            // The other replicas need the same room.
            openings = 0;
        } else {
            replica.change = turns.stop_first(replica, version).map(Box::new);
            openings -= usize::from(replica.change.is_some());
        }
    }
}

/// Whether the slot's task must stop before its replacement starts.
fn is_single(cx: &Context<'_>, replica: &Replica<'_>) -> bool {
    cx.spec.single_instance() || cx.view.fencing_delay(replica.primary).is_some()
}

/// Whether the slot counts against `migrate.parallelism`.
fn is_moving(cx: &Context<'_>, replica: &Replica<'_>) -> bool {
    if let Some(surge) = replica.surge {
        let is_move = replica.must_move(cx) || cx.rebalances_to(surge);
        return is_move && (surge.is_live() || replica.change.is_some());
    }
    // A single instance leaves no trace of its move but a task that has not settled yet.
    is_single(cx, replica)
        && !replica.must_move(cx)
        && !cx.is_ready_for(replica.primary, cx.migrate.min_healthy)
}
