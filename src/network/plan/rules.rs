//! The node's nftables rules: balancing, published ports, isolation and tunnel admission.
//!
//! The table is the union of a base, a part for each service, and a part for each published port. The base has the
//! hooks' chains, which a packet meets in this order: `admission`, `translation` of its destination, `filter`, and
//! `translation` of its source. The other parts fill the sets and maps that these chains read.
//!
//! `qr-t*` matches the devices of tasks, and `qr-*` also the tunnel and the node's overlay address.

mod admission;
mod balancer;
mod filter;
mod floating;
mod losses;
pub(crate) mod transit;
mod translation;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::Ipv4Net;

use self::balancer::{BOUND_PORTS, Backend, PORTS, VIPS};
use super::losses::Losses;
use super::ports::{Port, Ports, Target};
use super::reach::{self, Host};
use super::ruleset::Ruleset;
use super::{Topology, gateway_of, members, task_device};
use crate::{Desired, Map};

/// The sets and maps that services and ports fill.
const DECLARATIONS: [(&str, &str); 10] = [
    // The stable addresses that no stand-in should still answer for.
    ("settled_replicas", "type ipv4_addr"),
    // Each of these with the tasks of its slot.
    ("replica_tasks", "type ipv4_addr . ipv4_addr"),
    // While a replica has stand-ins: a local task of its service and its stable address, to its own task.
    ("replica_peers", "type ipv4_addr . ipv4_addr : ipv4_addr"),
    // The same pairs, while the replica has no task.
    ("absent_peers", "type ipv4_addr . ipv4_addr"),
    // A task, to the stable address of its slot.
    ("replica_sources", "type ipv4_addr : ipv4_addr"),
    // The ports that are published on all addresses and have no backend.
    ("closed_ports", "type inet_proto . inet_service"),
    // A local task, to the chain that accepts the members of its networks.
    ("tasks", "type ipv4_addr : verdict"),
    // The device and the address of each local task.
    ("sources", "type ifname . ipv4_addr"),
    // Each local task as both source and destination.
    ("hairpin", "type ipv4_addr . ipv4_addr"),
    // The local tasks that have only internal networks.
    ("internal", "type ipv4_addr"),
];

/// The whole table, planned from scratch.
pub(crate) fn plan(topology: &Topology, desired: &Desired, ports: &Ports, host: &Host) -> Ruleset {
    let mut table = base(topology, desired, host);
    for id in desired.map.service_ids() {
        service(&mut table, topology.node, &desired.map, id);
    }
    for (port, target) in ports {
        published(&mut table, topology.task_range, *port, target);
    }
    // Services also add to sets that nothing on this node reads, and so nothing has declared.
    table.sets.retain(|_, set| !set.declaration.is_empty());
    table
}

/// The part that depends on no service, endpoint or port, except through [`Losses`].
pub(super) fn base(topology: &Topology, desired: &Desired, host: &Host) -> Ruleset {
    let mut table = Ruleset::default();
    for (name, declaration) in DECLARATIONS {
        table.declare(name, declaration);
    }
    for balancer in [VIPS, PORTS, BOUND_PORTS] {
        balancer.declare(&mut table);
    }
    table.set("nodes", "ipv4_addr", topology.peers.iter().map(|peer| gateway_of(peer.subnet)));
    translation::plan(&mut table, topology);
    transit::plan(&mut table, topology);
    admission::plan(&mut table, topology);
    reach::plan(&mut table, topology, desired, host);
    losses::plan(&mut table, &Losses::of(&desired.map));
    filter::plan(&mut table, topology);
    floating::plan(&mut table, desired, host);
    table
}

/// The part of one service on `node`. It may depend only on what [`Map::changed_services`] compares.
pub(super) fn service(table: &mut Ruleset, node: u32, map: &Map, id: u32) {
    for (vip, addresses) in super::vips(map, id) {
        let backends: Vec<_> = addresses.into_iter().map(|address| Backend { address, port: None }).collect();
        VIPS.add(table, &vip.to_string(), &backends);
    }
    replicas(table, node, map, id);
    membership(table, node, map, id);
}

