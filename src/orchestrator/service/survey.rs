//! Describes each slot as a [`Replica`], and finds the tasks that break a placement rule.

use std::{cell::LazyCell, collections::BTreeMap};

use quorate_model::{Node, NodeId, Task};
use quorate_state::{Neighbors, placement_group::PlacementGroup};

use super::{Context, replica::Replica, shutdown};
use crate::slot::SlotTasks;

pub(super) fn survey<'a>(context: &Context<'_>, slots: &'a [SlotTasks<'a>]) -> Vec<Replica<'a>> {
    let has_neighbor_rules = context.spec.required_rules().next().is_some();
    let group_node =
        PlacementGroup::of(context.view, context.spec).and_then(|group| group.destination(context.job.id));
    let mut placement = PlacementCheck {
        copies: BTreeMap::new(),
        neighbors: has_neighbor_rules.then(Neighbors::default),
        group_node,
    };
    let cut_off = LazyCell::new(|| context.view.failing_tunnels().cut_off_nodes());
    // Finding those nodes reads all others, so it waits for one that has reported a fault itself.
    let is_cut_off = |node: NodeId| {
        let has_faults = context.view.network_peer(node).is_some_and(|peer| !peer.tunnel_faults.is_empty());
        has_faults && cut_off.contains(&node)
    };
    let describe = |slot: &'a SlotTasks<'a>| {
        let heads = slot.heads();
        let primary = heads.primary;
        let node = context.view.node_of(primary).filter(|_| primary.is_live());
        Replica {
            slot,
            primary,
            surge: heads.surge,
            displaced: heads.displaced,
            ready: context.is_ready(primary) || heads.surge.is_some_and(|surge| context.is_ready(surge)),
            draining: node.is_some_and(|node| node.drain.is_some()),
            misplaced: node.is_some_and(|node| placement.is_misplaced(context, primary, node)),
            is_cut_off: node.is_some_and(|node| is_cut_off(node.id)) && uses_tunnels(context, primary),
            escapes_shutdown: node.is_some_and(|node| shutdown::moves(context, primary, node)),
            change: None,
        }
    };
    slots.iter().map(describe).collect()
}

/// Whether the task's node breaks the constraints by which the task was or would be placed.
pub(super) fn breaks_constraint(context: &Context<'_>, task: &Task) -> bool {
    let placement = context.view.placement_spec(task).zip(context.view.node_of(task));
    placement.is_some_and(|(spec, node)| spec.placement.violated_by(node).is_some())
}

/// Checks a job's live primary tasks, once each and in slot order. On a crowded node, the lowest slots therefore stay.
struct PlacementCheck {
    /// The current tasks seen on each node so far.
    copies: BTreeMap<NodeId, u32>,
    /// `None` unless the job has `distinct` constraints or required rules about other jobs.
    neighbors: Option<Neighbors>,
    /// The node of the job's placement group, if the job can join it.
    group_node: Option<NodeId>,
}

impl PlacementCheck {
    fn is_misplaced(&mut self, context: &Context<'_>, task: &Task, node: &Node) -> bool {
        // A refresh imposes no new rules.
        if context.refresh.is_some() {
            return false;
        }
        // The newest rules reach an outdated task with its update.
        if !context.is_current(task) {
            return breaks_constraint(context, task);
        }
        // The count comes first, because it must see every task.
        self.count_exceeds_limit(context, node)
            || context.spec.placement.violated_by(node).is_some()
            || self.breaks_neighbor_rule(context, task, node)
            || (self.group_node.is_some_and(|home| home != node.id) && !context.view.is_bound_to_node(task))
    }

    /// Counts a task on `node`, and returns whether it is beyond `placement.maxPerNode`.
    fn count_exceeds_limit(&mut self, context: &Context<'_>, node: &Node) -> bool {
        let limit = context.spec.placement.max_per_node;
        if limit == 0 {
            return false;
        }
        let copies = self.copies.entry(node.id).or_default();
        *copies += 1;
        *copies > limit
    }

    fn breaks_neighbor_rule(&mut self, context: &Context<'_>, task: &Task, node: &Node) -> bool {
        let Some(neighbors) = &mut self.neighbors else { return false };
        neighbors.must_leave(context.view, task, context.spec, node)
    }
}

fn uses_tunnels(context: &Context<'_>, task: &Task) -> bool {
    context.view.attachment(task).is_some_and(|attachment| attachment.address != 0)
}
