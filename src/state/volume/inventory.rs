//! Decides which volumes a node may report although the state does not place them there.
//!
//! A node has such volumes for two reasons: it joined with the data of an earlier cluster, or the state was restored from
//! an older backup. It may therefore list them once after it joins and once after each restore. The leader applies this
//! rule before it proposes a report.

use prost::Message as _;
use quorate_model::Node;
use quorate_proto::agent::NodeVolume;

use super::{placement::epoch_tag, reports::record_of, storage_of};
use crate::{
    State,
    feature::Feature,
    pb::{Inventory, StorageReport, VolumeRecord},
};

/// A node whose volume records take this much introduces no further ones. Ordinary ones take about 200 bytes.
const MAX_NODE_BYTES: usize = 4 << 20;

/// What the leader records once `node` has listed all its volumes, if the cluster version allows it.
#[must_use]
pub fn current(state: &State, node: &Node) -> Option<Inventory> {
    state.has(Feature::DataRecords).then(|| Inventory { epoch: state.epoch().0, node_id: node.id.0 })
}

/// Removes from a report the volumes that `node` may not claim, and returns them.
pub fn remove_foreign(state: &State, node: &Node, report: &mut StorageReport) -> Vec<NodeVolume> {
    let name = node.name.as_str();
    let is_given =
        |volume: &NodeVolume| record_of(state, volume).is_some_and(|one| one.nodes.contains_key(name));
    if report.volumes.iter().filter_map(|status| status.volume.as_ref()).all(is_given) {
        return Vec::new();
    }
    let has_listed = storage_of(state, name).inventory.is_some_and(|done| Some(done) == current(state, node));
    let own = state.list::<VolumeRecord>("").filter(|record| record.nodes.contains_key(name));
    let mut bytes: usize = own.map(|record| record.spec().encoded_len()).sum();
    let tag = format!(".{}", epoch_tag(state));
    let mut may_claim = |volume: &NodeVolume| {
        // No restore can have lost the node of a volume that was created since.
        let is_of_this_epoch = volume.id.rsplit_once('-').is_some_and(|(start, _)| start.ends_with(&tag));
        bytes += volume.encoded_len();
        !has_listed && !is_of_this_epoch && bytes <= MAX_NODE_BYTES
    };
    let refused = report.volumes.extract_if(.., |status| {
        status.volume.as_ref().is_some_and(|volume| !is_given(volume) && !may_claim(volume))
    });
    refused.filter_map(|status| status.volume).collect()
}

#[cfg(test)]
mod tests {
    use quorate_base::id::ClusterId;
    use quorate_model::{Epoch, Resources, Term};
    use quorate_proto::agent::VolumeStatus;

    use super::*;
    use crate::{lab::Lab, pb::volume_operation::Action, volume::placement::new_record};

    fn accepted(state: &State, volumes: Vec<NodeVolume>) -> usize {
        let status = |volume| VolumeStatus { volume: Some(volume), created: true, ..VolumeStatus::default() };
        let mut report =
            StorageReport { volumes: volumes.into_iter().map(status).collect(), ..StorageReport::default() };
        remove_foreign(state, state.nodes().next().unwrap(), &mut report);
        report.volumes.len()
    }

    #[test]
    fn a_node_introduces_volumes_only_after_a_join_or_a_restore() {
        let mut lab = Lab::new();
        lab.node(1, Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap();
        let volume = new_record(&lab.state, ("shop", "data"), &Default::default(), "").spec().clone();
        let older = NodeVolume { id: "data.abcdefgh-1-7".to_owned(), ..volume.clone() };
        assert_eq!(accepted(&lab.state, vec![older.clone()]), 1);
        assert_eq!(accepted(&lab.state, vec![volume.clone()]), 0, "the state would know its node");
        let large = NodeVolume { stack: "x".repeat(1 << 20), ..older.clone() };
        assert_eq!(accepted(&lab.state, vec![large; 9]), 3);

        let node = lab.state.nodes().next().unwrap().clone();
        let inventory = current(&lab.state, &node);
        let listed = StorageReport { node: node.name.to_string(), inventory, ..StorageReport::default() };
        lab.done(Action::Report(listed).into()).unwrap();
        assert_eq!(accepted(&lab.state, vec![older]), 0);

        let restored = lab.state.clone().renewed(ClusterId::from_u128(5), Epoch(9), Term(8));
        assert_eq!(accepted(&restored, vec![volume]), 1);
    }
}
