//! The identity of a container.

#[cfg(any(test, feature = "test-util"))]
pub mod testing;

use std::fmt;
use std::sync::Arc;

use quorate_model::{Epoch, JobVersion, Name, Slot, TaskId};

/// The node and cluster that own a container. Several agents can share one engine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    /// The cluster's identity.
    pub cluster: Arc<str>,
    /// The node's name.
    pub node: Name,
}

impl Owner {
    /// The start of the names of the cluster's containers and networks.
    pub(crate) fn prefix(&self) -> String {
        // Use the random end of the ULID. Its start is a timestamp.
        let cluster = &self.cluster;
        format!(
            "quorate-{}",
            cluster.get(cluster.len().saturating_sub(8)..).unwrap_or(cluster).to_ascii_lowercase()
        )
    }
}

/// The permanent identity of a task's container, used in its name, labels and directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unit {
    /// The owning node.
    pub owner: Owner,
    /// The cluster's epoch in which it was created; task ids repeat after a disaster recovery.
    pub epoch: Epoch,
    /// Its task.
    pub task: TaskId,
    /// Its name in the job.
    pub container: Name,
    /// Namespace of its job.
    pub namespace: Name,
    /// Its job.
    pub job: Name,
    /// Version of its job.
    pub version: JobVersion,
    /// The replica's slot.
    pub slot: Slot,
}

impl Unit {
    /// Another container of the same task.
    #[must_use]
    pub fn sibling(&self, container: &Name) -> Self {
        Self { container: container.clone(), ..self.clone() }
    }

    /// Whether both identify the same container, ignoring the epoch.
    #[must_use]
    pub fn is_same_task(&self, other: &Self) -> bool {
        Self { epoch: self.epoch, ..other.clone() } == *self
    }
}

impl fmt::Display for Unit {
    /// `quorate-<cluster, short>-<epoch>-t<id>-<container>`: unique on a machine, legal as a container's name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}", self.owner.prefix(), self.epoch, self.task, self.container)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unit::testing::unit;

    #[test]
    fn names_are_those_of_the_architecture() {
        assert_eq!(unit(42).to_string(), "quorate-q69g5fav-1-t42-main");
    }

    #[test]
    fn another_epoch_is_the_same_task_and_another_version_is_not() {
        assert!(unit(1).is_same_task(&Unit { epoch: Epoch(2), ..unit(1) }));
        assert!(!unit(1).is_same_task(&Unit { version: JobVersion(2), ..unit(1) }));
    }
}
