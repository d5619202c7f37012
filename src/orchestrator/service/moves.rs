//! Chooses the slots that move next, off a draining node or one that breaks a placement rule.

use std::collections::BTreeMap;

use quorate_model::JobVersion;
use quorate_scheduler::Relocation;
use quorate_state::pb::SlotAction;

use super::{Context, replica::Replica, turns::Turns};
use crate::successors::RECHECK_INTERVAL;

/// Sets the change of each slot whose move begins now.
pub(super) fn take(turns: &mut Turns<'_>, replicas: &mut [Replica<'_>]) {
    let context = turns.context;
    let parallelism = context.migrate.parallelism.of(context.desired).max(1) as usize;
    let moving = replicas.iter().filter(|replica| is_moving(context, replica)).count();
    let stuck = StuckMoves::of(context, replicas);
    let mut openings = parallelism.saturating_sub(moving - stuck.total());
    let mut relocation = Relocation::avoiding(context.view, context.tick.suspected);

    for replica in replicas {
        let is_busy = replica.change.is_some() || replica.surge.is_some();
        if is_busy || halts_with_deployment(context, replica) {
            continue;
        }
        // Before the openings are checked, so that the obstacle is reported even if none is left.
        if replica.misplaced && turns.report_if_stranded(replica, context.spec) {
            continue;
        }
        let task = replica.primary;
        // A task on a down node is left to `node_loss`.
        if openings == 0 || !replica.must_move(context) || context.view.is_lost(task) {
            continue;
        }
        if openings <= stuck.ahead_of(context, replica) {
            continue;
        }

        let version = context.same_version(task);
        if !is_single_instance(context, replica) {
            replica.change = Some(Box::new(replica.start(SlotAction::Surge, version)));
            openings -= 1;
        } else if let Err(why) = relocation.reserve(task) {
            turns.no_room(format!("task {} cannot move: {why}", task.id));
            context.recheck_after(RECHECK_INTERVAL);
            // The other replicas need the same room.
            openings = 0;
        } else if let Some(change) = turns.stop_first(replica, version) {
            replica.change = Some(Box::new(change));
            openings -= 1;
        }
    }
}

/// The number of moves whose new task has found no node, by its version.
struct StuckMoves(BTreeMap<JobVersion, usize>);

impl StuckMoves {
    fn of(context: &Context<'_>, replicas: &[Replica<'_>]) -> Self {
        let mut counts = BTreeMap::new();
        for replica in replicas {
            let Some(surge) = replica.surge else { continue };
            let found_no_node = surge.is_unplaced() && surge.explanation.is_some();
            let is_preempting = surge.tracking.nominated().is_some();
            if found_no_node && !is_preempting && is_moving(context, replica) {
                *counts.entry(surge.version).or_default() += 1;
            }
        }
        Self(counts)
    }

    fn total(&self) -> usize {
        self.0.values().sum()
    }

    /// How many of them the slot must wait for. A drain waits only for those with the same spec: another may fit, and the
    /// deadline would stop it without a replacement.
    fn ahead_of(&self, context: &Context<'_>, replica: &Replica<'_>) -> usize {
        if !replica.draining {
            return self.total();
        }
        let rules = |version| context.view.rules_of_version(context.job, version);
        let own_rules = rules(context.same_version(replica.primary));
        self.0.iter().filter(|(version, _)| rules(**version) == own_rules).map(|(_, count)| count).sum()
    }
}

/// The moves that only a deployment's own rules ask for halt with it, because those rules may be the mistake. A drain goes on.
fn halts_with_deployment(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    let only_new_rules_object = !replica.draining && context.is_carried_over(replica.primary);
    only_new_rules_object && !context.advances()
}

/// Whether the slot's task must stop before its replacement starts, by the newest spec or by its own.
fn is_single_instance(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    context.spec.single_instance() || context.view.fencing_delay(replica.primary).is_some()
}

/// Whether the slot counts against `migrate.parallelism`.
fn is_moving(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    if let Some(surge) = replica.surge {
        let is_move = replica.must_move(context) || context.rebalances_to(surge);
        let is_under_way = surge.is_live() || replica.change.is_some();
        // The successor of a held deployment may wait for ever, and a drain must go on.
        let is_held = replica.incoming(context).is_some() && !context.advances() && !replica.draining;
        return is_move && is_under_way && !is_held;
    }
    // A single instance leaves no trace of its move but a task that has not settled yet.
    let may_have_moved = is_single_instance(context, replica) && !replica.must_move(context);
    may_have_moved && !context.is_ready_for(replica.primary, context.migrate.min_healthy)
}
