//! The node's nftables rules: balancing, published ports, isolation and tunnel admission.
//!
//! The table is the union of a base, a part for each service, and a part for each published port.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::Ipv4Net;

use super::ports::{Port, Ports, Target};
use super::reach::{self, Host};
use super::ruleset::Ruleset;
use super::{DNS_PORT, ECHO_PORT, Topology, gateway_of, members, task_device};
use crate::{Desired, Map};

/// The sets and maps that services and ports fill.
const DECLARATIONS: [(&str, &str); 10] = [
    ("settled_replicas", "type ipv4_addr"),
    ("replica_tasks", "type ipv4_addr . ipv4_addr"),
    ("replica_peers", "type ipv4_addr . ipv4_addr : ipv4_addr"),
    ("absent_peers", "type ipv4_addr . ipv4_addr"),
    ("replica_sources", "type ipv4_addr : ipv4_addr"),
    ("closed_ports", "type inet_proto . inet_service"),
    ("tasks", "type ipv4_addr : verdict"),
    ("sources", "type ifname . ipv4_addr"),
    ("hairpin", "type ipv4_addr . ipv4_addr"),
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
    table.sets.retain(|_, set| !set.declaration.is_empty());
    table
}

/// The part that depends on no service, endpoint or port.
pub(super) fn base(topology: &Topology, desired: &Desired, host: &Host) -> Ruleset {
    let mut table = Ruleset::default();
    for (name, declaration) in DECLARATIONS {
        table.declare(name, declaration);
    }
    for balancer in [VIPS, PORTS, BOUND_PORTS] {
        balancer.declare(&mut table);
    }
    table.set("nodes", "ipv4_addr", topology.peers.iter().map(|peer| gateway_of(peer.subnet)));
    translation(&mut table, topology);
    admission(&mut table, topology);
    reach::plan(&mut table, topology, desired, host);
    filter(&mut table, topology);
    table
}

/// The part of one service on `node`. It may depend only on what [`Map::changed_services`] compares.
pub(super) fn service(table: &mut Ruleset, node: u32, map: &Map, id: u32) {
    for (vip, backends) in super::vips(map, id) {
        VIPS.add(table, &vip.to_string(), &Vec::from_iter(backends.into_iter().map(|ip| (ip, None))));
    }
    replicas(table, node, map, id);
    membership(table, node, map, id);
}

/// A backend's address, and its port if that is translated too.
type Backend = (Ipv4Addr, Option<u16>);

/// The map `NAMEs` leads to a chain per backend count, which draws an index into maps that its services share. A map
/// per service would take time quadratic in their number to load.
///
/// Older versions of nft concatenate neither `numgen` nor both sides of a map. So the index passes through the priority of
/// the connection's first packet, which unlike its mark no policy routing reads, and ports have a map of their own.
struct Balancer {
    name: &'static str,
    key: &'static str,
    key_type: &'static str,
}

const VIPS: Balancer = Balancer { name: "vip", key: "ip daddr", key_type: "ipv4_addr" };
const PORTS: Balancer =
    Balancer { name: "port", key: "meta l4proto . th dport", key_type: "inet_proto . inet_service" };
const BOUND_PORTS: Balancer = Balancer {
    name: "bound_port",
    key: "ip daddr . meta l4proto . th dport",
    key_type: "ipv4_addr . inet_proto . inet_service",
};

impl Balancer {
    fn declare(&self, table: &mut Ruleset) {
        table.declare(&format!("{}s", self.name), &format!("type {} : verdict", self.key_type));
    }

    fn add(&self, table: &mut Ruleset, frontend: &str, backends: &[Backend]) {
        let Self { key, key_type, .. } = self;
        let count = backends.len();
        let name = format!("{}{count}", self.name);
        let ports = format!("{name}_ports");
        table.insert(&format!("{}s", self.name), frontend, format!("goto {name}"));
        table.declare(&name, &format!("type {key_type} . classid : ipv4_addr"));
        for (index, (ip, port)) in backends.iter().enumerate() {
            table.insert(&name, format!("{frontend} . {index}"), ip);
            if let Some(port) = port {
                table.insert(&ports, format!("{frontend} . {index}"), port);
            }
        }
        let lookup = format!("{key} . meta priority map");
        let mut rule = format!("meta priority set numgen random mod {count} dnat ip to {lookup} @{name}");
        if backends.iter().any(|(_, port)| port.is_some()) {
            table.declare(&ports, &format!("type {key_type} . classid : inet_service"));
            rule = format!("meta l4proto {{ tcp, udp }} {rule} : {lookup} @{ports}");
        }
        table.chain(&name, "", rule);
    }
}

