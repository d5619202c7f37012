//! Chooses the slots whose update begins next. A task is stopped first only for a successor that will find a node.

use std::{cmp::Reverse, collections::BTreeSet};

use quorate_model::{JobVersion, NodeId};
use quorate_state::pb::{SlotAction, SlotChange};

use super::{Context, node_loss, replica::Replica, turns::Turns};
use crate::successors::{self, RECHECK_INTERVAL};

/// How often a pass tries other slots after finding successors that do not fit. Each trial costs a placement pass.
const MAX_TRIALS: usize = 32;

/// A change, and the position of its replica.
type Choice = (usize, SlotChange);

/// Sets the change of each slot whose update begins now.
pub(super) fn take(turns: &mut Turns<'_>, replicas: &mut [Replica<'_>]) {
    let cx = turns.cx;
    let openings = openings(cx, replicas);
    let mut queue = queue(cx, replicas);
    for trial in 1.. {
        let mut attempt = turns.clone();
        let choices = choose(&mut attempt, replicas, &queue, openings);
        let misfits = misfits(turns, replicas, &choices);
        if misfits.is_empty() {
            *turns = attempt;
            for (at, change) in choices {
                replicas[at].change = Some(Box::new(change));
            }
            return;
        }
        cx.reached(cx.now.saturating_add(RECHECK_INTERVAL));
        // Dropping a slot also drops the room that it would have freed, so the others are tried again. The queue shrinks each
        // time, which ends the loop.
        if trial >= MAX_TRIALS {
            queue = choices.iter().map(|(at, _)| *at).collect();
        }
        queue.retain(|at| !misfits.contains(&footprint(&replicas[*at])));
    }
}

/// How many canaries promotion requires.
pub(super) fn canaries(cx: &Context<'_>, replicas: &[Replica<'_>]) -> usize {
    let outdated = replicas.iter().filter(|replica| !cx.is_current(replica.primary));
    if cx.is_promoted() { 0 } else { outdated.count().min(cx.update.canary.of(cx.desired) as usize) }
}

/// How many more slots may begin their update.
fn openings(cx: &Context<'_>, replicas: &[Replica<'_>]) -> usize {
    if !cx.is_promoted() {
        let started = replicas.iter().filter(|replica| replica.incoming(cx).is_some());
        return canaries(cx, replicas).saturating_sub(started.count());
    }
    let in_transition = |replica: &&Replica<'_>| {
        let settled = || {
            cx.is_ready_for(replica.primary, cx.min_healthy + cx.update.delay)
                && !replica.slot.is_stopping(cx.view)
        };
        let replaced = replica.change.as_ref().is_some_and(|change| change.action() == SlotAction::Replace);
        let begun = replaced || replica.incoming(cx).is_some() || (cx.is_new(replica.primary) && !settled());
        // A tolerated failure gives up its turn, but still counts against the budget.
        begun && replica.failure(cx).is_none() && !replica.is_excused(cx)
    };
    (cx.update.budget(cx.desired) as usize).saturating_sub(replicas.iter().filter(in_transition).count())
}

/// The positions of the slots that wait for their update, in order.
fn queue(cx: &Context<'_>, replicas: &[Replica<'_>]) -> Vec<usize> {
    let waits = |replica: &Replica<'_>| !cx.is_current(replica.primary) && replica.incoming(cx).is_none();
    let mut queue: Vec<usize> = (0..replicas.len()).filter(|at| waits(&replicas[*at])).collect();
    queue.sort_by_key(|at| {
        let replica = &replicas[*at];
        // An update takes a slot off its node anyway, whereas a canary would be in the way of the move.
        let suits_order = replica.must_move(cx) == cx.is_promoted();
        // First what serves nobody, then what a superseded deployment left.
        (replica.ready, Reverse(replica.primary.version), !suits_order)
    });
    queue
}

