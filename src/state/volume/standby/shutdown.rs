//! Final standby copies: those that were updated after a shutdown had stopped the tasks.
//!
//! A copy names the shutdown during which it was updated. The node's return ends that shutdown, and with it every claim
//! that a copy is final, before the node gets a lease or an assignment.

use quorate_model::{Node, NodeCondition};

use super::Set;
use crate::{
    Rejection, State,
    apply::Transaction,
    pb::{LastUpdate, NodeShutdown, NodeStorage, ShutdownReport, StandbyReport, VolumeRecord},
    volume::{self, groups::Group, storage_of, transfers::stale},
};

/// Whether a node is shutting down, or was when it went down.
#[must_use]
pub fn is_announced(node: &Node) -> bool {
    node.facts.conditions.contains_key(&NodeCondition::ShuttingDown)
}

/// The shutdown for which a node has stopped its tasks.
#[must_use]
pub fn of_node(state: &State, node: &str) -> Option<NodeShutdown> {
    state.get::<NodeStorage>(node)?.shutdown
}

/// The updates of a set since the tasks of its group have stopped for a shutdown. `None` if they have not.
#[must_use]
pub fn progress(state: &State, group: &Group<'_>, set: &Set<'_>) -> Option<LastUpdate> {
    let shutdown_revision = of_node(state, group.node()?)?.revision;
    let recorded = set.copies.first().and_then(|copy| copy.last_update);
    let current = recorded.filter(|update| update.shutdown_revision == shutdown_revision);
    Some(current.unwrap_or(LastUpdate { shutdown_revision, ..LastUpdate::default() }))
}

/// Whether a set has every write up to the shutdown of the group's node, which has not been heard from since.
#[must_use]
pub fn is_final(state: &State, group: &Group<'_>, set: &Set<'_>) -> bool {
    let is_released =
        || set.is_in_sync() && volume::disks::of_group(state, group).is_some_and(|pair| pair.is_released);
    set.lacks(group).is_none()
        && progress(state, group, set).is_some_and(|update| update.is_final || is_released())
}

/// Whether a set is final, and no task can have written since. After a boot, only a single instance waits for the leader.
#[must_use]
pub fn is_lossless<'a>(state: &'a State, group: &Group<'a>, set: &Set<'_>) -> bool {
    is_final(state, group, set)
        && group.placed_tasks(state).into_iter().all(|task| state.fencing_delay(task).is_some())
}

/// What a copy remembers of a shutdown after this attempt to update it.
pub(super) fn last_update(copy: &VolumeRecord, report: &StandbyReport) -> Option<LastUpdate> {
    let shutdown_revision = Some(report.shutdown_revision).filter(|revision| *revision > 0)?;
    let earlier = copy.last_update.filter(|update| update.shutdown_revision == shutdown_revision);
    let attempts = earlier.map_or(0, |update| update.attempts).saturating_add(1);
    // An attempt that fails without changing the copy takes nothing from it.
    let stays_final = report.copied_ms.is_none() && earlier.is_some_and(|update| update.is_final);
    let is_final = stays_final || (report.unwritten && report.error.is_empty());
    Some(LastUpdate { shutdown_revision, attempts, is_final })
}

pub(in crate::volume) fn report(tx: &mut Transaction<'_>, report: &ShutdownReport) -> Result<(), Rejection> {
    // Only a registration without the condition ends the shutdown, so a report that outran or outlived it must not count.
    volume::node(tx.state, &report.node).filter(|node| is_announced(node)).ok_or_else(stale)?;
    let storage = storage_of(tx.state, &report.node);
    if storage.shutdown.is_none_or(|known| known.incarnation != report.incarnation) {
        let shutdown = NodeShutdown { incarnation: report.incarnation, revision: tx.edit.at.0 };
        tx.put(NodeStorage { shutdown: Some(shutdown), ..storage });
    }
    Ok(())
}

/// Ends the shutdown of a node that has registered again, unless it is still shutting down.
pub(crate) fn note_registration(state: &mut State, node: &Node) {
    if !is_announced(node) && of_node(state, node.name.as_str()).is_some() {
        state.put_unwatched(NodeStorage { shutdown: None, ..storage_of(state, node.name.as_str()) });
    }
}
