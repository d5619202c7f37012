//! Finds what needs reconciling after a state change.

use std::collections::BTreeSet;

use imbl::ordmap::DiffItem;
use quorate_model::{JobId, NodeId, SlotRole, Task, TaskId};

use crate::{State, pb::Deployment};

/// The differences between two states.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Touched {
    /// The jobs that changed, or whose deployment, tasks or tasks' nodes did.
    pub jobs: BTreeSet<JobId>,
    /// Whether a node or its storage changed.
    pub nodes: bool,
    /// Whether a task released its resources, other than to its successor.
    pub released: bool,
}

impl State {
    /// What changed since `before`. `None` if anything may be affected, because the settings changed.
    ///
    /// The cost is proportional to the change, because structure shared by both states is skipped.
    #[must_use]
    pub fn touched_since(&self, before: &Self) -> Option<Touched> {
        if before.settings() != self.settings() || before.preemption_enabled() != self.preemption_enabled() {
            return None;
        }
        let mut touched = Touched::default();
        for (node, _) in before.nodes.diff(&self.nodes).map(latest) {
            touched.nodes = true;
            touched.jobs.extend(self.tasks_on(node).map(|task| task.job));
        }
        touched.jobs.extend(before.jobs.diff(&self.jobs).map(|change| latest(change).0));
        touched.jobs.extend(self.changed_since::<Deployment>(before).iter().map(|d| JobId(d.job_id)));
        touched.jobs.extend(self.changed_since::<crate::pb::Rebalance>(before).iter().map(|r| JobId(r.job)));
        touched
            .jobs
            .extend(self.changed_since::<crate::pb::BatchTemplate>(before).iter().map(|t| JobId(t.job)));
        let preparations = self.changed_since::<crate::pb::Preparation>(before);
        touched.jobs.extend(preparations.iter().map(|preparation| JobId(preparation.job)));
        for (id, task) in before.tasks.diff(&self.tasks).map(latest) {
            touched.jobs.insert(task.job);
            let ended =
                task.status.state.is_terminal() && before.task(id).is_some_and(|t| t.holds_resources());
            touched.released =
                touched.released || (ended && (!self.nominees.is_empty() || !self.was_succeeded(task)));
        }
        touched.jobs.extend(self.grants_touched_since(before));
        touched.nodes |= self.storage_changed_since(before);
        touched.nodes |= !self.changed_since::<crate::pb::StrandedTask>(before).is_empty();
        touched.nodes |= !self.changed_since::<crate::pb::DevicePath>(before).is_empty();
        touched.nodes |= self.network_settings() != before.network_settings();
        if !self.changed_since::<crate::pb::NetworkPeer>(before).is_empty() {
            touched.nodes = true;
            let cut_off = self.failing_tunnels().cut_off_nodes();
            touched
                .jobs
                .extend(cut_off.into_iter().flat_map(|node| self.tasks_on(node)).map(|task| task.job));
        }
        Some(touched)
    }

    /// The tasks that were created, updated or deleted since `before`.
    pub fn tasks_changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = TaskId> {
        before.tasks.diff(&self.tasks).map(|change| latest(change).0)
    }

    /// The jobs that were created, updated or deleted since `before`.
    pub fn jobs_changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = JobId> {
        before.jobs.diff(&self.jobs).map(|change| latest(change).0)
    }

    /// The nodes that were created, updated or deleted since `before`.
    pub fn nodes_changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = NodeId> {
        before.nodes.diff(&self.nodes).map(|change| latest(change).0)
    }

    fn was_succeeded(&self, task: &Task) -> bool {
        task.tracking.role == SlotRole::Retired
            || self
                .tasks_of_slot(task.job, task.slot)
                .any(|next| next.is_live() && next.tracking.claim() == task.node)
    }
}

/// The key and the last value of a changed entry.
fn latest<'a, K: Copy, V>(change: DiffItem<'a, 'a, K, V>) -> (K, &'a V) {
    match change {
        DiffItem::Add(key, value)
        | DiffItem::Remove(key, value)
        | DiffItem::Update { new: (key, value), .. } => (*key, value),
    }
}
