//! Assigns devices by ID. A device is taken while the task that lists it holds resources, so nothing releases it.

use std::collections::BTreeMap;

use quorate_model::{
    Node, NodeId, Task, TaskId, Tracking,
    device::{AssignedDevice, Device},
};

use crate::State;

impl State {
    /// The task that holds each device of a node, by kind and ID.
    #[must_use]
    pub fn device_holders(&self, node: NodeId) -> BTreeMap<(&str, &str), TaskId> {
        let tasks = self.holding_devices.range((node, TaskId(0))..=(node, TaskId(u64::MAX)));
        let mut holders = BTreeMap::new();
        for task in tasks.filter_map(|(_, id)| self.task(*id)) {
            holders.extend(task.tracking.devices().iter().map(|one| ((&*one.kind, &*one.id), task.id)));
        }
        holders
    }

    /// The devices that no task holds, in the order in which the agent lists them.
    #[must_use]
    pub fn free_devices<'a>(&self, node: &'a Node) -> Vec<&'a Device> {
        let taken = self.device_holders(node.id);
        node.facts.devices.iter().filter(|one| !taken.contains_key(&(&*one.kind, &*one.id))).collect()
    }

    /// Chooses a task's devices; `None` if the node has too few.
    pub(crate) fn choose_devices(&self, task: &Task, node: NodeId) -> Option<Vec<AssignedDevice>> {
        let containers = &self.spec_of(task)?.containers;
        let mut chosen = Vec::new();
        if containers.values().all(|container| container.options.resources.is_none()) {
            return Some(chosen);
        }
        let mut free = self.free_devices(self.node(node)?);
        for (name, container) in containers {
            for kind in container.devices().flat_map(|(kind, count)| (0..count).map(move |_| kind)) {
                let id = free.remove(free.iter().position(|one| one.kind == kind)?).id.clone();
                chosen.push(AssignedDevice { container: name.to_string(), kind: kind.to_owned(), id });
            }
        }
        Some(chosen)
    }

    /// Adds a task to the index of device holders, or removes it.
    pub(crate) fn index_devices(&mut self, task: &Task, node: NodeId, add: bool) {
        if task.tracking.devices().is_empty() {
            return;
        }
        if add {
            self.holding_devices.insert((node, task.id));
        } else {
            self.holding_devices.remove(&(node, task.id));
        }
    }
}

/// Records the result of [`State::choose_devices`].
pub(crate) fn record(tracking: Tracking, devices: Vec<AssignedDevice>) -> Tracking {
    if devices.is_empty() { tracking } else { tracking.with_hints(|hints| hints.devices = devices) }
}
