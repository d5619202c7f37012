//! The connections that a node needs its host's firewall to pass.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate_proto::own_port;

use super::filter::{Packet, Party, VRRP_NAME};
use crate::Desired;
use crate::plan::floating::{API_PROXY_PORT, elections};
use crate::plan::{
    self, DNS_PORT, ECHO_PORT, TRANSIT_DEVICE, TRANSIT_PORT, VXLAN_DEVICE, WIREGUARD_DEVICE, task_device,
};

/// Stands for any port of a task.
const ANY_PORT: u16 = 49_151;

/// A TCP port of the node's manager.
#[derive(Clone, Debug)]
pub struct ControlPort {
    /// Where it listens.
    pub listen: SocketAddr,
    /// The addresses of the managers.
    pub managers: Vec<IpAddr>,
    /// Whether agents connect to it too.
    pub serves_agents: bool,
}

impl ControlPort {
    /// The ports of a machine that may become a manager.
    #[must_use]
    pub fn defaults() -> [Self; 3] {
        [own_port::API, own_port::AGENTS, own_port::RAFT].map(|port| Self {
            listen: SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port),
            managers: Vec::new(),
            serves_agents: false,
        })
    }
}

/// What a connection is for, most important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// From a node that has joined.
    Member,
    /// Among tasks, and from them to the name server.
    Overlay,
    /// VRRP, from another node that can hold a floating address.
    Election,
    /// To the manager, from a machine that may join later.
    FutureControl,
    /// The same for the tunnel.
    FutureTunnel,
    Outbound,
    PublishedPort,
    /// Through the transit device within WireGuard.
    Transit,
    Gateway,
    /// To the API on a floating address, while its holder runs no manager.
    ApiProxy,
}

impl Purpose {
    /// Whether the node is broken without it. An operator may block the others on purpose.
    pub(crate) const fn is_essential(self) -> bool {
        matches!(self, Self::Member | Self::Overlay | Self::Election)
    }

    pub(crate) const fn involves_tasks(self) -> bool {
        matches!(self, Self::Overlay | Self::Outbound | Self::PublishedPort | Self::Transit)
    }
}

/// An interface and the host's address on it.
pub(crate) type Entrance = (String, Ipv4Addr);

/// How packets arrive at a host.
pub(crate) trait Entrances {
    /// The entrance with this address, or the one of the default route for an unspecified address.
    fn at(&self, local: IpAddr) -> Option<Entrance>;
    /// The entrance for another machine. `None` for the host's own address.
    fn facing(&self, remote: IpAddr) -> Option<Entrance>;
}

/// Only IPv4 connections are listed.
pub(crate) fn all(
    control: &[ControlPort],
    overlay: Option<&Desired>,
    host: &dyn Entrances,
) -> Vec<(Purpose, Packet)> {
    let peers = overlay
        .into_iter()
        .flat_map(|desired| desired.map.peers.values().filter(|peer| peer.name != desired.node.name));
    let peers: Vec<IpAddr> = peers.filter_map(|peer| peer.address.parse().ok()).collect();
    let task_range = overlay.and_then(|desired| desired.settings().task_range.parse().ok());
    let outside = Party::Outside(task_range);
    let mut needs = Vec::new();
    for ControlPort { listen, managers, serves_agents } in control {
        let clients = managers.iter().chain(peers.iter().filter(|_| *serves_agents));
        needs.extend(inbound(*listen, "tcp", clients, host, (Purpose::FutureControl, outside)));
    }
    if let Some(desired) = overlay {
        needs.extend(of_overlay(desired, &peers, host, outside).unwrap_or_default());
        needs.extend(of_floating_addresses(desired, host, outside));
    }
    needs
}

fn to_host((input, local): Entrance, source: Party, protocol: &'static str, port: u16) -> Packet {
    let destination = Party::Address(local);
    Packet { input, output: None, source, destination, protocol, port, state: "new", is_dnat: false }
}

/// The connections of `clients` to a port. If there are none, that of a `future` one.
fn inbound<'c>(
    listen: SocketAddr,
    protocol: &'static str,
    clients: impl Iterator<Item = &'c IpAddr>,
    host: &dyn Entrances,
    future: (Purpose, Party),
) -> Vec<(Purpose, Packet)> {
    let of_member = |client: &IpAddr| {
        let IpAddr::V4(source) = *client else { return None };
        // A client on another network uses another of its addresses for this port.
        let entrance = host
            .facing(*client)
            .filter(|(_, local)| listen.ip().is_unspecified() || listen.ip() == *local)?;
        Some((Purpose::Member, to_host(entrance, Party::Address(source), protocol, listen.port())))
    };
    let mut needs: Vec<_> = clients.filter_map(of_member).collect();
    if let Some(entrance) = host.at(listen.ip()).filter(|_| needs.is_empty()) {
        let (purpose, source) = future;
        needs.push((purpose, to_host(entrance, source, protocol, listen.port())));
    }
    needs
}