/// What the stable addresses of replicas need beyond their entries among the virtual addresses.
fn replicas(table: &mut Ruleset, node: u32, map: &Map, id: u32) {
    for replica in super::replicas::of_service(map, id) {
        for task in &replica.settled {
            table.add("settled_replicas", replica.address);
            table.add("replica_tasks", format!("{} . {task}", replica.address));
        }
        if replica.stand_ins.is_empty() {
            continue;
        }
        // The service's own tasks bypass the stand-ins, or they would meet the wrong peer.
        let local = replica.members.iter().copied().filter(|task| task.node == node);
        for (member, _) in members(local) {
            let pair = format!("{member} . {}", replica.address);
            match replica.own.first() {
                Some(own) => table.insert("replica_peers", pair, own),
                None => table.add("absent_peers", pair),
            }
        }
    }
    for (address, task) in members(map.tasks_of(id)) {
        if let Ok(stable) = task.replica_address.parse::<Ipv4Addr>() {
            table.insert("replica_sources", address, stable);
        }
    }
}

/// The part of one port. Traffic that is not translated here reaches the port's userspace proxy: loopback, IPv6 and backends
/// outside the overlay.
pub(super) fn published(table: &mut Ruleset, task_range: Ipv4Net, port: Port, target: &Target) {
    let in_overlay = |backend: &SocketAddr| match backend.ip() {
        IpAddr::V4(address) if task_range.contains(&address) => {
            Some(Backend { address, port: Some(backend.port()) })
        }
        _ => None,
    };
    // One backend outside the overlay leaves the whole port to the proxy.
    let Some(backends) = target.backends.iter().map(in_overlay).collect::<Option<Vec<_>>>() else { return };
    let key = format!("{} . {}", port.protocol(), port.number);
    let has_backends = !backends.is_empty();
    match port.ip {
        None if has_backends => PORTS.add(table, &key, &backends),
        None => table.add("closed_ports", key),
        Some(IpAddr::V4(ip)) if has_backends => BOUND_PORTS.add(table, &format!("{ip} . {key}"), &backends),
        Some(_) => {}
    }
}

/// Isolation is enforced at the destination, so only a task of this node declares the set of a network.
fn membership(table: &mut Ruleset, node: u32, map: &Map, id: u32) {
    for (address, task) in members(map.tasks_of(id)) {
        let networks: Vec<_> = task.networks.iter().map(|network| format!("network{network}")).collect();
        for network in &networks {
            table.add(network, address);
        }
        if task.node != node {
            continue;
        }
        for network in &networks {
            table.declare(network, "type ipv4_addr");
        }
        let chain = format!("task_{:08x}", address.to_bits());
        let rules: Vec<_> = networks.iter().map(|network| format!("ip saddr @{network} accept")).collect();
        table.chain(&chain, "", rules.join("\n"));
        table.insert("tasks", address, format!("jump {chain}"));
        table.add("sources", format!("\"{}\" . {address}", task_device(address)));
        table.add("hairpin", format!("{address} . {address}"));
        if task.internal {
            table.add("internal", address);
        }
        reach::allow(table, map.settings(), super::namespace_of(map, task), address);
    }
}

/// The rules inside a task. They make Docker's resolver address work for configurations that name it, and hide `address`
/// from a task that has the `stable` address of its slot.
pub(crate) fn inside_task(address: Ipv4Addr, stable: Option<Ipv4Addr>, gateway: Ipv4Addr) -> String {
    let mut table = Ruleset::default();
    let redirect =
        format!("ip daddr 127.0.0.11 meta l4proto {{ tcp, udp }} th dport 53 dnat ip to {gateway}");
    table.chain("nat_output", "nat hook output priority -100", redirect);
    let source = format!("ip saddr 127.0.0.0/8 ip daddr {gateway} snat ip to {address}");
    table.chain("nat_postrouting", "nat hook postrouting priority 100", source);
    if let Some(stable) = stable {
        // Only the first translation at a hook counts. A container's own redirects must win, and its masquerading must not.
        table.chain(
            "inbound",
            "nat hook prerouting priority -99",
            format!("ip daddr {address} dnat ip to {stable}"),
        );
        table.chain(
            "outbound",
            "nat hook postrouting priority 99",
            format!("oifname \"eth0\" snat ip to {address}"),
        );
    }
    table.replacement()
}