/// The changes of the first slots of `queue` that can begin, assuming that their successors fit.
fn choose(turns: &mut Turns<'_>, replicas: &[Replica<'_>], queue: &[usize], openings: usize) -> Vec<Choice> {
    let cx = turns.cx;
    let mut choices = Vec::new();
    for &at in queue {
        if choices.len() == openings {
            break;
        }
        let replica = &replicas[at];
        let version = cx.next_version(replica.primary);
        let Some(spec) = cx.job.specs.get(&version) else { continue };
        let overlaps = !spec.single_instance() && starts_first(cx, replica);
        // A stop-first update can stand in for a repair, because that also creates a new primary task.
        let is_repair =
            |change: &SlotChange| matches!(change.action(), SlotAction::Refill | SlotAction::Displace);
        let busy = replica.change.as_ref().is_some_and(|change| overlaps || !is_repair(change));
        let moving = replica.surge.is_some_and(|surge| surge.holds_resources());
        if busy || moving || (replica.draining && !cx.advances()) || turns.is_stranded(replica, spec) {
            continue;
        }
        let change = if replica.is_lost(cx) && !replica.draining {
            on_down_node(turns, replica, version, overlaps)
        } else if overlaps {
            Some(replica.start(SlotAction::Surge, version))
        } else {
            turns.stop_first(replica, version)
        };
        choices.extend(change.map(|change| (at, change)));
    }
    choices
}

/// Whether the slot's successor starts beside its task.
fn starts_first(cx: &Context<'_>, replica: &Replica<'_>) -> bool {
    // Slots that were failing before a refresh may have used up the budget for good.
    let lacks_budget = cx.refresh.is_some_and(|refresh| !refresh.broken_slots.is_empty());
    let can_move = || replica.ready && !replica.is_excused(cx) && !cx.view.is_bound_to_node(replica.primary);
    cx.update.start_first || !cx.is_promoted() || (lacks_budget && can_move())
}

/// Updates a slot whose task may still be serving on a down node, without stopping that task for nothing.
fn on_down_node(
    turns: &mut Turns<'_>,
    replica: &Replica<'_>,
    version: JobVersion,
    overlaps: bool,
) -> Option<SlotChange> {
    let cx = turns.cx;
    let task = replica.primary;
    if cx.view.is_bound_to_node(task) || cx.view.fencing_delay(task).is_some() {
        let node = cx.view.node_of(task)?;
        turns.wait(format!("task {} is on node {}, which is down", task.id, node.name));
        return None;
    }
    Some(replica.start(if overlaps { SlotAction::Surge } else { node_loss::action(cx, replica) }, version))
}

/// Slots that agree in this free the same room, so their successors fit or fail alike.
fn footprint(replica: &Replica<'_>) -> (Option<NodeId>, JobVersion) {
    (replica.primary.node, replica.primary.version)
}

/// The footprints of the choices that would stop a task for a successor without a node.
fn misfits(
    turns: &mut Turns<'_>,
    replicas: &[Replica<'_>],
    choices: &[Choice],
) -> BTreeSet<(Option<NodeId>, JobVersion)> {
    let cx = turns.cx;
    let stops_task = |(at, change): &&Choice| {
        let task = replicas[*at].primary;
        change.action() == SlotAction::Replace && task.is_live() && task.node.is_some()
    };
    if !choices.iter().any(|choice| stops_task(&choice)) {
        return BTreeSet::new();
    }
    let changes: Vec<SlotChange> = choices.iter().map(|(_, change)| *change).collect();
    let unplaceable = successors::unplaceable(cx.view, cx.tick, cx.job.id, &changes);
    let mut misfits = BTreeSet::new();
    for replica in choices.iter().filter(stops_task).map(|(at, _)| &replicas[*at]) {
        if let Some(why) = unplaceable.get(&replica.slot.id) {
            turns.no_room(format!(
                "task {} keeps running, because its successor fits on no node: {why}",
                replica.primary.id
            ));
            misfits.insert(footprint(replica));
        }
    }
    misfits
}
