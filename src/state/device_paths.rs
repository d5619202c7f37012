//! Which nodes have the device files that jobs name in `devices`. The leader asks the nodes, and records their responses.

use quorate_model::{JobSpec, Node, NodeId};

use crate::{
    Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{DeviceOperation, DevicePath},
    resource::Kind,
};

pub(crate) const KINDS: &[Kind] = &[Kind::of::<DevicePath>()];

impl Resource for DevicePath {
    const KIND: u32 = 135;

    fn key(&self) -> String {
        self.path.clone()
    }
}

/// The device files that limit where a job runs.
#[derive(Debug)]
pub struct DeviceNeeds<'a>(Vec<&'a DevicePath>);

impl<'a> DeviceNeeds<'a> {
    /// Leaves out a path that none of the job's possible nodes has reported. An engine may see what its agent cannot, and
    /// otherwise the engine's error names the path.
    #[must_use]
    pub fn of(state: &'a State, spec: &JobSpec) -> Self {
        let is_possible =
            |id: &u32| state.node(NodeId(*id)).is_some_and(|node| spec.placement.violated_by(node).is_none());
        let records = spec.device_paths().filter_map(|path| state.get::<DevicePath>(path));
        Self(records.filter(|record| record.nodes.iter().any(is_possible)).collect())
    }

    /// Whether any node will do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The first path that `node` lacks.
    #[must_use]
    pub fn missing_on(&self, node: &Node) -> Option<&'a str> {
        let record = self.0.iter().find(|record| record.nodes.binary_search(&node.id.0).is_err())?;
        Some(&record.path)
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &DeviceOperation) -> Result<Receipt, Rejection> {
    for record in &operation.paths {
        if record.nodes.is_empty() {
            tx.delete::<DevicePath>(&record.path);
        } else {
            tx.put(record.clone());
        }
    }
    Ok(Receipt::Done)
}

/// One line for log listings.
pub(crate) fn summary(operation: &DeviceOperation) -> String {
    format!("record the nodes of {} device paths", operation.paths.len())
}