fn of_overlay(
    desired: &Desired,
    peers: &[IpAddr],
    host: &dyn Entrances,
    outside: Party,
) -> Option<Vec<(Purpose, Packet)>> {
    let settings = desired.settings();
    let any = IpAddr::from(Ipv4Addr::UNSPECIFIED);
    let data_address = desired.node.config.address.filter(|address| host.at(*address).is_some());
    let tunnel = SocketAddr::new(data_address.unwrap_or(any), u16::try_from(settings.tunnel_port).ok()?);
    let mut needs = inbound(tunnel, "udp", peers.iter(), host, (Purpose::FutureTunnel, outside));
    if !settings.is_wireguard() {
        needs.iter_mut().for_each(|(_, packet)| packet.state = "untracked");
    }
    let public = host.at(desired.listen().unwrap_or(any));
    needs.extend(of_tasks(desired, public.as_ref().map(|(name, _)| name.as_str()))?);
    let routes = || desired.map.services.values().flat_map(|service| &service.routes);
    let gateway = [
        (settings.http_port, routes().next().is_some()),
        (settings.https_port, routes().any(|route| route.has_tls())),
    ];
    for (port, _) in gateway.into_iter().filter(|(port, is_used)| *is_used && *port != 0) {
        let port = u16::try_from(port).ok()?;
        needs.extend(
            public.clone().map(|entrance| (Purpose::Gateway, to_host(entrance, outside, "tcp", port))),
        );
    }
    Some(needs)
}

fn of_floating_addresses(desired: &Desired, host: &dyn Entrances, outside: Party) -> Vec<(Purpose, Packet)> {
    let mut needs = Vec::new();
    for election in elections(desired) {
        let Some(entrance) = election.source.and_then(|source| host.at(source)) else { continue };
        for other in &election.others {
            let IpAddr::V4(source) = other.source else { continue };
            needs.push((Purpose::Election, to_host(entrance.clone(), Party::Address(source), VRRP_NAME, 0)));
        }
        if election.serves_api {
            let request = to_host(entrance, outside, "tcp", API_PROXY_PORT);
            needs.push((Purpose::ApiProxy, Packet { is_dnat: true, ..request }));
        }
    }
    needs
}

pub(super) fn of_tasks(desired: &Desired, uplink: Option<&str>) -> Option<Vec<(Purpose, Packet)>> {
    let settings = desired.settings();
    let [task_range, _] = plan::ranges(&settings).ok()?;
    let subnet =
        plan::find_node(&desired.map, &desired.node.name).and_then(|(_, own)| own.subnet.parse().ok());
    let gateway = plan::gateway_of(subnet.unwrap_or(task_range));
    let address = Ipv4Addr::from_bits(gateway.to_bits().checked_add(1)?);
    let device = task_device(address);
    let task = Party::Address(address);
    let remote = Party::Address(Ipv4Addr::from_bits(task_range.broadcast().to_bits().checked_sub(1)?));
    let outside = Party::Outside(Some(task_range));
    let tunnel = if settings.is_wireguard() { WIREGUARD_DEVICE } else { VXLAN_DEVICE };
    let forwarded = |input: &str, source, output: &str, destination| Packet {
        output: Some(output.to_owned()),
        destination,
        ..to_host((input.to_owned(), gateway), source, "tcp", ANY_PORT)
    };
    let query = to_host((device.clone(), gateway), task, "udp", DNS_PORT);
    let mut needs = vec![
        (Purpose::Overlay, forwarded(&device, task, tunnel, remote)),
        (Purpose::Overlay, forwarded(tunnel, remote, &device, task)),
        (Purpose::Overlay, Packet { is_dnat: true, ..query }),
        (Purpose::Overlay, to_host((tunnel.to_owned(), gateway), remote, "udp", ECHO_PORT)),
    ];
    if settings.is_wireguard() {
        let frame = to_host((tunnel.to_owned(), gateway), remote, "udp", TRANSIT_PORT);
        needs.push((Purpose::Transit, Packet { state: "untracked", ..frame }));
        needs.push((Purpose::Transit, forwarded(TRANSIT_DEVICE, remote, &device, task)));
    }
    if let Some(uplink) = uplink {
        needs.push((Purpose::Outbound, forwarded(&device, task, uplink, outside)));
        needs.push((
            Purpose::PublishedPort,
            Packet { is_dnat: true, ..forwarded(uplink, outside, &device, task) },
        ));
    }
    Some(needs)
}
