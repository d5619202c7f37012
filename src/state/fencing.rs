//! Where a fenced task could be succeeded, which decides whether it outlasts its lease (ADR 0066).

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{ClusterVersion, Node, NodeId, NodeStatus, Task, TaskId};

use crate::{
    State,
    pb::VolumeRecord,
    volume::{self, CopyRole, copies, groups::Group, locations},
};

/// The other nodes on which a successor of a fenced task could start without a user: those with a standby copy of its
/// data. `None` if no data ties it to its node, or that node knows only the leader's lease.
#[must_use]
pub fn successors(state: &State, task: &Task) -> Option<BTreeSet<NodeId>> {
    let home = state.node_of(task).filter(|_| state.needs_lease(task))?;
    let job = state.job(task.job)?;
    let is_supported = state.has_stacks() && home.facts.supports(ClusterVersion::V4);
    if !is_supported || !state.is_bound_to_node(task) {
        return None;
    }
    let data: Vec<&VolumeRecord> = volume::mounted_by(state, task)
        .filter_map(|name| state.volume(job.namespace.as_str(), &name))
        .map(|record| locations::holder(state, record).unwrap_or(record))
        .filter(|record| record.home() == Some(home.name.as_str()))
        .collect();
    // An incomplete copy counts, because it can be completed before the node's next grant.
    let standby = data.iter().flat_map(|record| copies::of(state, record.spec(), CopyRole::Standby));
    let nodes = standby.filter_map(|copy| volume::node(state, copy.home()?)).map(|node| node.id);
    (!data.is_empty()).then(|| nodes.filter(|node| *node != home.id).collect())
}

/// The [`successors`] that a grant names for each task of a node.
pub fn successors_on(state: &State, node: NodeId) -> impl Iterator<Item = (TaskId, BTreeSet<u32>)> {
    let wanted = state.tasks_on(node).filter(|task| task.is_live());
    wanted
        .filter_map(move |task| Some((task.id, successors(state, task)?.iter().map(|node| node.0).collect())))
}

/// Whether a task on a live node keeps running without a quorum, if only the nodes that are alive can confirm it.
#[must_use]
pub fn outlasts_quorum(state: &State, task: &Task, is_alive: impl Fn(NodeId) -> bool) -> bool {
    let confirms =
        |node: NodeId| is_alive(node) && state.node(node).is_some_and(|node| can_confirm(state, node));
    !state.needs_lease(task) || successors(state, task).is_some_and(|nodes| nodes.into_iter().all(confirms))
}

/// Confirmations travel between network daemons, which only the overlay has.
fn can_confirm(state: &State, node: &Node) -> bool {
    state.network_settings().is_overlay() && node.facts.supports(ClusterVersion::V4)
}

/// Whether a task on a down node runs on for good if that is only cut off. A node that the leader hears does not confirm it.
#[must_use]
pub fn may_run_on(state: &State, task: &Task) -> bool {
    let is_unheard = |node: NodeId| state.node(node).is_some_and(|node| node.status == NodeStatus::Down);
    state.is_lost(task) && (state.fencing_delay(task).is_none() || outlasts_quorum(state, task, is_unheard))
}

/// What a user must know before other data takes the place of a volume, if one of its tasks [`may_run_on`].
#[must_use]
pub fn overlap_warning(state: &State, namespace: &str, volume: &str) -> Option<String> {
    let group = Group::containing(state, namespace, volume);
    let tasks = Some(group.unfenced_tasks(state)).filter(|tasks| !tasks.is_empty())?.join(", ");
    Some(format!(
        "if node {} is only cut off, it still runs {tasks}: make sure that it is off",
        group.node()?
    ))
}

/// From when the tasks of a down node count as lost: its verdict, or a later confirmation by the node of one of `copies`.
#[must_use]
pub fn lost_at(home: &Node, copies: &[&VolumeRecord]) -> Timestamp {
    let confirmations = copies.iter().map(|copy| Timestamp::from_millis(copy.confirmed_ms));
    confirmations.fold(home.status_since, Timestamp::max)
}
