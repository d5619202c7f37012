//! The table of attachments.
//!
//! There is one for almost every task, so they are not kept as resources, which would take more memory than the tasks do.
//! Snapshots contain them as resources all the same.

use std::sync::Arc;

use imbl::OrdMap;
use quorate_model::{NodeId, Revision, TaskId};
use quorate_proto::common::{NetworkMembership, TaskPort};

use crate::{Stored, pb::NetworkAttachment};

/// How many of a node's newest attachments are searched for an equal [`Layout`].
const SHARING_WINDOW: usize = 16;

/// What the tasks of one job version usually have in common.
#[derive(Debug, PartialEq)]
struct Layout {
    networks: Box<[NetworkMembership]>,
    ports: Box<[TaskPort]>,
}

/// Neither list has floating-point fields.
impl Eq for Layout {}

/// The address and ports that a task holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    /// The task.
    pub task: TaskId,
    /// Its overlay address, or 0.
    pub address: u32,
    /// The stable address of its slot, or 0.
    pub replica_address: u32,
    changed: Revision,
    layout: Arc<Layout>,
}

impl Attachment {
    /// The networks that the task has joined.
    #[must_use]
    pub fn networks(&self) -> &[NetworkMembership] {
        &self.layout.networks
    }

    /// Its ports, with the numbers that the cluster chose.
    #[must_use]
    pub fn ports(&self) -> &[TaskPort] {
        &self.layout.ports
    }

    /// The stored form, for a task on `node`.
    #[must_use]
    pub fn record(&self, node: NodeId) -> NetworkAttachment {
        NetworkAttachment {
            node: node.0,
            task: self.task.0,
            address: self.address,
            networks: self.networks().to_vec(),
            ports: self.ports().to_vec(),
            replica_address: self.replica_address,
        }
    }
}

/// Each node's attachments, in the order of their tasks. A node without any has no entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Attachments(OrdMap<NodeId, Arc<Vec<Attachment>>>);

fn position(on_node: &[Attachment], task: TaskId) -> Result<usize, usize> {
    on_node.binary_search_by_key(&task, |attachment| attachment.task)
}

impl Attachments {
    pub(crate) fn on(&self, node: NodeId) -> &[Attachment] {
        self.0.get(&node).map_or(&[], |on_node| on_node)
    }

    pub(crate) fn get(&self, node: NodeId, task: TaskId) -> Option<&Attachment> {
        let on_node = self.on(node);
        on_node.get(position(on_node, task).ok()?)
    }

    /// All of them, in the order of their keys as resources.
    pub(crate) fn all(&self) -> impl Iterator<Item = (NodeId, &Attachment)> {
        self.0.iter().flat_map(|(node, on_node)| on_node.iter().map(|attachment| (*node, attachment)))
    }

    /// The records of a snapshot.
    pub(crate) fn stored(&self) -> impl Iterator<Item = Stored> {
        self.all().map(|(node, attachment)| Stored::new(attachment.changed, attachment.record(node)))
    }

    pub(crate) fn insert(&mut self, record: NetworkAttachment, changed: Revision) {
        let on_node = Arc::make_mut(self.0.entry(NodeId(record.node)).or_default());
        let layout = Layout { networks: record.networks.into(), ports: record.ports.into() };
        let mut recent = on_node.iter().rev().take(SHARING_WINDOW).map(|other| &other.layout);
        let shared = recent.find(|other| ***other == layout).cloned();
        let attachment = Attachment {
            task: TaskId(record.task),
            address: record.address,
            replica_address: record.replica_address,
            changed,
            layout: shared.unwrap_or_else(|| Arc::new(layout)),
        };
        match position(on_node, attachment.task) {
            Ok(at) => drop(on_node.splice(at..=at, [attachment])),
            Err(at) => {
                // Doubling the capacity would waste up to half of the table.
                on_node.reserve_exact(1);
                on_node.insert(at, attachment);
            }
        }
    }

    pub(crate) fn remove(&mut self, node: NodeId, task: TaskId) -> Option<Attachment> {
        let at = position(self.on(node), task).ok()?;
        let on_node = Arc::make_mut(self.0.get_mut(&node)?);
        let removed = on_node.remove(at);
        if on_node.is_empty() {
            self.0.remove(&node);
        }
        Some(removed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(node: u32, task: u64, network: &str) -> NetworkAttachment {
        let networks = vec![NetworkMembership { name: network.to_owned(), ..Default::default() }];
        NetworkAttachment { node, task, address: 7, networks, ..Default::default() }
    }

    #[test]
    fn records_come_back_in_the_order_of_their_keys_and_share_equal_networks() {
        let mut table = Attachments::default();
        let records = [record(16, 1, "a"), record(2, 256, "a"), record(2, 17, "b"), record(2, 3, "a")];
        for record in &records {
            table.insert(record.clone(), Revision(record.task));
        }
        let mut expected = records.map(|record| Stored::new(Revision(record.task), record));
        expected.sort_by_key(Stored::key);
        assert_eq!(table.stored().collect::<Vec<_>>(), expected);
        let on_node = table.on(NodeId(2));
        assert!(Arc::ptr_eq(&on_node[0].layout, &on_node[2].layout));

        for (node, task) in [(16, 1), (2, 256), (2, 17), (2, 3)] {
            assert_eq!(table.remove(NodeId(node), TaskId(task)).unwrap().task, TaskId(task));
        }
        assert_eq!(table, Attachments::default());
    }
}
