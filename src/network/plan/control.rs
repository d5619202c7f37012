//! Where the cluster's managers and agents listen.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use quorate_proto::OWN_PORTS;
use quorate_proto::agent::MapPeer;

use super::gateway_of;
use crate::Desired;

/// The managers' addresses, with host names resolved.
fn managers(desired: &Desired) -> Vec<SocketAddr> {
    let map = &desired.map.head;
    let all = map.manager_addresses.iter().chain(&map.manager_admin_addresses);
    all.filter_map(|text| resolve(desired, text)).flatten().collect()
}

/// The addresses of a manager's `HOST:PORT`.
pub(super) fn resolve(desired: &Desired, text: &str) -> Option<Vec<SocketAddr>> {
    if let Ok(address) = text.parse() {
        return Some(vec![address]);
    }
    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse().ok()?;
    Some(desired.node.manager_hosts.get(host)?.iter().map(|ip| SocketAddr::from((*ip, port))).collect())
}

/// The listeners on a machine with the addresses `local`: those of the node's configuration, and those of a manager that runs
/// as another process. Only that manager's ports are known, so they count on every address.
pub(crate) fn listeners(desired: &Desired, local: &[IpAddr]) -> Vec<SocketAddr> {
    let configured = &desired.node.config.control;
    let is_local = |manager: &SocketAddr| manager.ip().is_loopback() || local.contains(&manager.ip());
    let mut others = managers(desired);
    others.retain(|manager| is_local(manager) && configured.iter().all(|own| own.port() != manager.port()));
    let others = others.iter().map(|manager| SocketAddr::from((Ipv4Addr::UNSPECIFIED, manager.port())));
    configured.iter().copied().chain(others).filter(|address| address.port() != 0).collect()
}

/// The addresses among `reachable` at which `listeners` accept a task's connection. Tasks have no IPv6.
pub(crate) fn expand(listeners: &[SocketAddr], reachable: &[IpAddr]) -> Vec<SocketAddrV4> {
    let mut found = Vec::new();
    for ip in reachable {
        let IpAddr::V4(ipv4) = ip else { continue };
        let accepts = |listener: &&SocketAddr| listener.ip().is_unspecified() || listener.ip() == *ip;
        for listener in listeners.iter().filter(accepts) {
            let address = SocketAddrV4::new(*ipv4, listener.port());
            if !ipv4.is_loopback() && !found.contains(&address) {
                found.push(address);
            }
        }
    }
    found
}

/// Every known address of a control port of any manager or node.
pub(crate) fn of_cluster(desired: &Desired) -> BTreeSet<SocketAddrV4> {
    let ipv4 = |address| if let SocketAddr::V4(address) = address { Some(address) } else { None };
    let mut all: BTreeSet<_> = managers(desired).into_iter().filter_map(ipv4).collect();
    let usual_ports = all.iter().map(SocketAddrV4::port).chain(OWN_PORTS.iter().copied()).collect();
    for peer in desired.map.peers.values() {
        all.extend(announced(peer, &usual_ports));
    }
    all.extend(super::floating::api_addresses(desired).into_iter().filter_map(ipv4));
    all
}

/// A node could name any server, and cut every task off from it. So an unusual port counts only on the addresses by which the
/// cluster knows the node.
fn announced(peer: &MapPeer, usual_ports: &BTreeSet<u16>) -> Vec<SocketAddrV4> {
    let known = [peer.address.parse::<Ipv4Addr>().ok(), peer.subnet.parse().ok().map(gateway_of)];
    let is_credible = |address: &SocketAddrV4| {
        usual_ports.contains(&address.port()) || known.contains(&Some(*address.ip()))
    };
    peer.control_addresses.iter().filter_map(|text| text.parse().ok()).filter(is_credible).collect()
}
