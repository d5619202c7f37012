//! What a node may announce about itself.

use std::net::{IpAddr, SocketAddrV4};

use quorate_model::{
    Name, Node, NodeId, NodeStatus,
    task::{MAX_REASON, cut},
};
use quorate_proto::common::{TrafficFault, TunnelFault};

use super::peers;
use crate::{ErrorKind, Receipt, Rejection, State, apply::Transaction, feature::Feature, pb::NetworkPeer};

const MAX_WARNINGS: usize = 8;
const MAX_CONTROL_ADDRESSES: usize = 64;
/// A node that reaches nobody is also named by its peers, so the rest adds little.
const MAX_TUNNEL_FAULTS: usize = 16;
/// More failing jobs than this have a common cause, which the first ones show.
const MAX_TRAFFIC_FAULTS: usize = 64;

impl State {
    /// An announcement without what is too long, or too new for the cluster version.
    #[must_use]
    pub fn bounded_announcement(&self, peer: &NetworkPeer) -> NetworkPeer {
        let warnings = peer.warnings.iter().take(MAX_WARNINGS).map(|text| cut(text, MAX_REASON).to_owned());
        let control = peer.control_addresses.iter().filter_map(|text| text.parse::<SocketAddrV4>().ok());
        let control = control.take(MAX_CONTROL_ADDRESSES).map(|address| address.to_string());
        let stores_faults = self.has(Feature::TunnelFaults);
        let storable = |fault: &TunnelFault| TunnelFault {
            lossy: fault.lossy && self.has(Feature::TrafficFaults),
            ..*fault
        };
        let faults = peer.tunnel_faults.iter().take(MAX_TUNNEL_FAULTS).map(storable);
        let names_job = |fault: &&TrafficFault| {
            [&fault.namespace, &fault.job].iter().all(|name| name.parse::<Name>().is_ok())
        };
        let traffic_faults = peer.traffic_faults.iter().filter(names_job).take(MAX_TRAFFIC_FAULTS).cloned();
        NetworkPeer {
            node: peer.node,
            address: peer.address.clone(),
            wireguard_key: peer.wireguard_key.clone(),
            problem: cut(&peer.problem, MAX_REASON).to_owned(),
            subnet: 0,
            keeps_client_addresses: peer
                .keeps_client_addresses
                .filter(|_| self.has(Feature::ClientAddresses)),
            warnings: warnings.filter(|_| self.has(Feature::NetworkSafeguards)).collect(),
            control_addresses: control.filter(|_| self.has(Feature::NetworkSafeguards)).collect(),
            tunnel_faults: faults.filter(|_| stores_faults).collect(),
            traffic_faults: traffic_faults.filter(|_| self.has(Feature::TrafficFaults)).collect(),
            floating: self.bounded_floating_reports(&peer.floating),
        }
    }

    /// The record that an announcement results in. An address or key of another node becomes the node's problem.
    #[must_use]
    pub fn announced_peer(&self, announcement: &NetworkPeer) -> NetworkPeer {
        let old = self.network_peer(NodeId(announcement.node)).cloned().unwrap_or_default();
        let mut new = NetworkPeer { subnet: old.subnet, ..self.bounded_announcement(announcement) };
        // A node with a problem may still have tasks that its peers must reach.
        if new.address.is_empty() {
            new.address.clone_from(&old.address);
        }
        if new.wireguard_key.is_empty() {
            new.wireguard_key.clone_from(&old.wireguard_key);
        }
        if new.keeps_client_addresses.is_none() && !new.problem.is_empty() {
            new.keeps_client_addresses = old.keeps_client_addresses;
        }
        if new.control_addresses.is_empty() && !new.problem.is_empty() {
            new.control_addresses = old.control_addresses;
        }
        if !self.has(Feature::NetworkSafeguards) {
            return new;
        }
        if new.wireguard_key != old.wireguard_key
            && let Some(owner) = self.key_owner(&new)
        {
            new.problem = format!(
                "its WireGuard key belongs to node {}: remove that node, or leave the cluster and join again",
                owner.name
            );
            new.wireguard_key = old.wireguard_key;
        }
        if new.address != old.address && self.floating_address(&new.address).is_some() {
            new.problem =
                format!("its data address {} is a floating address: set network.address", new.address);
            new.address.clone_from(&old.address);
        }
        if new.address != old.address
            && let Some(owner) = self.address_owner(&new)
        {
            new.problem = format!(
                "its data address {} belongs to node {}: set network.address, or remove that node",
                new.address, owner.name
            );
            // The node has left its old address. Keeping it would block two nodes that swap addresses.
            new.address.clear();
        }
        new
    }

    fn other_peers(&self, node: u32) -> impl Iterator<Item = (&NetworkPeer, &Node)> {
        let others = self.list::<NetworkPeer>("").filter(move |other| other.node != node);
        others.filter_map(|other| Some((other, &**self.node(NodeId(other.node))?)))
    }

