//! Heartbeat data, kept in the leader's memory for the duration of a session and never replicated.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use prost::Message as _;
use quorate_base::{
    sync::lock,
    time::{Mono, Timestamp},
};
use quorate_model::{NodeId, task::cut};
use quorate_orchestrator::volumes::standby::confirmations::LastConfirmed;
use quorate_wire::{
    agent as pb,
    common::{NodeUsage, TaskProgress},
};

/// The maximum number of usage, progress or orphan entries per node.
const MAX_ENTRIES: usize = 100;
/// The maximum size of a progress or orphan entry.
const MAX_ENTRY_BYTES: usize = 1024;
/// The maximum length of a `host:port` address, in bytes.
const MAX_ADDRESS: usize = 260;

/// One agent's latest heartbeat data.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct HeartbeatData {
    /// Resource usage of the machine and its tasks.
    pub(crate) usage: Option<NodeUsage>,
    /// Progress of starting tasks.
    pub(crate) progress: Vec<TaskProgress>,
    /// Containers that belong to no task.
    pub(crate) orphans: Vec<pb::Orphan>,
    /// The agent's admin port; empty = it has none.
    pub(crate) admin_address: String,
    /// Current problems of the node.
    pub(crate) warnings: Vec<String>,
    /// When the last heartbeat arrived, and its `confirmed_ago_ms`.
    confirmed: Option<(Mono, BTreeMap<u32, u64>)>,
}

/// The latest heartbeat data of all agents.
#[derive(Debug, Default)]
pub(crate) struct HeartbeatCache(Mutex<BTreeMap<NodeId, HeartbeatData>>);

impl HeartbeatCache {
    /// Records a heartbeat, without what it says of tasks that are not the node's own.
    pub(super) fn record(&self, node: NodeId, mut beat: pb::Heartbeat, is_own: impl Fn(u64) -> bool) {
        beat.progress.retain(|task| is_own(task.task_id) && task.encoded_len() <= MAX_ENTRY_BYTES);
        beat.orphans.retain(|orphan| orphan.encoded_len() <= MAX_ENTRY_BYTES);
        let mut nodes = lock(&self.0);
        let data = nodes.entry(node).or_default();
        if let Some(mut usage) = beat.usage {
            usage.tasks.retain(|task| is_own(task.task_id));
            usage.tasks.truncate(MAX_ENTRIES);
            usage.tasks.shrink_to_fit();
            data.usage = Some(usage);
        }
        data.progress = beat.progress;
        data.orphans = beat.orphans;
        let address = cut(&beat.admin_address, MAX_ADDRESS);
        if data.admin_address != address {
            address.clone_into(&mut data.admin_address);
        }
        let warnings = beat.warnings.iter().take(MAX_ENTRIES);
        data.warnings =
            warnings.map(|text| cut(text, quorate_model::node::MAX_CONDITION).to_owned()).collect();
        data.progress.truncate(MAX_ENTRIES);
        data.progress.shrink_to_fit();
        data.orphans.truncate(MAX_ENTRIES);
        data.orphans.shrink_to_fit();
    }

    /// Records how many milliseconds before `now` the node last confirmed tasks of others.
    pub(super) fn record_confirmed(&self, node: NodeId, ago_ms: BTreeMap<u32, u64>, now: Mono) {
        lock(&self.0).entry(node).or_default().confirmed = Some((now, ago_ms));
    }

    /// When `witness` last confirmed a task of `node`, by a heartbeat within `lease`. `now` is one moment on both clocks.
    pub(crate) fn last_confirmed(
        &self,
        witness: NodeId,
        node: NodeId,
        lease: Duration,
        now: (Mono, Timestamp),
    ) -> LastConfirmed {
        let nodes = lock(&self.0);
        let last = nodes.get(&witness).and_then(|data| data.confirmed.as_ref());
        let Some((heard, ago_ms)) = last.filter(|(heard, _)| now.0.since(*heard) < lease) else {
            return LastConfirmed::Unknown;
        };
        let heard_at = now.1.saturating_sub(now.0.since(*heard));
        let confirmed_at =
            ago_ms.get(&node.0).map(|ago| heard_at.saturating_sub(Duration::from_millis(*ago)));
        confirmed_at.map_or(LastConfirmed::Never, LastConfirmed::At)
    }

    /// Drops a node's data when its session ends.
    pub(super) fn forget(&self, node: NodeId) {
        lock(&self.0).remove(&node);
    }

    /// Drops all data.
    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }

    /// The node's latest data; empty without a session.
    pub(crate) fn of(&self, node: NodeId) -> HeartbeatData {
        lock(&self.0).get(&node).cloned().unwrap_or_default()
    }

    /// The used bytes and the size of the node's disk, if it has reported them.
    pub(crate) fn disk(&self, node: NodeId) -> Option<(u64, u64)> {
        let nodes = lock(&self.0);
        nodes.get(&node)?.usage.as_ref().map(|usage| (usage.disk_bytes, usage.disk_capacity_bytes))
    }

    /// The node's current problems, such as an unreachable runtime.
    pub(crate) fn warnings(&self, node: NodeId) -> Vec<String> {
        lock(&self.0).get(&node).map(|data| data.warnings.clone()).unwrap_or_default()
    }

    /// The names of the node's orphans whose slot has another task.
    pub(super) fn replaced_orphans(&self, view: &quorate_state::State, node: NodeId) -> Vec<String> {
        lock(&self.0).get(&node).map(|data| super::orphans::replaced(view, &data.orphans)).unwrap_or_default()
    }

    /// The number of orphan containers that the node reported.
    pub(crate) fn orphans(&self, node: NodeId) -> usize {
        lock(&self.0).get(&node).map_or(0, |data| data.orphans.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_reports_only_on_its_own_tasks() {
        let cache = HeartbeatCache::default();
        let usage = NodeUsage { tasks: vec![Default::default()], ..NodeUsage::default() };
        let progress = [0, 7].map(|task_id| TaskProgress { task_id, ..TaskProgress::default() }).to_vec();
        let beat = pb::Heartbeat { usage: Some(usage), progress, ..pb::Heartbeat::default() };
        cache.record(NodeId(1), beat, |task| task == 7);
        let data = cache.of(NodeId(1));
        assert_eq!((data.usage.unwrap().tasks.len(), data.progress.len()), (0, 1));
    }

    #[test]
    fn a_measurement_stays_and_is_bounded_and_the_rest_is_replaced() {
        let cache = HeartbeatCache::default();
        let node = NodeId(1);
        let usage = NodeUsage { tasks: vec![Default::default(); 500], ..NodeUsage::default() };
        let orphans = vec![pb::Orphan::default(); 300];
        cache.record(node, pb::Heartbeat { usage: Some(usage), orphans, ..pb::Heartbeat::default() }, |_| {
            true
        });
        assert_eq!(
            (cache.of(node).usage.unwrap().tasks.len(), cache.orphans(node)),
            (MAX_ENTRIES, MAX_ENTRIES)
        );
        cache.record(node, pb::Heartbeat::default(), |_| true);
        assert!(cache.of(node).usage.is_some(), "not every heartbeat measures");
        assert_eq!(cache.orphans(node), 0);
        cache.forget(node);
        assert_eq!(cache.of(node), HeartbeatData::default());
    }
}
