//! The ports that a node publishes, and where they lead.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate_gateway::Namespace;

use crate::Desired;

/// A port of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Port {
    /// `None` means all addresses.
    pub(crate) ip: Option<IpAddr>,
    pub(crate) number: u16,
    pub(crate) udp: bool,
}

impl Port {
    pub(crate) const fn protocol(self) -> &'static str {
        if self.udp { "udp" } else { "tcp" }
    }

    /// Whether it would take the place of a TCP listener at `address`.
    pub(crate) fn overlaps(self, address: SocketAddr) -> bool {
        let listening = address.ip().to_canonical();
        let shares_ip = listening.is_unspecified() || self.ip.is_none_or(|ip| ip.to_canonical() == listening);
        !self.udp && self.number == address.port() && shares_ip
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            Some(ip) => write!(f, "{}/{}", SocketAddr::new(ip, self.number), self.protocol()),
            None => write!(f, "port {}/{}", self.number, self.protocol()),
        }
    }
}

/// Where a port leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) backends: Vec<SocketAddr>,
    /// The task whose host port this is. `None` for an ingress port.
    pub(crate) owner: Option<Ipv4Addr>,
    pub(crate) namespace: Namespace,
}

pub(crate) type Ports = BTreeMap<Port, Target>;

/// The cluster's ingress ports, and the host ports of the node's overlay tasks.
pub(crate) fn plan(desired: &Desired) -> Ports {
    let (map, listen) = (&*desired.map, desired.listen());
    let (serving, mut ports) = (super::serving(map), Ports::new());
    for (id, service) in &map.services {
        for ingress in &service.ingress {
            let endpoints = serving.get(id).into_iter().flatten();
            let backends = endpoints.filter_map(|endpoint| map.ingress_target(endpoint, ingress)).collect();
            let ip = ingress.host_ip.parse().ok().or(listen);
            let target = Target { backends, owner: None, namespace: service.namespace.as_str().into() };
            ports.extend(expand(ip, ingress.port, ingress.count, ingress.udp, &target));
        }
    }
    let node = super::find_node(map, &desired.node.name).map(|(id, _)| id);
    for (address, endpoint) in super::members(map).filter(|(_, endpoint)| Some(endpoint.node) == node) {
        for port in endpoint.ports.iter().filter(|port| port.host != 0) {
            let backends = port.target(&endpoint.address, "").into_iter().collect();
            let namespace = super::namespace_of(map, endpoint).into();
            let target = Target { backends, owner: Some(address), namespace };
            ports.extend(expand(port.host_ip.parse().ok(), port.host, port.count, port.udp, &target));
        }
    }
    ports
}

/// The single ports of a range, given the target of the first.
fn expand(
    ip: Option<IpAddr>,
    first: u32,
    count: u32,
    udp: bool,
    target: &Target,
) -> impl Iterator<Item = (Port, Target)> {
    (0..u16::try_from(count.max(1)).unwrap_or(u16::MAX)).map_while(move |offset| {
        let number = u16::try_from(first).ok()?.checked_add(offset)?;
        let shift = |first: &SocketAddr| Some(SocketAddr::new(first.ip(), first.port().checked_add(offset)?));
        let backends = target.backends.iter().filter_map(shift).collect();
        let port = Port { ip: ip.filter(|ip| !ip.is_unspecified()), number, udp };
        Some((port, Target { backends, owner: target.owner, namespace: target.namespace.clone() }))
    })
}
