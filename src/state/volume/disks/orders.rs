//! What a node must do with its synchronous disks.

use std::net::Ipv4Addr;

use prost::Message as _;
use quorate_model::NodeId;
use quorate_proto::{
    agent::{DiskLink, DiskOrder, DiskRole, SyncDisksResponse},
    common::{CopyRole, VolumeTransferKind, VolumeTransferPhase},
};
use xxhash_rust::xxh3::xxh3_64;

use super::evidence;
use crate::{
    State,
    feature::Feature,
    pb::{DiskPair, NodeStorage, PairedDisk, VolumeRecord},
    volume::{self, standby::shutdown, transfers},
};

/// The orders of a node.
#[must_use]
pub fn of_node(state: &State, node: &str) -> SyncDisksResponse {
    let pairs = state.list::<DiskPair>("");
    let own = pairs.filter_map(|pair| Some(order(state, pair, pair.disks().find(|disk| disk.node == node)?)));
    let delete = state.get::<NodeStorage>(node).map(|storage| storage.deleting_disks.clone());
    let orders =
        SyncDisksResponse { keep: own.collect(), delete: delete.unwrap_or_default(), orders_hash: 0 };
    SyncDisksResponse { orders_hash: xxh3_64(&orders.encode_to_vec()).max(1), ..orders }
}

/// The volumes and copies on the primary of a pair.
pub(super) fn on_primary<'a>(state: &'a State, pair: &'a DiskPair) -> impl Iterator<Item = &'a VolumeRecord> {
    let all = state.list::<VolumeRecord>(&format!("{}/", pair.namespace));
    all.filter(|record| record.spec().disk_id() == Some(pair.primary().id.as_str()))
}

/// Whether the primary has a volume without a size.
pub(super) fn may_grow(state: &State, pair: &DiskPair) -> bool {
    on_primary(state, pair).any(|record| record.spec().size_bytes == 0)
}

/// Whether a pair's only disk is a former standby, which is not mounted.
pub(super) fn is_parked(state: &State, pair: &DiskPair) -> bool {
    on_primary(state, pair).all(|record| record.spec().role() == Some(CopyRole::Standby))
}

/// Whether the primary must be unmounted, so that even writes which nobody has synced reach the standby.
#[must_use]
pub fn must_release(state: &State, pair: &DiskPair) -> bool {
    let standby_id = pair.standby.as_ref().map(|disk| disk.id.as_str());
    let is_on_standby = |name: &str| {
        let disk_id = state.volume(&pair.namespace, name).and_then(|copy| copy.spec().disk_id());
        disk_id.is_some() && disk_id == standby_id
    };
    let is_swapping = transfers::of_namespace(state, &pair.namespace).any(|transfer| {
        transfer.kind() == VolumeTransferKind::Move
            && transfer.phase() == VolumeTransferPhase::Finishing
            && transfer.volumes.iter().any(|one| is_on_standby(&one.copy))
    });
    is_swapping || shutdown::of_node(state, &pair.primary().node).is_some()
}

fn order(state: &State, pair: &DiskPair, disk: &PairedDisk) -> DiskOrder {
    let role = if disk.id != pair.primary().id {
        DiskRole::Standby
    } else if is_parked(state, pair) {
        DiskRole::Parked
    } else {
        DiskRole::Primary
    };
    let peer =
        pair.disks().find(|other| other.id != disk.id).and_then(|other| volume::node(state, &other.node));
    // The disk of a trial must not reach the last good one, and a standby must not be built twice from one seed.
    let is_isolated = role == DiskRole::Standby && (pair.is_on_trial || pair.seed.is_some());
    let own = volume::node(state, &disk.node).filter(|_| !is_isolated);
    let standby = pair.standby.as_ref().filter(|_| role == DiskRole::Primary);
    let is_working =
        |standby: &&PairedDisk| standby.error.is_empty() && volume::is_ready(state, &standby.node);
    DiskOrder {
        id: disk.id.clone(),
        namespace: pair.namespace.clone(),
        class: pair.class.clone(),
        role: role.into(),
        role_changed_ms: pair.role_changed_ms,
        session: pair.session,
        state: pair.state,
        size_bytes: pair.size_bytes,
        is_new: pair.is_new,
        origin: pair.origin,
        has_peer: peer.is_some(),
        link: peer.and_then(|peer| link(state, pair, own?.id, peer.id)),
        release: role == DiskRole::Primary && must_release(state, pair),
        keeps_evidence: state.has(Feature::DiskEvidence),
        stamp: disk.stamp_number(),
        awaits_seed: pair.awaits_seed,
        seed: pair.seed.clone().filter(|_| role == DiskRole::Standby),
        is_on_trial: pair.is_on_trial,
        peer_parent: standby.map_or(0, |standby| standby.parent),
        may_grow: role == DiskRole::Primary && may_grow(state, pair),
        peer_capacity_bytes: standby.filter(is_working).and_then(|standby| standby.capacity_bytes),
        promised_bytes: if role == DiskRole::Standby { pair.primary().promised_bytes } else { 0 },
        limit_rate: pair.limit_rate,
        comparison: pair.comparison,
        is_doubted: pair.is_doubted,
        compared_ms: pair.compared_ms,
    }
}

fn link(state: &State, pair: &DiskPair, own: NodeId, peer: NodeId) -> Option<DiskLink> {
    // A node has the first address of its subnet.
    let address = |node: NodeId| {
        let subnet = state.network_peer(node).map(|peer| peer.subnet).filter(|subnet| *subnet != 0)?;
        Some(Ipv4Addr::from_bits(subnet | 1).to_string())
    };
    Some(DiskLink {
        peer_node: peer.0,
        own_address: address(own)?,
        peer_address: address(peer)?,
        port: pair.port,
        secret: Some(pair.secret.clone()).filter(|secret| !secret.is_empty())?,
        has_digests: evidence::can_compare(state, pair),
    })
}
