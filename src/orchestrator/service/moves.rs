//! Chooses the slots that move next, off a node that is draining, is cut off, is shutting down or breaks a placement rule.

use std::collections::BTreeSet;

use quorate_model::{JobVersion, NodeId, Operator, Slot, Task};
use quorate_scheduler::Relocation;
use quorate_state::{
    pb::{DeploymentStatus, SlotAction, SlotChange},
    volume::replicated,
};

use super::{
    Context,
    replica::Replica,
    stuck::{has_no_room, is_stuck},
    turns::Turns,
};
use crate::{
    preparation::Verdict,
    successors::{self, RECHECK_INTERVAL, can_run_elsewhere},
};

/// A pass that has begun this many moves makes no further trial placement. They change the job, so the next pass continues.
const MAX_TRIAL_MOVES: usize = 32;

/// Sets the change of each slot whose move begins now.
pub(super) fn take(turns: &mut Turns<'_>, replicas: &mut [Replica<'_>]) {
    stop_dispensable(turns, replicas);
    let context = turns.context;
    let parallelism = context.migrate.parallelism.of(context.desired).max(1) as usize;
    let moving = || replicas.iter().filter(|replica| is_moving(context, replica));
    let stuck = moving().filter(|replica| lends_turn(context, replica)).count();
    let mut plan = Plan {
        openings: parallelism.saturating_sub(moving().count() - stuck),
        stuck,
        begun: Vec::new(),
        misfits: BTreeSet::new(),
        relocation: Relocation::avoiding(context.view, context.tick.suspected),
    };

    for replica in replicas {
        let has_busy_surge = replica.surge.is_some() && !successor_gives_way(context, replica);
        if replica.change.is_some() || has_busy_surge || halts_with_deployment(context, replica) {
            continue;
        }
        // Before the openings are checked, so that the obstacle is reported even if none is left.
        if replica.misplaced && turns.report_if_stranded(replica, context.spec) {
            continue;
        }
        // A shutdown stops all its replicas at once, so taking turns would protect none.
        let has_turn = plan.openings > 0 || replica.escapes_shutdown;
        // A task on a down node is left to `node_loss`.
        if has_turn && replica.must_move(context) && !context.view.is_lost(replica.primary) {
            replica.change = plan.begin(turns, replica).map(Box::new);
        }
    }
}

/// Stops a replica on a draining node if the others have its data. Its successor waits for the node.
fn stop_dispensable(turns: &mut Turns<'_>, replicas: &mut [Replica<'_>]) {
    let context = turns.context;
    // Any other change of this pass may stop a replica that still counts as ready.
    if !context.spec.replicates_data() || replicas.iter().any(|replica| replica.change.is_some()) {
        return;
    }
    let may_stop = |replica: &&mut Replica<'_>| {
        let task = replica.primary;
        let drain = context.view.node_of(task).and_then(|node| node.drain.as_ref());
        task.is_live()
            && drain.is_some_and(|drain| !drain.move_volumes)
            && replicated::is_dispensable(context.view, context.spec, task.slot)
    };
    if let Some(replica) = replicas.iter_mut().find(may_stop) {
        replica.change = turns.stop_first(replica, context.same_version(replica.primary)).map(Box::new);
    }
}

/// The moves of one pass.
struct Plan<'a> {
    /// How many more may begin, counting the turns that stuck moves lend.
    openings: usize,
    /// How many moves are stuck.
    stuck: usize,
    begun: Vec<SlotChange>,
    /// What has found no room in this pass.
    misfits: BTreeSet<Need>,
    relocation: Relocation<'a>,
}