    /// A node keeps its key while it is down, because a second use would take over its traffic when it returns.
    fn key_owner(&self, peer: &NetworkPeer) -> Option<&Node> {
        let mut others = self.other_peers(peer.node);
        others.find(|(other, _)| other.wireguard_key == peer.wireguard_key).map(|(_, node)| node)
    }

    /// The address of a down node is free for its replacement. Only VXLAN identifies nodes by address: with WireGuard
    /// several can be behind one NAT, and in bridge mode they share a machine.
    fn address_owner(&self, peer: &NetworkPeer) -> Option<&Node> {
        let settings = self.network_settings();
        let is_exclusive = settings.is_overlay() && !settings.is_wireguard();
        let parse = |text: &str| text.parse::<IpAddr>().ok().map(|address| address.to_canonical());
        let address = parse(&peer.address).filter(|_| is_exclusive)?;
        let mut live = self.other_peers(peer.node).filter(|(_, node)| node.status != NodeStatus::Down);
        live.find(|(other, _)| parse(&other.address) == Some(address)).map(|(_, node)| node)
    }
}

pub(super) fn apply(tx: &mut Transaction<'_>, peer: &NetworkPeer) -> Result<Receipt, Rejection> {
    if tx.state.node(NodeId(peer.node)).is_none() {
        return Err(Rejection::Gone { what: "node", id: peer.node.into() });
    }
    // Both values end up in commands on every other node.
    let address = peer.address.parse::<IpAddr>().is_ok_and(|ip| !ip.is_unspecified() && !ip.is_multicast());
    let key = peer.wireguard_key.strip_suffix('=').is_some_and(|key| {
        key.len() == 43 && key.chars().all(|c| c.is_ascii_alphanumeric() || "+/".contains(c))
    });
    if !(address || peer.address.is_empty()) || !(key || peer.wireguard_key.is_empty()) {
        return Err(Rejection::new(ErrorKind::Invalid, "invalid data address or WireGuard key"));
    }
    let record = tx.state.announced_peer(peer);
    tx.put(record);
    peers::assign_subnets(tx.state, false);
    Ok(Receipt::Done)
}

#[cfg(test)]
mod tests {
    use quorate_model::Resources;
    use quorate_proto::common::NetworkSettings;

    use super::*;
    use crate::{Command, lab::Lab, pb::network_operation::Action};

    /// Two nodes. The first has the address and the key 1.
    fn cluster(tunnel: &str) -> (Lab, [NodeId; 2]) {
        let mut lab = Lab::new();
        let settings =
            NetworkSettings { mode: "overlay".into(), tunnel: tunnel.into(), ..Default::default() };
        lab.done(Action::Configure(settings).into()).unwrap();
        let capacity = Resources { cpu_millis: 1000, memory_bytes: 1 << 30 };
        let nodes = [1, 2].map(|number| lab.node(number, capacity).unwrap());
        announce(&mut lab, nodes[0], 1, 1);
        (lab, nodes)
    }

    fn announce(lab: &mut Lab, node: NodeId, address: u8, key: u8) -> NetworkPeer {
        let address = format!("192.0.2.{address}");
        let wireguard_key = format!("{key:A<43}=");
        let peer = NetworkPeer { node: node.0, address, wireguard_key, ..Default::default() };
        lab.done(Action::Announce(peer).into()).unwrap();
        lab.state.network_peer(node).unwrap().clone()
    }

    #[test]
    fn a_down_node_gives_up_its_address_but_not_its_key() {
        let (mut lab, [first, second]) = cluster("vxlan");
        let refused = announce(&mut lab, second, 1, 2);
        assert!(refused.address.is_empty() && refused.problem.contains("192.0.2.1 belongs to node"));
        let down = Command::SetNodeStatus { node: first, status: NodeStatus::Down, reason: String::new() };
        lab.done(down).unwrap();
        let accepted = announce(&mut lab, second, 1, 2);
        assert!(accepted.problem.is_empty() && accepted.subnet != 0);
        let refused = announce(&mut lab, second, 1, 1);
        assert_eq!(refused.wireguard_key, accepted.wireguard_key);
        assert!(refused.problem.contains("key belongs to node"));
    }

    #[test]
    fn two_nodes_can_swap_addresses() {
        let (mut lab, [first, second]) = cluster("vxlan");
        announce(&mut lab, second, 2, 2);
        assert_eq!(announce(&mut lab, first, 2, 1).address, "");
        assert_eq!(announce(&mut lab, second, 1, 2).address, "192.0.2.1");
        assert_eq!(announce(&mut lab, first, 2, 1).address, "192.0.2.2");
    }

    #[test]
    fn wireguard_nodes_can_share_an_address() {
        let (mut lab, [_, second]) = cluster("wireguard");
        assert_eq!(announce(&mut lab, second, 1, 2).address, "192.0.2.1");
    }
}
