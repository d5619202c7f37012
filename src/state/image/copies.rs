//! Which nodes have the images of a namespace.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{ContainerSpec, JobSpec, Name, Node, NodeId, NodeStatus, RuntimeKind, registry};

use crate::{Resource, State, pb::ImageCopy};

impl Resource for ImageCopy {
    const KIND: u32 = 111;

    fn key(&self) -> String {
        format!("{}{:010}", image_key(self), self.node)
    }
}

/// What the keys of all copies of an image begin with.
#[must_use]
pub fn image_key(copy: &ImageCopy) -> String {
    prefix(&copy.namespace, registry::copy_id(&copy.image), &copy.platform)
}

fn prefix(namespace: &str, image_id: &str, platform: &str) -> String {
    format!("{namespace}/{image_id}|{platform}|")
}

/// The records of a container's image.
pub fn of<'a>(
    state: &'a State,
    namespace: &Name,
    container: &ContainerSpec,
) -> impl Iterator<Item = &'a ImageCopy> + use<'a> {
    let prefix = container.copy_id().map(|id| prefix(namespace.as_str(), id, container.platform()));
    prefix.map(|prefix| state.list::<ImageCopy>(&prefix)).into_iter().flatten()
}

/// The node of a copy, if it has the image and can be asked for it.
#[must_use]
pub fn holder<'a>(state: &'a State, copy: &ImageCopy) -> Option<&'a Node> {
    let node = state.node(NodeId(copy.node)).filter(|_| copy.problem.is_empty())?;
    let is_up = node.status == NodeStatus::Ready && node.facts.runtimes.contains_key(&RuntimeKind::Docker);
    is_up.then_some(node)
}

/// The nodes that are known to have all images of a spec.
#[must_use]
pub fn holders_of_all(state: &State, spec: &JobSpec) -> BTreeSet<NodeId> {
    let holders = |container: &ContainerSpec| -> BTreeSet<NodeId> {
        of(state, &spec.namespace, container).filter_map(|copy| Some(holder(state, copy)?.id)).collect()
    };
    let is_recorded = |container: &ContainerSpec| {
        let is_promised = spec.survives_node_loss() && container.copy_id().is_some();
        container.image_id().is_some() || container.image_tag().is_some() || is_promised
    };
    let recorded = spec.containers.values().filter(|container| is_recorded(container));
    recorded.map(|container| holders(container)).reduce(|all, next| &all & &next).unwrap_or_default()
}

/// The copies from which `receiver` can get a container's image.
///
/// A digest does not show which configuration belongs to it, so the nodes' reports decide. One node must not choose what
/// others run: only the configuration that most of them report counts, and none does in a tie.
#[must_use]
pub fn sources<'a>(
    state: &'a State,
    namespace: &Name,
    container: &ContainerSpec,
    receiver: &Node,
) -> Vec<&'a ImageCopy> {
    let has_same_platform = |copy: &&ImageCopy| {
        let node = state.node(NodeId(copy.node));
        !copy.platform.is_empty() || node.is_some_and(|node| node.facts.arch == receiver.facts.arch)
    };
    let mut by_configuration: BTreeMap<&str, Vec<&ImageCopy>> = BTreeMap::new();
    for copy in of(state, namespace, container).filter(has_same_platform) {
        if !copy.configuration.is_empty() {
            by_configuration.entry(&copy.configuration).or_default().push(copy);
        }
    }
    let mut groups: Vec<Vec<&ImageCopy>> = by_configuration.into_values().collect();
    groups.sort_by_key(Vec::len);
    let mut largest = groups.pop().unwrap_or_default();
    let is_tied = groups.last().is_some_and(|next| next.len() == largest.len());
    largest.retain(|copy| !is_tied && holder(state, copy).is_some_and(|node| node.id != receiver.id));
    largest
}
