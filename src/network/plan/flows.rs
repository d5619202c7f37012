//! Finds the tracked UDP flows that no longer lead where the rules do.
//!
//! The kernel translates only a flow's first packet. A TCP connection ends with its backend, but a UDP client that keeps
//! sending would keep its flow to a removed backend forever.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use super::incremental::Inputs;
use super::ports::{Port, Ports};
use super::{DNS_PORT, Topology, replicas};
use crate::Map;
use crate::map::differences;

/// Whether a change can make a flow [`stale`] or [`proxied`]. Finding out walks the kernel's whole table, which further
/// replicas of a service need not cause.
pub(crate) fn may_go_stale(before: &Inputs, now: &Inputs) -> bool {
    let old_map = &before.desired.map;
    let new_map = &now.desired.map;
    let frees_address = || {
        differences(&old_map.endpoints, &new_map.endpoints).any(|(_, old, new)| match (old, new) {
            (Some(old), Some(new)) => {
                old.address != new.address || old.replica_address != new.replica_address
            }
            (Some(_), None) => true,
            (None, _) => false,
        })
    };
    let changes_udp_port = || differences(&before.ports, &now.ports).any(|(port, ..)| port.udp);
    let only_gains_backends = |service: u32| {
        let old = super::vips(old_map, service);
        let new = super::vips(new_map, service);
        let keeps_all = |(old, new): (&Vec<Ipv4Addr>, &Vec<Ipv4Addr>)| {
            BTreeSet::from_iter(old).is_subset(&BTreeSet::from_iter(new))
        };
        // A flow that began while its address had no backend was not translated.
        old.keys().eq(new.keys()) && old.values().zip(new.values()).all(keeps_all)
    };
    // While others stand in for a replica, the service's own tasks are sent elsewhere than `vips` shows.
    let keeps_peer_targets = |service: u32| {
        let targets = |map| {
            let replicas = replicas::of_service(map, service).into_iter();
            let replaced = replicas.filter(|replica| !replica.stand_ins.is_empty());
            Vec::from_iter(replaced.map(|replica| (replica.address, replica.own)))
        };
        targets(old_map) == targets(new_map)
    };
    let keeps_flows = |service: u32| only_gains_backends(service) && keeps_peer_targets(service);
    !now.has_same_base(before)
        || frees_address()
        || changes_udp_port()
        || !new_map.changed_services(old_map, false).into_iter().all(keeps_flows)
}

/// The source and the destination of one direction in a line of `conntrack -L`.
pub(super) fn tuple(line: &str, is_reply: bool) -> Option<(SocketAddrV4, SocketAddrV4)> {
    let field =
        |key: &str| line.split(' ').filter_map(|word| word.strip_prefix(key)).nth(usize::from(is_reply));
    let socket = |ip, port| Some(SocketAddrV4::new(field(ip)?.parse().ok()?, field(port)?.parse().ok()?));
    Some((socket("src=", "sport=")?, socket("dst=", "dport=")?))
}

/// A flow's source, its requested destination and its actual destination.
fn parse(line: &str) -> Option<(Ipv4Addr, SocketAddrV4, SocketAddrV4)> {
    let (source, requested) = tuple(line, false)?;
    let (actual, _) = tuple(line, true)?;
    Some((*source.ip(), requested, actual))
}

/// The `conntrack -D` filters for the stale flows of `listing`.
pub(crate) fn stale(topology: &Topology, map: &Map, ports: &Ports, listing: &str) -> BTreeSet<String> {
    let mut vips_by_service = BTreeMap::new();
    let peers = topology.peers.iter().map(|peer| super::gateway_of(peer.subnet));
    let nodes: BTreeSet<_> = peers.chain([topology.gateway()]).collect();
    // The address may be reused in another network.
    let is_gone =
        |ip: &Ipv4Addr| topology.task_range.contains(ip) && !nodes.contains(ip) && map.task_at(*ip).is_none();
    let leads_to = |ip: Option<IpAddr>, number, backend| {
        let target = ports.get(&Port { ip, number, udp: true });
        target.is_some_and(|target| target.backends.contains(&SocketAddr::V4(backend)))
    };
    let filter = |(source, requested, actual): (Ipv4Addr, SocketAddrV4, SocketAddrV4)| {
        let ip = *requested.ip();
        let port = requested.port();
        let backend = actual.ip();
        // The node reaches every task, also those that its part of the map lacks.
        let is_from_node = source == topology.gateway() || !topology.task_range.contains(&source);
        if is_from_node && requested == actual && is_gone(backend) {
            return None;
        }
        if is_gone(&source) {
            return Some(format!("--orig-src {source}"));
        }
        if is_gone(backend) {
            return Some(format!("--reply-src {backend}"));
        }
        if topology.service_range.contains(&ip) {
            let vips = map
                .service_at(ip)
                .map(|id| vips_by_service.entry(id).or_insert_with(|| super::vips(map, id)));
            let valid =
                vips.is_some_and(|vips| vips.get(&ip).is_some_and(|backends| backends.contains(backend)));
            return (!valid).then(|| format!("--orig-dst {ip} --reply-src {backend}"));
        }
        let valid = if ip == topology.gateway() && port == 53 {
            actual.port() == DNS_PORT
        } else {
            let published = requested != actual && topology.task_range.contains(backend);
            !published || leads_to(None, port, actual) || leads_to(Some(ip.into()), port, actual)
        };
        let to = actual.port();
        (!valid).then(|| {
            format!("--orig-dst {ip} --orig-port-dst {port} --reply-src {backend} --reply-port-src {to}")
        })
    };
    listing.lines().filter_map(parse).filter_map(filter).collect()
}

/// The filters for the flows that began before their port had rules. They would stay with the proxy, which cannot keep their
/// client's address. `local` has the host's addresses.
pub(crate) fn proxied(
    topology: &Topology,
    local: &[IpAddr],
    ports: &Ports,
    listing: &str,
) -> BTreeSet<String> {
    let in_overlay =
        |backend: &SocketAddr| matches!(backend.ip(), IpAddr::V4(ip) if topology.task_range.contains(&ip));
    let filter = |(_, requested, actual): (Ipv4Addr, SocketAddrV4, SocketAddrV4)| {
        let ip = IpAddr::V4(*requested.ip());
        let number = requested.port();
        let target =
            [Some(ip), None].into_iter().find_map(|ip| ports.get(&Port { ip, number, udp: true }))?;
        let has_rules = !target.backends.is_empty() && target.backends.iter().all(in_overlay);
        let reaches_proxy = requested == actual && local.contains(&ip);
        (has_rules && reaches_proxy && !ip.is_loopback())
            .then(|| format!("--orig-dst {ip} --orig-port-dst {number} --reply-src {ip}"))
    };
    listing.lines().filter_map(parse).filter_map(filter).collect()
}
