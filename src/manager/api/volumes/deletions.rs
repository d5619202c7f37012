//! The deleted volumes whose data is still on a node.

use std::collections::{BTreeMap, BTreeSet};

use quorate_state::{State, pb::NodeStorage, volume::is_ready};
use quorate_wire::{agent::NodeVolume, api::VolumeDeletion};

const MAX_LISTED: usize = 1_000;

/// Those of `namespace` that are `wanted`, by name. Volumes that had the same name share an entry.
pub(in crate::api) fn list(
    view: &State,
    namespace: &str,
    wanted: impl Fn(&NodeVolume) -> bool,
) -> Vec<VolumeDeletion> {
    let mut nodes_by_name: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for storage in view.list::<NodeStorage>("") {
        // The data of a location stays, so there is nothing to wait for.
        let erased =
            storage.deleting.iter().filter(|volume| volume.location.is_empty() || volume.copy.is_some());
        for volume in erased.filter(|volume| volume.namespace == namespace && wanted(volume)) {
            nodes_by_name.entry(&volume.name).or_default().insert(&storage.node);
        }
    }
    let describe = |(name, nodes): (&str, BTreeSet<&str>)| {
        let (erasing_nodes, waiting_nodes) =
            nodes.into_iter().map(str::to_owned).partition(|node| is_ready(view, node));
        VolumeDeletion { name: name.to_owned(), waiting_nodes, erasing_nodes }
    };
    nodes_by_name.into_iter().take(MAX_LISTED).map(describe).collect()
}