/// What the stable addresses of replicas need beyond their entries among the virtual addresses.
fn replicas(table: &mut Ruleset, node: u32, map: &Map, id: u32) {
    for replica in super::replicas::of_service(map, id) {
        for task in &replica.settled {
            table.add("settled_replicas", replica.address);
            table.add("replica_tasks", format!("{} . {task}", replica.address));
        }
        let local = replica.members.iter().copied().filter(|task| task.node == node);
        for (member, _) in members(local).filter(|_| !replica.stand_ins.is_empty()) {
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
    let element = |backend: &SocketAddr| match backend.ip() {
        IpAddr::V4(ip) if task_range.contains(&ip) => Some((ip, Some(backend.port()))),
        _ => None,
    };
    let Some(backends) = target.backends.iter().map(element).collect::<Option<Vec<_>>>() else { return };
    let key = format!("{} . {}", port.protocol(), port.number);
    match (port.ip, backends.is_empty()) {
        (None, true) => table.add("closed_ports", key),
        (None, false) => PORTS.add(table, &key, &backends),
        (Some(IpAddr::V4(ip)), false) => BOUND_PORTS.add(table, &format!("{ip} . {key}"), &backends),
        (Some(_), _) => {}
    }
}

/// Isolation is enforced at the destination, so only a task of this node declares the set of a network.
fn membership(table: &mut Ruleset, node: u32, map: &Map, id: u32) {
    for (address, task) in members(map.tasks_of(id)) {
        let networks: Vec<_> = task.networks.iter().map(|network| format!("network{network}")).collect();
        networks.iter().for_each(|network| table.add(network, address));
        if task.node != node {
            continue;
        }
        networks.iter().for_each(|network| table.declare(network, "type ipv4_addr"));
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

fn translation(table: &mut Ruleset, topology: &Topology) {
    let Topology { subnet, task_range, service_range, .. } = topology;
    let gateway = topology.gateway();
    let tunnel = topology.tunnel();
    let services = format!(
        "ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport 53 dnat ip to {gateway}:{DNS_PORT}
         dnat ip to ip saddr . ip daddr map @replica_peers
         ip saddr . ip daddr @absent_peers return
         ip daddr vmap @vips"
    );
    table.chain("services", "", services);
    let published = "ip saddr @internal return
         ip daddr . meta l4proto . th dport vmap @bound_ports
         meta l4proto . th dport vmap @ports";
    table.chain("published", "", published.to_owned());
    let both = "jump services\nip daddr != 127.0.0.0/8 fib daddr type local jump published";
    table.chain("nat_prerouting", "nat hook prerouting priority -110", format!("iifname \"qr-t*\" {both}"));
    table.chain("nat_output", "nat hook output priority -110", both.to_owned());
    // Traffic to a published port crosses the tunnel as the node's own, so that the reply comes back this way.
    let source = format!(
        r#"ip saddr . ip daddr @hairpin snat ip to {gateway}
           oifname "qr-t*" ct original ip daddr {{ {task_range}, {service_range} }} snat ip to ip saddr map @replica_sources
           oifname "{tunnel}" ip saddr != {subnet} snat ip to {gateway} fully-random
           oifname "{tunnel}" ct status dnat ct original ip daddr != {service_range} snat ip to {gateway} fully-random
           ip saddr {subnet} ip daddr != {task_range} oifname != "lo" masquerade"#
    );
    table.chain("nat_postrouting", "nat hook postrouting priority 90", source);
}

/// Drops forged sources. VXLAN has no authentication, so its port is open to members only, and closed to forwarded
/// packets, which masquerading would give a member's address.
fn admission(table: &mut Ruleset, topology: &Topology) {
    let Topology { subnet, task_range, port, uplink, .. } = topology;
    let tunnel = topology.tunnel();
    let mut inbound = format!(
        r#"iifname "qr-t*" iifname . ip saddr @sources accept
           iifname "{tunnel}" ip saddr {task_range} ip daddr {subnet} accept
           iifname "qr-*" drop"#
    );
    let mut received = String::new();
    let mut forwarded = String::new();
    if !topology.wireguard {
        let local = uplink.local;
        let (ip, key) = if local.is_ipv4() { ("ip", "ipv4_addr") } else { ("ip6", "ipv6_addr") };
        table.set(&format!("peers_{ip}"), key, topology.peers.iter().map(|peer| peer.address));
        let interface = uplink.exclusive.map(|index| format!("iif {index}")).unwrap_or_default();
        let from_peer = format!("{interface} {ip} saddr @peers_{ip} {ip} daddr {local}");
        inbound.push_str(&format!("\nudp dport {port} {from_peer} notrack"));
        let outbound = format!("udp dport {port} {ip} daddr @peers_{ip} notrack");
        table.chain("raw_output", "filter hook output priority -300", outbound);
        received = format!("{from_peer} accept\ncounter drop");
        forwarded = format!("{ip} daddr @peers_{ip} {ip} saddr != @peers_{ip} counter drop");
    }
    table.chain("raw_prerouting", "filter hook prerouting priority -300", inbound);
    table.chain("tunnel_input", "", received);
    table.chain("tunnel_forward", "", forwarded);
}

fn filter(table: &mut Ruleset, topology: &Topology) {
    let Topology { task_range, service_range, port, .. } = topology;
    let gateway = topology.gateway();
    let tunnel = topology.tunnel();
    table.chain("refuse", "", "meta l4proto tcp reject with tcp reset\nreject".to_owned());
    let input = format!(
        r#"udp dport {port} jump tunnel_input
           ct state established,related accept
           ip daddr {gateway} iifname != "qr-*" iifname != "lo" drop
           ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport {DNS_PORT} accept
           ip daddr {gateway} udp dport {ECHO_PORT} ip saddr != @nodes drop
           ip saddr @internal goto refuse
           iifname "qr-t*" jump reach_input
           meta l4proto . th dport @closed_ports goto refuse"#
    );
    table.chain("filter_input", "filter hook input priority -10", input);
    // A virtual address that was not translated has no ready backend.
    let unbalanced = format!("ip daddr {service_range} ct state new goto refuse");
    // A connection to a stand-in ends with the client's next request, so that no response is lost. Otherwise a monitor would
    // watch the wrong replica forever.
    let left_over = "ct original ip daddr @settled_replicas ct direction original tcp flags & psh == psh \
                     ct original ip daddr . ip daddr != @replica_tasks goto refuse";
    // An address of this node without an interface, as between two runs of a task. The next hop identifies its route, because
    // in the output hook `oifname` is still the device from before the translation.
    let detached = format!("rt ip nexthop {} goto refuse", topology.subnet.network());
    let forward = format!(
        r#"udp dport {port} jump tunnel_forward
           {detached}
           {left_over}
           ct state established,related accept
           iifname "qr-*" ct state invalid drop
           {unbalanced}
           ip saddr @internal ip daddr != {task_range} goto refuse
           ip saddr @internal ip daddr @nodes goto refuse
           iifname "qr-t*" jump reach_forward
           oifname "qr-*" goto deliver
           iifname "qr-*" oifname "docker0" ct status & dnat == 0 drop"#
    );
    table.chain("filter_forward", "filter hook forward priority -10", forward);
    table.chain("filter_output", "filter hook output priority -10", format!("{detached}\n{unbalanced}"));
    let deliver = format!(
        r#"ct status dnat ct original ip daddr != {service_range} accept
           iifname != "qr-*" drop
           oifname "{tunnel}" accept
           ip saddr @nodes accept
           ip daddr vmap @tasks
           counter drop"#
    );
    table.chain("deliver", "", deliver);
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
