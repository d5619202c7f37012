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
    let mut ingress = ingress_ports(desired, service);
    let mut host = Vec::new();
    for (address, endpoint) in super::members(map.tasks_of(service).filter(|task| Some(task.node) == node)) {
        for range in endpoint.ports.iter().filter(|port| port.host != 0) {
            let backends = range.target(&endpoint.address, "").into_iter().collect();
            let namespace = super::namespace_of(map, endpoint).into();
            let first = Target { backends, owner: Some(address), namespace };
            for (port, target) in
                expand(range.host_ip.parse().ok(), range.host, range.count, range.udp, &first)
            {
                // While an update changes a port's mode, the number goes to the version that can serve it.
                let is_same = |other: &Port| other.number == port.number && other.udp == port.udp;
                let has_working_ingress =
                    ingress.iter().any(|(other, to)| is_same(other) && !to.backends.is_empty());
                if endpoint.ready || !has_working_ingress {
                    ingress.retain(|(other, _)| !is_same(other));
                    host.push((port, target));
                }
            }
        }
    }
    let claim = |(port, target): (Port, Target)| {
        (Claim { port, is_host_port: target.owner.is_some(), service }, target)
    };
    ingress.into_iter().chain(host).map(claim).collect()
}

/// Each number is looked up by itself, because the versions of a job can publish it in different ranges.
fn ingress_ports(desired: &Desired, service: u32) -> Vec<(Port, Target)> {
    let map = &desired.map;
    let Some(entry) = map.service(service).filter(|entry| !entry.ingress.is_empty()) else {
        return Vec::new();
    };
    let serving = super::serving(map, service);
    let closed = Target { namespace: entry.namespace.as_str().into(), ..Target::default() };
    let mut ports = Vec::new();
    for range in &entry.ingress {
        let ip = range.host_ip.parse().ok().or(desired.listen());
        for (port, target) in expand(ip, range.port, range.count, range.udp, &closed) {
            let backends = serving
                .iter()
                .filter_map(|task| task.ingress_target(port.number.into(), port.udp, map.node_address(task)));
            ports.push((port, Target { backends: backends.collect(), ..target }));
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
