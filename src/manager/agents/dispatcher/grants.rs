//! What a node may fetch for tasks that it does not have yet.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use quorate_base::sync::lock;
use quorate_model::{JobSpec, Node, NodeId, TaskId};
use quorate_state::State;

use super::Dispatcher;

/// What a node may fetch of a job version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    /// Its images, project files and registry logins.
    Images,
    /// Its secrets and configs too.
    Everything,
}

#[derive(Default)]
pub(super) struct Grants {
    issued: u64,
    by_id: BTreeMap<TaskId, (NodeId, Arc<JobSpec>, Extent)>,
}

/// Lets a node act as if it had a task with this ID, until it is dropped.
pub(crate) struct Grant {
    pub(crate) id: TaskId,
    all: Arc<Mutex<Grants>>,
}

impl Drop for Grant {
    fn drop(&mut self) {
        lock(&self.all).by_id.remove(&self.id);
    }
}

impl Dispatcher {
    pub(crate) fn grant(&self, node: NodeId, spec: Arc<JobSpec>, extent: Extent) -> Grant {
        let mut grants = lock(&self.grants);
        // Real tasks count upwards.
        let id = TaskId(u64::MAX - grants.issued);
        grants.issued += 1;
        grants.by_id.insert(id, (node, spec, extent));
        Grant { id, all: self.grants.clone() }
    }

    /// The spec of a node's task or grant, if the node may fetch that much of it.
    pub(crate) fn entitlement(
        &self,
        view: &State,
        node: &Node,
        id: TaskId,
        wanted: Extent,
    ) -> Option<Arc<JobSpec>> {
        let Some(task) = view.task(id) else {
            let (granted_to, spec, extent) = lock(&self.grants).by_id.get(&id).cloned()?;
            return (granted_to == node.id && extent >= wanted).then_some(spec);
        };
        let is_needed = if wanted == Extent::Everything { task.is_live() } else { task.holds_resources() };
        view.spec_of(task).filter(|_| is_needed && task.node == Some(node.id)).cloned()
    }
}
