//! Chooses the slots to remove when scaling down.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_base::time::Timestamp;
use quorate_model::{NodeId, Slot, Task, update::MIN_HEALTHY};
use quorate_state::{State, pb::DeploymentStatus};

use crate::{
    Tick,
    slot::{SlotTasks, is_draining, is_lost},
};

/// The cost of removing a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    /// No placed task.
    Nothing,
    /// A task that is not running yet.
    Start,
    /// A task that crashed a short while ago, and has been up again since this time. The latest is the likeliest to crash again.
    Recovering(Reverse<Timestamp>),
    /// A task on a silent node.
    Silent,
    /// A running task of a version whose deployment has failed, or has yet to find it healthy.
    Unproven,
    /// A running task that a rollback or a drain would replace anyway.
    Leaving,
    /// Any other running task.
    Work,
}

/// A slot's place in the order of removal. The fields are compared in order, and the least goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RemovalOrder {
    loss: Loss,
    /// The replica's number among those on its node, counted from the most valuable. A high one means a crowded node.
    copy: Reverse<u32>,
    slot: Reverse<Slot>,
    /// Never decides, because the slots differ.
    node: Option<NodeId>,
}

/// `count` slots to close: by [`Loss`], then those surplus to the spread, then the last copy on the most crowded node, then
/// the highest slot. If `checks` is set, a task must pass them to count as running.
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
    let spec = slots.first().and_then(|slot| view.job(slot.tasks.first()?.job)?.spec());
    let mut order: Vec<RemovalOrder> = slots.iter().map(|slot| rank(view, tick, slot, checks)).collect();
    // Others know named replicas by their numbers, so the highest go first, as under Compose.
    let is_numbered = spec.is_some_and(|spec| spec.replica_name().is_some());
    if !is_numbered {
        number_copies(&mut order);
    }
    order.sort_unstable();
    if let Some(spec) = spec {
        crate::keep_spread::reorder(spec, &mut order, |replica| {
            (replica.loss, replica.node.and_then(|id| view.node(id)).map(|node| &**node))
        });
    }
    order.into_iter().take(count).map(|replica| replica.slot.0).collect()
}

/// Numbers each node's replicas, the most valuable and then the lowest slot first.
fn number_copies(replicas: &mut [RemovalOrder]) {
    replicas.sort_unstable_by_key(|replica| (Reverse(replica.loss), replica.slot.0));
    let mut copies: BTreeMap<NodeId, u32> = BTreeMap::new();
    for replica in replicas {
        let Some(node) = replica.node else { continue };
        let copy = copies.entry(node).or_default();
        *copy += 1;
        replica.copy = Reverse(*copy);
    }
}

/// Ranks a slot by its most valuable task.
fn rank(view: &State, tick: &Tick<'_>, slot: &SlotTasks<'_>, checks: bool) -> RemovalOrder {
    let placed =
        slot.tasks.iter().filter(|task| task.is_live() && task.node.is_some() && !is_lost(view, task));
    let losses = placed.map(|task| (loss(view, tick, task, checks), task.node));
    let (loss, node) = losses.max().unwrap_or((Loss::Nothing, None));
    RemovalOrder { loss, copy: Reverse(0), slot: Reverse(slot.id), node }
}

fn loss(view: &State, tick: &Tick<'_>, task: &Task, checks: bool) -> Loss {
    if !view.is_available(task, checks) {
        return Loss::Start;
    }
    if task.tracking.crash_streak().is_some() {
        let up_since = if checks { task.tracking.ready_changed } else { task.tracking.running_changed };
        return Loss::Recovering(Reverse(up_since));
    }
    if tick.suspects(task) {
        return Loss::Silent;
    }
    if is_unproven(view, tick, task) {
        return Loss::Unproven;
    }
    let outdated = view.job(task.job).filter(|job| !job.is_current(task.version));
    let rolled_back = outdated.is_some_and(|job| job.also_current.iter().any(|older| *older < task.version));
    if rolled_back || is_draining(view, task) { Loss::Leaving } else { Loss::Work }
}

fn is_unproven(view: &State, tick: &Tick<'_>, task: &Task) -> bool {
    let Some(job) = view.job(task.job) else { return false };
    let Some(deployment) = view.deployment(job) else { return false };
    let is_open_update = deployment.is_open() && !deployment.initial;
    let created_the_task = task.version.0 >= deployment.version;
    if !is_open_update || !created_the_task {
        return false;
    }
    let Some(spec) = job.spec() else { return false };
    let min_healthy = view.update_policy(job, spec).min_healthy.unwrap_or(MIN_HEALTHY);
    let ready_for = tick.moment(view).since(task.tracking.ready_changed);
    deployment.status() == DeploymentStatus::Failed || ready_for < min_healthy
}
