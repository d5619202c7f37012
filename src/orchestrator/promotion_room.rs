//! The room that tasks would need beside their standby copies, which automatic moves leave free, and give back.

use std::collections::BTreeMap;

use quorate_model::{JobSpec, Node, NodeId, NodeStatus, Resources, SlotRole, Task};
use quorate_state::{
    State,
    pb::VolumeRecord,
    volume::{self, standby},
};

/// By the node of the copies, and then by the node whose loss would bring the tasks there.
pub(crate) struct PromotionRoom(BTreeMap<NodeId, BTreeMap<NodeId, Resources>>);

impl PromotionRoom {
    pub(crate) fn of(view: &State) -> Self {
        let mut needs: BTreeMap<NodeId, BTreeMap<NodeId, Resources>> = BTreeMap::new();
        if view.count::<VolumeRecord>() == 0 {
            return Self(needs);
        }
        for task in view.tasks().filter(|task| view.needs_lease(task)) {
            let target = standby::copy_for(view, task).and_then(|copy| volume::node(view, copy.home()?));
            if let (Some(spec), Some(home), Some(target)) = (lasting_spec(view, task), task.node, target) {
                let need = needs.entry(target.id).or_default().entry(home).or_default();
                *need = need.plus(spec.reserve());
            }
        }
        Self(needs)
    }

    /// Whether a failover that fits on `node` would no longer fit beside a task of this size.
    pub(crate) fn is_taken_by(&self, view: &State, node: &Node, reserve: Resources) -> bool {
        let free = node.facts.allocatable().minus(view.usage(node.id));
        let mut needs = self.0.get(&node.id).into_iter().flat_map(BTreeMap::values);
        needs.any(|need| need.fits(free) && !need.plus(reserve).fits(free))
    }

    /// Whether a future failover does not fit on `node`, but would without a task of this size.
    pub(crate) fn is_blocked_by(&self, view: &State, node: &Node, reserve: Resources) -> bool {
        let free = node.facts.allocatable().minus(view.usage(node.id));
        let is_up = |home: NodeId| view.node(home).is_some_and(|home| home.status == NodeStatus::Ready);
        let mut needs = self.0.get(&node.id).into_iter().flatten();
        needs.any(|(home, need)| is_up(*home) && !need.fits(free) && need.fits(free.plus(reserve)))
    }
}

/// The spec of a task that needs room for good. A copy should not move for an update or a batch.
pub(crate) fn lasting_spec<'a>(view: &'a State, task: &Task) -> Option<&'a JobSpec> {
    let is_replica = task.is_live() && task.tracking.role == SlotRole::Primary;
    view.spec_of(task).filter(|spec| is_replica && !spec.kind.is_batch()).map(AsRef::as_ref)
}
