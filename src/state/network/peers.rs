//! The nodes of the data plane and their subnets.

use std::collections::BTreeSet;

use quorate_model::NodeId;
use quorate_proto::common::NetworkSettings;

use super::{address_text, pool::Pool, settings};
use crate::{
    Resource, State,
    apply::Transaction,
    pb::{NetworkCursor, NetworkPeer},
};

impl Resource for NetworkPeer {
    const KIND: u32 = 42;

    fn key(&self) -> String {
        node_key(self.node)
    }
}

/// The key of a node's peer record and address pool, and the prefix of its attachments.
pub(super) fn node_key(node: u32) -> String {
    format!("{node:08x}/")
}

impl State {
    /// What a node has announced, with its subnet.
    #[must_use]
    pub fn network_peer(&self, node: NodeId) -> Option<&NetworkPeer> {
        self.get(&node_key(node.0))
    }

    /// A peer's subnet in CIDR notation; empty if it has none.
    #[must_use]
    pub fn subnet_text(&self, peer: &NetworkPeer) -> String {
        match peer.subnet {
            0 => String::new(),
            first => format!("{}/{}", address_text(first), self.network_settings().node_prefix),
        }
    }

    /// Why a node cannot be part of the overlay.
    #[must_use]
    pub fn overlay_problem(&self, node: NodeId) -> Option<String> {
        let settings = self.network_settings();
        let Some(peer) = self.network_peer(node) else {
            return Some("the agent has not set up networking: run quorate doctor on the node".to_owned());
        };
        if let Some(range) = settings::covering(settings, &peer.address) {
            Some(format!("the node's address is in the cluster's range {range}: change one of them"))
        } else if !peer.problem.is_empty() {
            Some(peer.problem.clone())
        } else if peer.subnet == 0 {
            let range = &settings.task_range;
            Some(format!(
                "no subnet is free in {range}: widen it with quorate network configure --task-range"
            ))
        } else {
            None
        }
    }
}

fn host_bits(settings: &NetworkSettings) -> u32 {
    32 - settings.node_prefix.clamp(8, 29)
}

/// The node subnets, each as its first address without the host bits.
pub(super) fn subnet_pool(settings: &NetworkSettings) -> Pool {
    let range = settings::range(&settings.task_range);
    let bits = host_bits(settings);
    Pool::new("subnet", u32::from(range.network()) >> bits, (u32::from(range.hostmask()) >> bits) + 1)
}

/// A node's task addresses: its subnet without the first two and the last.
pub(super) fn address_pool(state: &State, node: NodeId) -> Option<Pool> {
    let peer = state.network_peer(node).filter(|peer| peer.subnet != 0)?;
    Some(Pool::new(peer.key(), peer.subnet + 2, (1 << host_bits(state.network_settings())) - 3))
}

/// Gives a subnet to every peer that lacks a valid one, as far as the range allows. With `all`, none is valid.
pub(super) fn assign_subnets(state: &mut State, all: bool) {
    let view = state.clone();
    let settings = view.network_settings();
    let pool = subnet_pool(settings);
    let bits = host_bits(settings);
    let (valid, lacking): (Vec<&NetworkPeer>, Vec<_>) = view
        .list::<NetworkPeer>("")
        .partition(|peer| !all && settings.is_overlay() && pool.contains(peer.subnet >> bits));
    let mut taken: BTreeSet<u32> = valid.iter().map(|peer| peer.subnet >> bits).collect();
    for peer in lacking {
        let eligible = settings.is_overlay()
            && !peer.address.is_empty()
            && settings::covering(settings, &peer.address).is_none();
        let found = if eligible { pool.find(state, 1, &|value| taken.contains(&value)) } else { None };
        if let Some(value) = found {
            taken.insert(value);
            pool.advance(state, value);
        }
        let subnet = found.map_or(0, |value| value << bits);
        if subnet != peer.subnet {
            state.put_unwatched(NetworkPeer { subnet, ..peer.clone() });
        }
    }
}

/// Releases the subnet of a removed node, to a node that waits for one if there is any.
pub(crate) fn forget_node(tx: &mut Transaction<'_>, node: NodeId) {
    let key = node_key(node.0);
    if tx.delete::<NetworkPeer>(&key) {
        tx.delete::<NetworkCursor>(&key);
        assign_subnets(tx.state, false);
    }
}
