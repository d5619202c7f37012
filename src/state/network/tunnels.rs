//! The failing tunnels that nodes have announced, grouped so that one blocked node is one problem.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use quorate_model::{NodeId, NodeStatus};
pub use quorate_proto::common::TunnelFault;

use crate::{State, pb::NetworkPeer};

const MAX_NAMED: usize = 4;

/// One end's side of a failing tunnel.
#[derive(Clone, Copy, Debug, Default)]
struct End {
    /// Whether either end has found that small packets are lost too.
    is_dead: bool,
    /// Whether either end has found that some packets of every size are lost.
    is_lossy: bool,
    /// Whether the other end has reported this one.
    is_reported: bool,
}

/// The failing tunnels between ready nodes.
pub struct FailingTunnels<'s> {
    state: &'s State,
    /// By node, then by its peer. Each tunnel is listed at both of its nodes.
    ends: BTreeMap<NodeId, BTreeMap<NodeId, End>>,
}

impl State {
    /// Reads the announcements of all nodes.
    #[must_use]
    pub fn failing_tunnels(&self) -> FailingTunnels<'_> {
        let is_ready = |id: NodeId| self.node(id).is_some_and(|node| node.status == NodeStatus::Ready);
        let has_tunnels = self.network_settings().is_overlay();
        let mut ends = BTreeMap::<NodeId, BTreeMap<NodeId, End>>::new();
        for record in self.list::<NetworkPeer>("").filter(|_| has_tunnels) {
            let reporter = NodeId(record.node);
            for fault in &record.tunnel_faults {
                let peer = NodeId(fault.peer);
                if peer == reporter || !is_ready(reporter) || !is_ready(peer) {
                    continue;
                }
                for (node, other) in [(reporter, peer), (peer, reporter)] {
                    let end = ends.entry(node).or_default().entry(other).or_default();
                    end.is_dead |= !fault.large_only;
                    end.is_lossy |= fault.lossy;
                    end.is_reported |= node == peer;
                }
            }
        }
        FailingTunnels { state: self, ends }
    }
}

impl FailingTunnels<'_> {
    /// The names of the nodes to which a node's tunnel fails.
    #[must_use]
    pub fn peers(&self, node: NodeId) -> Vec<String> {
        self.ends.get(&node).into_iter().flatten().map(|(peer, _)| self.name(*peer)).collect()
    }

    /// The nodes whose tunnels to most others fail. Empty unless they are a minority, since no node is better otherwise.
    #[must_use]
    pub fn cut_off_nodes(&self) -> BTreeSet<NodeId> {
        if self.ends.is_empty() {
            return BTreeSet::new();
        }
        let ready = self.state.nodes().filter(|node| node.status == NodeStatus::Ready);
        let members = ready.filter(|node| self.state.network_peer(node.id).is_some()).count();
        let others = members.saturating_sub(1);
        let cut_off: BTreeSet<NodeId> =
            self.ends.iter().filter(|(_, peers)| peers.len() * 2 > others).map(|(node, _)| *node).collect();
        if cut_off.len() * 2 < members { cut_off } else { BTreeSet::new() }
    }

    /// Describes the tunnels of which this node is the more suspect end. Each tunnel is in one node's warning.
    #[must_use]
    pub fn warning(&self, node: NodeId) -> Option<String> {
        let mut dead = Vec::new();
        let mut lossy = Vec::new();
        let mut narrow = Vec::new();
        let mut other_family = Vec::new();
        for (peer, end) in self.ends.get(&node)? {
            if self.suspicion(node, *peer) > self.suspicion(*peer, node) {
                let group = if self.mixes_families(node, *peer) {
                    &mut other_family
                } else if end.is_lossy {
                    &mut lossy
                } else if end.is_dead {
                    &mut dead
                } else {
                    &mut narrow
                };
                group.push(*peer);
            }
        }
        let settings = self.state.network_settings();
        let port = settings.tunnel_port;
        let mut parts = Vec::new();
        if !dead.is_empty() {
            let nat = if settings.is_wireguard() { "" } else { ", or use --tunnel wireguard behind NAT" };
            let tunnel = self.tunnel(node, &dead);
            parts.push(format!("{tunnel} is dead: open UDP port {port} in both directions{nat}"));
        }
        if !lossy.is_empty() {
            let tunnel = self.tunnel(node, &lossy);
            parts.push(format!(
                "{tunnel} loses many packets on UDP port {port}: check the link of {}",
                self.name(node)
            ));
        }
        if !narrow.is_empty() {
            let tunnel = self.tunnel(node, &narrow);
            parts.push(format!(
                "{tunnel} drops large packets on UDP port {port}: run quorate doctor there to find the MTU"
            ));
        }
        if !other_family.is_empty() {
            let tunnel = self.tunnel(node, &other_family);
            parts.push(format!(
                "{tunnel} on UDP port {port} cannot connect an IPv4 and an IPv6 address: give all nodes data addresses of one family"
            ));
        }
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    fn mixes_families(&self, node: NodeId, peer: NodeId) -> bool {
        let address = |id| self.state.network_peer(id)?.address.parse::<IpAddr>().ok();
        address(node).zip(address(peer)).is_some_and(|(one, other)| one.is_ipv4() != other.is_ipv4())
    }

    /// Orders the ends of a tunnel: the one with more failing tunnels, else the reported one, else the newer node.
    fn suspicion(&self, node: NodeId, peer: NodeId) -> Option<(usize, bool, NodeId)> {
        let ends = self.ends.get(&node)?;
        Some((ends.len(), ends.get(&peer)?.is_reported, node))
    }

    fn tunnel(&self, node: NodeId, peers: &[NodeId]) -> String {
        let named: Vec<_> = peers.iter().take(MAX_NAMED).map(|peer| self.name(*peer)).collect();
        let rest = match peers.len().saturating_sub(MAX_NAMED) {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        format!("the tunnel between {} and {}{rest}", self.name(node), named.join(", "))
    }

    fn name(&self, node: NodeId) -> String {
        self.state.node(node).map(|node| node.name.to_string()).unwrap_or_default()
    }
}