impl Plan<'_> {
    /// The change that begins a slot's move, unless the slot must wait.
    fn begin(&mut self, turns: &mut Turns<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
        let context = turns.context;
        let stops_first = context.is_single_instance(replica.primary);
        // The budget comes first, so that a slot that must wait for it reserves no room.
        if stops_first && !turns.can_stop(replica) {
            return None;
        }
        let need = Need::of(context, replica.primary);
        if self.misfits.contains(&need) {
            return None;
        }
        let version = context.same_version(replica.primary);
        let surge = replica.start(SlotAction::Surge, version);
        // A node that is cut off or shutting down may soon be back, so a copy that has nowhere better to go is not begun.
        let may_stay = !replica.draining && (replica.escapes_shutdown || !replica.misplaced);
        let may_begin = if may_stay && !self.finds_reachable_node(context, replica, surge) {
            false
        } else if stops_first {
            self.has_room_after_stop(turns, replica, version)
        } else {
            self.may_surge(context, replica, surge)
        };
        if !may_begin {
            self.misfits.insert(need);
            context.recheck_after(RECHECK_INTERVAL);
            return None;
        }
        let verdict = if stops_first { self.preparation(turns, replica, version)? } else { Verdict::Ready };
        // A move that cannot be prepared for leaves its turn to another.
        if let Verdict::Failed(why) = &verdict {
            // The deployment is not to blame for what a drain asks.
            if !replica.draining {
                turns.unprepared(replica, why);
            }
            return None;
        }
        let change = if stops_first { turns.stop_first(replica, version)? } else { surge };
        self.openings = self.openings.saturating_sub(1);
        self.begun.push(change);
        turns.is_prepared(verdict).then_some(change)
    }

    /// How far the node of a single instance's replacement is. `None` if the scheduler would choose none.
    fn preparation(&self, turns: &Turns<'_>, replica: &Replica<'_>, version: JobVersion) -> Option<Verdict> {
        if !turns.needs_preparation(replica, version) {
            return Some(Verdict::Ready);
        }
        let context = turns.context;
        let changes = [&self.begun[..], &[replica.start(SlotAction::Replace, version)]].concat();
        let mut trial = successors::trial(context.view, context.tick, context.job.id, &changes);
        let Some(Ok(node)) = trial.remove(&replica.slot.id) else {
            context.recheck_after(RECHECK_INTERVAL);
            return None;
        };
        Some(turns.preparation(replica, version, node))
    }

    /// Whether the replacement of a single instance will find a node. If there is none, records that as the obstacle.
    fn has_room_after_stop(
        &mut self,
        turns: &mut Turns<'_>,
        replica: &Replica<'_>,
        version: JobVersion,
    ) -> bool {
        let task = replica.primary;
        if let Err(why) = self.relocation.reserve(task) {
            turns.no_room(format!("task {} cannot move: {why}", task.id));
            return false;
        }
        // A stuck replica may be about to take that room.
        self.stuck == 0 || self.passes_trial(turns.context, replica.start(SlotAction::Replace, version))
    }

    /// A copy may wait for room on a turn of its own. It takes the turn or the place of a stuck task only if it will get a node,
    /// or every slot would get a pending copy, and all would start together once there is room.
    fn may_surge(&mut self, context: &Context<'_>, replica: &Replica<'_>, change: SlotChange) -> bool {
        let task = replica.primary;
        let replaces_successor = replica.surge.is_some();
        if replaces_successor {
            // Only room that is free now counts, because the update takes the slot back from a copy that finds none.
            let view = context.view;
            let may_await_quota = view.holdings(&context.job.namespace).is_some()
                && view.is_stopping(view.tasks_of(task.job).map(AsRef::as_ref));
            return !may_await_quota
                && self.relocation.reserve(task).is_ok()
                && self.passes_trial(context, change);
        }
        let has_own_turn = self.openings > self.stuck;
        // The estimate is much cheaper than the trial.
        has_own_turn
            || (can_run_elsewhere(context.view, context.tick, &mut self.relocation, task)
                && self.passes_trial(context, change))
    }

    /// The scheduler takes a node that is cut off if there is no other, and the task would then move for ever.
    fn finds_reachable_node(&self, context: &Context<'_>, replica: &Replica<'_>, change: SlotChange) -> bool {
        if self.begun.len() >= MAX_TRIAL_MOVES {
            return false;
        }
        let changes = [&self.begun[..], &[change]].concat();
        let mut trial = successors::trial(context.view, context.tick, context.job.id, &changes);
        let Some(Ok(node)) = trial.remove(&replica.slot.id) else { return false };
        !context.view.failing_tunnels().cut_off_nodes().contains(&node)
    }

    /// Whether the new task would get a node, after the job's pending tasks and the earlier moves of this pass.
    fn passes_trial(&self, context: &Context<'_>, change: SlotChange) -> bool {
        let changes = || [&self.begun[..], &[change]].concat();
        self.begun.len() < MAX_TRIAL_MOVES
            && successors::unplaceable(context.view, context.tick, context.job.id, &changes()).is_empty()
    }
}

