//! Pure functions from the network map to rules, routes and listeners.
//!
//! Every value is parsed before it is used, so no text from the map reaches a command.

pub(crate) mod avoidance;
pub(crate) mod challenges;
pub(crate) mod control;
pub(crate) mod firewall;
pub(crate) mod floating;
pub(crate) mod flows;
pub(crate) mod incremental;
pub(crate) mod links;
pub(crate) mod losses;
pub(crate) mod merged;
pub(crate) mod ports;
pub(crate) mod pseudo_address;
pub(crate) mod reach;
pub(crate) mod replicas;
pub(crate) mod rules;
pub(crate) mod ruleset;
pub(crate) mod wireguard;
pub(crate) mod withheld;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ipnet::Ipv4Net;
use quorate_proto::agent::{MapEndpoint, MapPeer};
use quorate_proto::common::NetworkSettings;
use quorate_proto::own_port;

use crate::Map;

/// Holds the node's own overlay address.
pub(crate) const GATEWAY_DEVICE: &str = "qr-gw";
pub(crate) const VXLAN_DEVICE: &str = "qr-vx";
pub(crate) const WIREGUARD_DEVICE: &str = "qr-wg";
/// VXLAN within WireGuard, which itself carries no address from outside a peer's subnet.
pub(crate) const TRANSIT_DEVICE: &str = "qr-in";
pub(crate) const TRANSIT_PORT: u16 = own_port::TRANSIT;
/// Over IPv4.
const VXLAN_OVERHEAD: u32 = 50;
/// Port 53 of the node's overlay address is redirected here, so that the host can run its own name server.
pub(crate) const DNS_PORT: u16 = own_port::DNS;
/// Answers the path probes of other nodes.
pub(crate) const ECHO_PORT: u16 = own_port::ECHO;

/// The interface that carries the tunnel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Uplink {
    pub(crate) name: String,
    /// Its index, if tunnel packets are accepted on no other interface.
    pub(crate) exclusive: Option<u32>,
    pub(crate) local: IpAddr,
    /// Differs from `local` behind NAT.
    pub(crate) announced: IpAddr,
    pub(crate) mtu: u32,
}

/// Another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) node: u32,
    pub(crate) address: IpAddr,
    pub(crate) subnet: Ipv4Net,
    pub(crate) wireguard_key: String,
    pub(crate) keeps_client_addresses: bool,
}

/// The node's VXLAN device.
pub(crate) struct Vxlan {
    pub(crate) name: &'static str,
    pub(crate) local: IpAddr,
    pub(crate) port: u32,
}

/// The part of the overlay that does not depend on tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) node: u32,
    pub(crate) subnet: Ipv4Net,
    pub(crate) task_range: Ipv4Net,
    pub(crate) service_range: Ipv4Net,
    pub(crate) wireguard: bool,
    pub(crate) port: u32,
    pub(crate) mtu: u32,
    pub(crate) uplink: Uplink,
    pub(crate) peers: Vec<Peer>,
    /// The IDs of the nodes that the tunnel cannot reach, because their address is of the other family.
    pub(crate) unlinked: Vec<u32>,
    /// Whether the host is known to support [`rules::transit`].
    pub(crate) keeps_client_addresses: bool,
}

impl Topology {
    /// Returns `None` until the node has a subnet.
    pub(crate) fn new(desired: &crate::Desired, uplink: Uplink) -> Option<Self> {
        let settings = desired.settings();
        let (node, own) = find_node(&desired.map, &desired.node.name)?;
        let [task_range, service_range] = ranges(&settings).ok()?;
        let wireguard = settings.is_wireguard();
        let peer = |(id, peer): (&u32, &Arc<MapPeer>)| {
            let address: IpAddr = peer.address.parse().ok()?;
            let subnet = peer.subnet.parse().ok().filter(|_| *id != node)?;
            Some(Peer {
                node: *id,
                address,
                subnet,
                wireguard_key: peer.wireguard_key.clone(),
                keeps_client_addresses: peer.keeps_client_addresses,
            })
        };
        // A VXLAN device has one address family.
        let is_linkable = |peer: &Peer| wireguard || peer.address.is_ipv4() == uplink.local.is_ipv4();
        let (peers, unlinked): (Vec<_>, Vec<_>) =
            desired.map.peers.iter().filter_map(peer).partition(is_linkable);
        let overhead = match (wireguard, uplink.local) {
            (true, _) => 80,
            (false, IpAddr::V4(_)) => VXLAN_OVERHEAD,
            (false, IpAddr::V6(_)) => 70,
        };
        let configured = desired.node.config.mtu.or(settings.mtu).filter(|mtu| *mtu != 0);
        Some(Self {
            node,
            subnet: own.subnet.parse().ok()?,
            task_range,
            service_range,
            wireguard,
            port: settings.tunnel_port,
            mtu: configured.unwrap_or(uplink.mtu.saturating_sub(overhead)),
            peers,
            unlinked: unlinked.iter().map(|peer| peer.node).collect(),
            uplink,
            keeps_client_addresses: false,
        })
    }

