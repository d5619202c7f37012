//! Chooses the slots to remove when scaling down.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_model::{NodeId, Slot, Task, update::MIN_HEALTHY};
use quorate_state::{State, pb::DeploymentStatus};

use crate::{
    Tick,
    slot::{SlotTasks, is_lost},
};

/// The cost of removing a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    /// No placed task.
    Nothing,
    /// A task that is not running yet.
    Start,
    /// A task that runs at the moment, but crashed a short while ago or is on a silent node.
    Unreliable,
    /// A running task of a version whose deployment has failed, or has yet to find it healthy.
    Unproven,
    /// A running task that a rollback or a drain would replace anyway.
    Leaving,
    /// Any other running task.
    Work,
}

/// `count` slots to close in this order: unplaced, not running, unreliable, unproven, about to be replaced, surplus to the spread, the last copy
/// on the most crowded node, then the highest slot. If `checks` is set, a task must pass them to count as running.
pub(crate) fn victims(
    view: &State,
    tick: &Tick<'_>,
    slots: &[SlotTasks<'_>],
    count: usize,
    checks: bool,
) -> BTreeSet<Slot> {
    if count == 0 {
        return BTreeSet::new();
    }
    let mut ranked: Vec<(Loss, Option<NodeId>, Slot)> =
        slots.iter().map(|slot| rank(view, tick, slot, checks)).collect();
    // Rank each node's replicas, most valuable first. A high rank means a crowded node.
    ranked.sort_unstable_by_key(|(loss, _, slot)| (Reverse(*loss), *slot));
    let spec = slots.first().and_then(|slot| view.job(slot.tasks.first()?.job)?.spec());
    // Others know named replicas by their numbers, so the highest go first, as under Compose.
    let is_numbered = spec.is_some_and(|spec| spec.replica_name().is_some());
    let mut copies: BTreeMap<NodeId, u32> = BTreeMap::new();
    let mut order: Vec<_> = ranked
        .into_iter()
        .map(|(loss, node, slot)| {
            let copy = node.filter(|_| !is_numbered).map_or(0, |node| {
                let copy = copies.entry(node).or_default();
                *copy += 1;
                *copy
            });
            (loss, Reverse(copy), Reverse(slot), node)
        })
        .collect();
    order.sort_unstable();
    if let Some(spec) = spec {
        crate::keep_spread::reorder(spec, &mut order, |(loss, _, _, node)| {
            (*loss, node.and_then(|id| view.node(id)).map(|node| &**node))
        });
    }
    order.into_iter().take(count).map(|(_, _, Reverse(slot), _)| slot).collect()
}

fn rank(view: &State, tick: &Tick<'_>, slot: &SlotTasks<'_>, checks: bool) -> (Loss, Option<NodeId>, Slot) {
    let placed =
        slot.tasks.iter().filter(|task| task.is_live() && task.node.is_some() && !is_lost(view, task));
    let losses = placed.map(|task| (loss(view, tick, task, checks), task.node));
    let (loss, node) = losses.max().unwrap_or((Loss::Nothing, None));
    (loss, node, slot.id)
}

fn loss(view: &State, tick: &Tick<'_>, task: &Task, checks: bool) -> Loss {
    if !view.is_available(task, checks) {
        return Loss::Start;
    }
    if task.tracking.crash_streak().is_some() || tick.suspects(task) {
        return Loss::Unreliable;
    }
    if is_unproven(view, tick, task) {
        return Loss::Unproven;
    }
    let outdated = view.job(task.job).filter(|job| !job.is_current(task.version));
    let rolled_back = outdated.is_some_and(|job| job.also_current.iter().any(|older| *older < task.version));
    let draining = view.node_of(task).is_some_and(|node| node.drain.is_some());
    if rolled_back || draining { Loss::Leaving } else { Loss::Work }
}

fn is_unproven(view: &State, tick: &Tick<'_>, task: &Task) -> bool {
    let Some(job) = view.job(task.job) else { return false };
    let update =
        view.deployment(job).filter(|one| one.is_open() && !one.initial && task.version.0 >= one.version);
    let (Some(update), Some(spec)) = (update, job.spec()) else { return false };
    let min_healthy = view.update_policy(job, spec).min_healthy.unwrap_or(MIN_HEALTHY);
    let ready_for = tick.moment(view).since(task.tracking.ready_changed);
    update.status() == DeploymentStatus::Failed || ready_for < min_healthy
}
