//! Chooses the slots to remove when scaling down.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_model::{NodeId, Slot};
use quorate_state::State;

use crate::slot::{SlotTasks, is_lost};

/// The cost of removing a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    /// No placed task.
    Nothing,
    /// A task that is not running yet.
    Start,
    /// A running task that a rollback or a drain would replace anyway.
    Leaving,
    /// Any other running task.
    Work,
}

/// `count` slots to close in this order: unplaced, not running, about to be replaced, surplus to the spread, the last copy
/// on the most crowded node, then the highest slot. If `checks` is set, a task must pass them to count as running.
pub(crate) fn victims(view: &State, slots: &[SlotTasks<'_>], count: usize, checks: bool) -> BTreeSet<Slot> {
    if count == 0 {
        return BTreeSet::new();
    }
    let mut ranked: Vec<(Loss, Option<NodeId>, Slot)> =
        slots.iter().map(|slot| rank(view, slot, checks)).collect();
    // Rank each node's replicas, most valuable first. A high rank means a crowded node.
    ranked.sort_unstable_by_key(|(loss, _, slot)| (Reverse(*loss), *slot));
    let mut copies: BTreeMap<NodeId, u32> = BTreeMap::new();
    let mut order: Vec<_> = ranked
        .into_iter()
        .map(|(loss, node, slot)| {
            let copy = node.map_or(0, |node| {
                let copy = copies.entry(node).or_default();
                *copy += 1;
                *copy
            });
            (loss, Reverse(copy), Reverse(slot), node)
        })
        .collect();
    order.sort_unstable();
    if let Some(spec) = slots.first().and_then(|slot| view.job(slot.tasks.first()?.job)?.spec()) {
        crate::keep_spread::reorder(spec, &mut order, |(loss, _, _, node)| {
            (*loss, node.and_then(|id| view.node(id)).map(|node| &**node))
        });
    }
    order.into_iter().take(count).map(|(_, _, Reverse(slot), _)| slot).collect()
}

fn rank(view: &State, slot: &SlotTasks<'_>, checks: bool) -> (Loss, Option<NodeId>, Slot) {
    let placed =
        slot.tasks.iter().filter(|task| task.is_live() && task.node.is_some() && !is_lost(view, task));
    let losses = placed.map(|task| {
        let outdated = view.job(task.job).filter(|job| !job.is_current(task.version));
        let rolled_back =
            outdated.is_some_and(|job| job.also_current.iter().any(|older| *older < task.version));
        let leaving = rolled_back || view.node_of(task).is_some_and(|node| node.drain.is_some());
        let running = if leaving { Loss::Leaving } else { Loss::Work };
        let loss = if view.is_available(task, checks) { running } else { Loss::Start };
        (loss, task.node)
    });
    let (loss, node) = losses.max().unwrap_or((Loss::Nothing, None));
    (loss, node, slot.id)
}