    pub(crate) fn gateway(&self) -> Ipv4Addr {
        gateway_of(self.subnet)
    }

    /// The tunnel itself, or the transit device within WireGuard.
    pub(crate) fn vxlan(&self) -> Option<Vxlan> {
        if !self.wireguard {
            return Some(Vxlan { name: VXLAN_DEVICE, local: self.uplink.local, port: self.port });
        }
        let transit = Vxlan { name: TRANSIT_DEVICE, local: self.gateway().into(), port: TRANSIT_PORT.into() };
        self.keeps_client_addresses.then_some(transit)
    }

    pub(crate) const fn tunnel(&self) -> &'static str {
        if self.wireguard { WIREGUARD_DEVICE } else { VXLAN_DEVICE }
    }
}

/// The task range and the service range.
pub(crate) fn ranges(settings: &NetworkSettings) -> Result<[Ipv4Net; 2], String> {
    let parse = |text: &String| text.parse().map_err(|_| format!("invalid address range {text:?}"));
    Ok([parse(&settings.task_range)?, parse(&settings.service_range)?])
}

pub(crate) fn find_node<'m>(map: &'m Map, name: &str) -> Option<(u32, &'m MapPeer)> {
    map.peers.iter().rev().find(|(_, peer)| peer.name == name).map(|(id, peer)| (*id, &**peer))
}

/// A node's own address in its subnet.
pub(crate) fn gateway_of(subnet: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(subnet.network().to_bits() | 1)
}

/// The host end of a task's veth pair. The name encodes the address, so routes can be repaired without other state.
pub(crate) fn task_device(address: Ipv4Addr) -> String {
    format!("qr-t{:08x}", address.to_bits())
}

pub(crate) fn task_of_device(name: &str) -> Option<Ipv4Addr> {
    u32::from_str_radix(name.strip_prefix("qr-t")?, 16).ok().map(Ipv4Addr::from_bits)
}

/// Those of `endpoints` that have an overlay address.
pub(crate) fn members<'m>(
    endpoints: impl Iterator<Item = &'m MapEndpoint>,
) -> impl Iterator<Item = (Ipv4Addr, &'m MapEndpoint)> {
    endpoints.filter_map(|endpoint| Some((endpoint.address.parse().ok()?, endpoint)))
}

pub(crate) fn namespace_of<'m>(map: &'m Map, endpoint: &MapEndpoint) -> &'m str {
    map.service(endpoint.service).map_or("", |service| &service.namespace)
}

/// An endpoint's overlay address, or else its node's.
pub(crate) fn address_of(map: &Map, endpoint: &MapEndpoint) -> Option<Ipv4Addr> {
    endpoint.address.parse().ok().or_else(|| map.address_of_node(endpoint.node).parse().ok())
}

/// Whether an endpoint is its slot's replica on a node that is up, ready or not.
pub(crate) fn is_started(map: &Map, endpoint: &MapEndpoint) -> bool {
    endpoint.primary && map.peers.get(&endpoint.node).is_none_or(|peer| !peer.down)
}

/// The endpoints that get a service's connections: the ready ones. If a service with named replicas has none, all of them,
/// because Compose never withholds traffic from an unhealthy container.
pub(crate) fn serving(map: &Map, service: u32) -> Vec<&MapEndpoint> {
    let ready: Vec<_> = map.tasks_of(service).filter(|endpoint| endpoint.ready).collect();
    let is_named = map.service(service).is_some_and(|service| !service.replica_name.is_empty());
    if ready.is_empty() && is_named {
        return map.tasks_of(service).filter(|endpoint| is_started(map, endpoint)).collect();
    }
    ready
}

/// The backends of a service's virtual address, and of each stable address of its replicas, that has any.
pub(crate) fn vips(map: &Map, service: u32) -> BTreeMap<Ipv4Addr, Vec<Ipv4Addr>> {
    let mut vips = BTreeMap::<Ipv4Addr, Vec<Ipv4Addr>>::new();
    if let Some(vip) = map.service(service).and_then(|service| service.vip.parse().ok()) {
        vips.insert(vip, serving(map, service).into_iter().filter_map(|one| address_of(map, one)).collect());
    }
    let replicas = replicas::of_service(map, service);
    vips.extend(replicas.iter().map(|replica| (replica.address, replica.backends().to_vec())));
    vips.retain(|_, backends| !backends.is_empty());
    vips
}
