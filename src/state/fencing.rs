//! Where a fenced task could be succeeded, which decides whether it outlasts its lease (ADR 0066).

pub mod stranded;

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::time::Timestamp;
use quorate_model::{JobSpec, Node, NodeId, NodeStatus, Task, TaskId};

use crate::{
    State,
    feature::{AgentFeatures as _, Feature},
    pb::VolumeRecord,
    volume::{self, CopyRole, copies, groups::Group, locations, standby::shutdown},
};

/// The other nodes on which a successor of a fenced task could start without a user: those with a standby copy of its
/// data. `None` if only the leader's lease counts: no data ties it to its node, it has neither the promise nor a standby
/// copy, or its node is too old.
#[must_use]
pub fn successors(state: &State, task: &Task) -> Option<BTreeSet<NodeId>> {
    // An incomplete copy counts, because it can be completed before the node's next grant.
    standby_nodes(state, task, |_| true)
}

fn is_complete(copy: &VolumeRecord) -> bool {
    copy.copied_ms > 0
}

/// The volumes on a task's node that have its data.
fn local_data<'a>(state: &'a State, task: &Task) -> Option<Vec<&'a VolumeRecord>> {
    let home = state.node_of(task)?;
    let job = state.job(task.job)?;
    let data = volume::mounted_by(state, task)
        .filter_map(|name| state.volume(job.namespace.as_str(), &name))
        .map(|record| locations::holder(state, record).unwrap_or(record))
        .filter(|record| record.home() == Some(home.name.as_str()));
    Some(data.collect())
}

/// Whether a fenced task that is being assigned needs only a brief fence: the kernel can cut it off, and it can write no data
/// of its own once its standby has taken over (ADR 0079).
pub(crate) fn suffices_briefly(state: &State, task: &Task) -> bool {
    let is_synchronous = |data: Vec<&VolumeRecord>| data.iter().all(|record| record.spec().disk.is_some());
    let can_be_cut_off =
        |spec: &JobSpec| !spec.single_instance() && state.network_need(task.job, spec).address;
    local_data(state, task).is_some_and(is_synchronous)
        && successors(state, task).is_some()
        && state.spec_of(task).is_some_and(|spec| can_be_cut_off(spec))
}

/// Those of the [`successors`] that have a copy which `counts`.
fn standby_nodes(state: &State, task: &Task, counts: fn(&VolumeRecord) -> bool) -> Option<BTreeSet<NodeId>> {
    let home = state.node_of(task).filter(|_| state.needs_lease(task))?;
    let is_supported = state.has(Feature::Fences) && home.facts.has(Feature::Fences);
    if !is_supported || !state.is_bound_to_node(task) {
        return None;
    }
    let data = local_data(state, task)?;
    let standby: Vec<&VolumeRecord> =
        data.iter().flat_map(|record| copies::of(state, record.spec(), CopyRole::Standby)).collect();
    // Unlike the settings, these two do not change while the node is down and cannot learn of it.
    if !task.control().is_fenced() && standby.is_empty() {
        return None;
    }
    let counted = standby.into_iter().filter(|copy| counts(copy));
    let nodes = counted.filter_map(|copy| volume::node(state, copy.home()?)).map(|node| node.id);
    (!data.is_empty()).then(|| nodes.filter(|node| *node != home.id).collect())
}

/// The [`successors`] that a grant names for each task of a node.
pub fn successors_on(state: &State, node: NodeId) -> impl Iterator<Item = (TaskId, BTreeSet<u32>)> {
    // A briefly fenced task that no grant names is cut off, which would end its connections while it stops.
    let is_stopping_briefly = |task: &Task| task.holds_resources() && task.control().has_brief_fence();
    let wanted = state.tasks_on(node).filter(move |task| task.is_live() || is_stopping_briefly(task));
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
    state.network_settings().is_overlay() && node.facts.has(Feature::Fences)
}

/// For each node, the down nodes of whose data it has only incomplete standby copies. It keeps confirming their tasks.
///
/// One complete copy rules a pair out, because any confirmation between two nodes postpones every promotion between them.
#[must_use]
pub fn incomplete_sources(state: &State) -> BTreeMap<NodeId, BTreeSet<u32>> {
    let mut sources = BTreeMap::<NodeId, BTreeSet<u32>>::new();
    if state.down_nodes.is_empty() || !state.has(Feature::Fences) {
        return sources;
    }
    let node_of = |record: &VolumeRecord| volume::node(state, record.home()?).map(|node| node.id);
    let pair_of = |copy: &VolumeRecord| {
        let of = copy.spec().copy.as_ref().filter(|of| of.role() == CopyRole::Standby)?;
        let source = node_of(state.volume(&copy.spec().namespace, &of.volume)?);
        node_of(copy).zip(source.filter(|source| state.down_nodes.contains(source)))
    };
    let mut has_complete_copy = BTreeMap::<(NodeId, NodeId), bool>::new();
    for copy in state.list::<VolumeRecord>("") {
        if let Some(pair) = pair_of(copy) {
            *has_complete_copy.entry(pair).or_default() |= is_complete(copy);
        }
    }
    has_complete_copy.retain(|_, has_one| !*has_one);
    for (witness, source) in has_complete_copy.into_keys() {
        sources.entry(witness).or_default().insert(source.0);
    }
    sources
}

/// Whether a fenced task on a down node may run on for good, because no node with a complete copy is certain to refuse it.
pub(crate) fn outlasts_fence(state: &State, task: &Task) -> bool {
    if !state.is_lost(task) || !task.holds_resources() {
        return false;
    }
    let is_halted =
        state.node_of(task).is_some_and(|home| shutdown::of_node(state, home.name.as_str()).is_some());
    let may_confirm = |node: NodeId| {
        state.node(node).is_some_and(|node| node.status == NodeStatus::Down && can_confirm(state, node))
    };
    !is_halted
        && standby_nodes(state, task, is_complete).is_some_and(|nodes| nodes.into_iter().all(may_confirm))
}

/// Whether a task on a down node may run on for good if that is only cut off.
#[must_use]
pub fn may_run_on(state: &State, task: &Task) -> bool {
    state.is_lost(task) && (state.fencing_delay(task).is_none() || outlasts_fence(state, task))
}

/// What a user must know before other data takes the place of a volume, if one of its tasks [`may_run_on`].
#[must_use]
pub fn overlap_warning(state: &State, namespace: &str, volume: &str) -> Option<String> {
    let group = Group::containing(state, namespace, volume);
    let tasks = Some(group.unfenced_tasks(state)).filter(|tasks| !tasks.is_empty())?.join(", ");
    let node = group.node()?;
    let warning = format!("if node {node} is only cut off, it still runs {tasks}: make sure that it is off");
    let blocks_successor = group.tasks(state).into_iter().any(|task| outlasts_fence(state, task));
    Some(if blocks_successor {
        format!("{warning}, then let the successor start with quorate node rm --force {node}")
    } else {
        warning
    })
}

/// From when the tasks of a down node count as lost: its verdict, or a later confirmation by the node of one of `copies`.
#[must_use]
pub fn lost_at(home: &Node, copies: &[&VolumeRecord]) -> Timestamp {
    let confirmations = copies.iter().map(|copy| Timestamp::from_millis(copy.confirmed_ms));
    confirmations.fold(home.status_since, Timestamp::max)
}
