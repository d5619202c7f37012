//! The ports that a node publishes, and where they lead.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use imbl::OrdMap;
use quorate_gateway::Namespace;

use crate::Desired;

/// A port of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Port {
    pub(crate) number: u16,
    pub(crate) udp: bool,
    /// `None` means all addresses.
    pub(crate) ip: Option<IpAddr>,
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

pub(crate) type Ports = OrdMap<Port, Target>;

/// A service's claim on a port. Of several on one port, the greatest wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    pub(super) port: Port,
    is_host_port: bool,
    service: u32,
}

impl Claim {
    /// All possible claims on a port.
    pub(super) const fn all_on(port: Port) -> std::ops::RangeInclusive<Self> {
        Self { port, is_host_port: false, service: 0 }..=Self { port, is_host_port: true, service: u32::MAX }
    }
}

/// The cluster's ingress ports, and the host ports of the node's overlay tasks, planned from scratch.
pub(crate) fn plan(desired: &Desired) -> Ports {
    let node = desired.node_id();
    let all = desired.map.service_ids().into_iter().flat_map(|id| claims(desired, node, id));
    BTreeMap::from_iter(all).into_iter().map(|(claim, target)| (claim.port, target)).collect()
}

/// The ingress ports of a service, and the host ports of its overlay tasks on `node`.
pub(super) fn claims(desired: &Desired, node: Option<u32>, service: u32) -> BTreeMap<Claim, Target> {
    let map = &desired.map;
    let mut ports = Vec::new();
    if let Some(entry) = map.service(service).filter(|entry| !entry.ingress.is_empty()) {
        let serving = super::serving(map, service);
        for ingress in &entry.ingress {
            let backends =
                serving.iter().filter_map(|task| task.ingress_target(ingress, map.node_address(task)));
            let ip = ingress.host_ip.parse().ok().or(desired.listen());
            let namespace = entry.namespace.as_str().into();
            let target = Target { backends: backends.collect(), owner: None, namespace };
            ports.extend(expand(ip, ingress.port, ingress.count, ingress.udp, &target));
        }
    }
    for (address, endpoint) in super::members(map.tasks_of(service).filter(|task| Some(task.node) == node)) {
        for port in endpoint.ports.iter().filter(|port| port.host != 0) {
            let backends = port.target(&endpoint.address, "").into_iter().collect();
            let namespace = super::namespace_of(map, endpoint).into();
            let target = Target { backends, owner: Some(address), namespace };
            ports.extend(expand(port.host_ip.parse().ok(), port.host, port.count, port.udp, &target));
        }
    }
    let claim = |(port, target): (Port, Target)| {
        (Claim { port, is_host_port: target.owner.is_some(), service }, target)
    };
    ports.into_iter().map(claim).collect()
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