/// The replacements of tasks that agree in this fit on the same nodes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Need {
    version: JobVersion,
    /// Under a `distinct` constraint, a replacement may use the domain of the node that it leaves.
    node: Option<NodeId>,
    /// Each slot may have cluster volumes of its own.
    slot: Option<Slot>,
}

impl Need {
    fn of(context: &Context<'_>, task: &Task) -> Self {
        let spec = context.view.placement_spec(task).map_or(context.spec, AsRef::as_ref);
        let is_distinct =
            spec.placement.constraints.iter().any(|one| matches!(one.operator, Operator::Distinct(_)));
        let has_volumes = spec.volume_requests().next().is_some();
        Self {
            version: task.version,
            node: task.node.filter(|_| is_distinct),
            slot: has_volumes.then_some(task.slot),
        }
    }
}

/// Whether the move of a slot is stuck, so that another slot may use its turn.
fn lends_turn(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    if let Some(surge) = replica.surge {
        return is_stuck(context, surge);
    }
    let is_given_up = !replica.primary.is_live() && replica.change.is_none();
    // Between two crashes the budget counts a single instance as ready, so only its turn keeps another from being stopped.
    !replica.ready && (is_given_up || is_stuck(context, replica.primary))
}

/// Whether a drain may replace the slot's stuck successor with a copy of the version that runs. A successor that has a node
/// stays until its deployment has failed, which is judged by it. `updates::yields_to_move` keeps the two from alternating.
fn successor_gives_way(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    let Some(successor) = replica.incoming(context) else { return false };
    if !replica.draining || successor.status.is_ready() || context.is_single_instance(replica.primary) {
        return false;
    }
    has_no_room(successor) || (context.has_status(DeploymentStatus::Failed) && is_stuck(context, successor))
}

/// The moves that only a deployment's own rules ask for halt with it, because those rules may be the mistake. Those off a node
/// that is draining or shutting down go on.
fn halts_with_deployment(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    let loses_node = replica.draining || replica.escapes_shutdown;
    let only_new_rules_object = !loses_node && context.is_carried_over(replica.primary);
    only_new_rules_object && !context.advances()
}

/// Whether the slot counts against `migrate.parallelism`.
fn is_moving(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    if let Some(surge) = replica.surge {
        let is_move = replica.must_move(context) || context.rebalances_to(surge);
        let is_under_way = surge.is_live() || replica.change.is_some();
        // The successor of a held deployment may wait for ever, and a drain must go on.
        let is_held = replica.incoming(context).is_some() && !context.advances() && !replica.draining;
        // A deployment that continues after failing would take the turn with one successor after another.
        let has_failed = replica.incoming(context).is_some() && context.has_status(DeploymentStatus::Failed);
        return is_move && is_under_way && !is_held && !has_failed;
    }
    // A single instance leaves no trace of its move but a task that has not settled yet.
    let may_have_moved = context.is_single_instance(replica.primary) && !replica.must_move(context);
    may_have_moved && !context.is_ready_for(replica.primary, context.migrate.min_healthy)
}
