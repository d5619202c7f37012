//! The published ports that a node leaves alone, whatever the map says.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use quorate_gateway::Namespace;

use super::ports::{Port, Ports};
use super::{DNS_PORT, ECHO_PORT};

/// Ports that are not published, and why.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Withheld {
    pub(crate) ports: Vec<Port>,
    pub(crate) reason: String,
}

/// The ports on which Quorate itself listens. A listener that is restarting has no socket to defend its port.
pub(crate) fn reserved(ports: &Ports, control: &[SocketAddr], is_overlay: bool) -> Vec<Withheld> {
    let is_control = |port: &Port| control.iter().any(|address| port.overlaps(*address));
    let is_daemons = |port: &Port| port.number == DNS_PORT || (port.udp && port.number == ECHO_PORT);
    let numbers: BTreeSet<u16> = control.iter().map(SocketAddr::port).chain([DNS_PORT, ECHO_PORT]).collect();
    let with_number = |number| {
        ports
            .range(Port { number, udp: false, ip: None }..)
            .take_while(move |(port, _)| port.number == number)
    };
    let taken = numbers
        .into_iter()
        .flat_map(with_number)
        .filter(|(port, _)| is_control(port) || (is_overlay && is_daemons(port)));
    taken
        .map(|(port, target)| Withheld {
            ports: vec![*port],
            reason: format!(
                "cannot publish {port} for namespace {}: Quorate itself listens on it; choose another",
                target.namespace
            ),
        })
        .collect()
}

/// What exceeds `limit` ports. It comes from the namespaces that have the most, so that none can displace a smaller one.
pub(crate) fn surplus(ports: &Ports, limit: usize) -> Vec<Withheld> {
    if ports.len() <= limit {
        return Vec::new();
    }
    let mut by_namespace = BTreeMap::<&Namespace, Vec<Port>>::new();
    for (port, target) in ports {
        by_namespace.entry(&target.namespace).or_default().push(*port);
    }
    let mut smallest_first = Vec::from_iter(by_namespace);
    smallest_first.sort_by_key(|(_, own)| own.len());
    let namespaces = smallest_first.len();
    let mut free = limit;
    let mut withheld = Vec::new();
    for (served, (namespace, mut own)) in smallest_first.into_iter().enumerate() {
        let wanted = own.len();
        let granted = wanted.min(free / (namespaces - served));
        free -= granted;
        if granted < wanted {
            // Ports that lead somewhere come first.
            own.sort_by_key(|port| ports.get(port).is_none_or(|target| target.backends.is_empty()));
            let reason = format!(
                "namespace {namespace} gets {granted} of its {wanted} published ports, because this node has \
                 descriptors for {limit}: publish fewer, or raise LimitNOFILE"
            );
            withheld.push(Withheld { ports: own.split_off(granted), reason });
        }
    }
    withheld
}
