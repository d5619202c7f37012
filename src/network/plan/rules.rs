//! The node's nftables rules: balancing, published ports, isolation and tunnel admission.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate_proto::agent::NetworkMap;

use super::ports::Ports;
use super::reach::{self, Host};
use super::ruleset::Ruleset;
use super::{DNS_PORT, ECHO_PORT, Topology, gateway_of, members, task_device};
use crate::Desired;

pub(crate) fn plan(topology: &Topology, desired: &Desired, ports: &Ports, host: &Host) -> Ruleset {
    let map = &*desired.map;
    let mut table = Ruleset::default();
    let to_addresses = |backends: Vec<Ipv4Addr>| backends.into_iter().map(|ip| (ip, None)).collect();
    let vips = super::vips(map).into_iter().map(|(vip, backends)| (vip.to_string(), to_addresses(backends)));
    balancer(&mut table, "vip", ("ip daddr", "ipv4_addr"), vips.collect());
    replicas(&mut table, topology, map);
    published(&mut table, topology, ports);
    membership(&mut table, topology, map);
    translation(&mut table, topology);
    admission(&mut table, topology);
    reach::plan(&mut table, topology, desired, host);
    filter(&mut table, topology);
    table
}

/// A backend's address, and its port if that is translated too.
type Backend = (Ipv4Addr, Option<u16>);

/// The map `NAMEs` leads to a chain per backend count, which draws an index into maps that its services share. A map
/// per service would take time quadratic in their number to load.
///
/// Older versions of nft concatenate neither `numgen` nor both sides of a map. So the index passes through the priority of
/// the connection's first packet, which unlike its mark no policy routing reads, and ports have a map of their own.
fn balancer(
    table: &mut Ruleset,
    name: &str,
    (key, key_type): (&str, &str),
    frontends: Vec<(String, Vec<Backend>)>,
) {
    let mut verdicts = BTreeMap::new();
    let mut by_count = BTreeMap::<usize, Vec<(String, Backend)>>::new();
    for (frontend, backends) in frontends {
        verdicts.insert(frontend.clone(), format!("goto {name}{}", backends.len()));
        let targets = by_count.entry(backends.len()).or_default();
        targets.extend(
            backends.into_iter().enumerate().map(|(index, to)| (format!("{frontend} . {index}"), to)),
        );
    }
    table.map(&format!("{name}s"), &format!("type {key_type} : verdict"), verdicts);
    for (count, targets) in by_count {
        let name = format!("{name}{count}");
        let addresses = targets.iter().map(|(from, (ip, _))| (from.clone(), ip.to_string()));
        table.map(&name, &format!("type {key_type} . classid : ipv4_addr"), addresses.collect());
        let lookup = format!("{key} . meta priority map");
        let mut rule = format!("meta priority set numgen random mod {count} dnat ip to {lookup} @{name}");
        let ports: BTreeMap<_, _> =
            targets.into_iter().filter_map(|(from, (_, port))| Some((from, port?.to_string()))).collect();
        if !ports.is_empty() {
            table.map(&format!("{name}_ports"), &format!("type {key_type} . classid : inet_service"), ports);
            rule = format!("meta l4proto {{ tcp, udp }} {rule} : {lookup} @{name}_ports");
        }
        table.chain(&name, "", rule);
    }
}

/// What the stable addresses of replicas need beyond their entries among the virtual addresses.
fn replicas(table: &mut Ruleset, topology: &Topology, map: &NetworkMap) {
    let mut peers = BTreeMap::new();
    let mut absent = Vec::new();
    let all = super::replicas::all(map);
    let settled = || all.iter().filter(|replica| !replica.settled.is_empty());
    let own = settled().flat_map(|one| one.settled.iter().map(|task| format!("{} . {task}", one.address)));
    table.set("settled_replicas", "ipv4_addr", settled().map(|replica| replica.address));
    table.set("replica_tasks", "ipv4_addr . ipv4_addr", own);
    for replica in all.iter().filter(|replica| !replica.stand_ins.is_empty()) {
        let local = replica.members.iter().filter(|task| task.node == topology.node);
        for member in local.filter_map(|task| task.address.parse::<Ipv4Addr>().ok()) {
            let pair = format!("{member} . {}", replica.address);
            match replica.own.first() {
                Some(own) => drop(peers.insert(pair, own.to_string())),
                None => absent.push(pair),
            }
        }
    }
    table.map("replica_peers", "type ipv4_addr . ipv4_addr : ipv4_addr", peers);
    table.set("absent_peers", "ipv4_addr . ipv4_addr", absent.iter());
    let stable = members(map).filter_map(|(address, task)| {
        Some((address.to_string(), task.replica_address.parse::<Ipv4Addr>().ok()?.to_string()))
    });
    table.map("replica_sources", "type ipv4_addr : ipv4_addr", stable.collect());
}

/// Traffic that is not translated here reaches the port's userspace proxy: loopback, IPv6 and backends outside the overlay.
fn published(table: &mut Ruleset, topology: &Topology, ports: &Ports) {
    let (mut any, mut bound, mut closed) = (Vec::new(), Vec::new(), Vec::new());
    let element = |backend: &SocketAddr| match backend.ip() {
        IpAddr::V4(ip) if topology.task_range.contains(&ip) => Some((ip, Some(backend.port()))),
        _ => None,
    };
    for (port, target) in ports {
        let Some(backends) = target.backends.iter().map(element).collect::<Option<Vec<_>>>() else {
            continue;
        };
        let key = format!("{} . {}", port.protocol(), port.number);
        match (port.ip, backends.is_empty()) {
            (None, true) => closed.push(key),
            (None, false) => any.push((key, backends)),
            (Some(IpAddr::V4(ip)), false) => bound.push((format!("{ip} . {key}"), backends)),
            (Some(_), _) => {}
        }
    }
    let key = "meta l4proto . th dport";
    let key_type = "inet_proto . inet_service";
    balancer(table, "port", (key, key_type), any);
    balancer(table, "bound_port", (&format!("ip daddr . {key}"), &format!("ipv4_addr . {key_type}")), bound);
    table.set("closed_ports", key_type, closed.iter());
}

/// Isolation is enforced at the destination, so a node needs only the networks of its own tasks.
fn membership(table: &mut Ruleset, topology: &Topology, map: &NetworkMap) {
    let local: BTreeMap<_, _> = members(map).filter(|(_, task)| task.node == topology.node).collect();
    let mut networks: BTreeMap<u32, Vec<Ipv4Addr>> =
        local.values().flat_map(|task| &task.networks).map(|id| (*id, Vec::new())).collect();
    for (address, task) in members(map) {
        for id in &task.networks {
            networks.entry(*id).and_modify(|addresses| addresses.push(address));
        }
    }
    for (id, addresses) in networks {
        table.set(&format!("network{id}"), "ipv4_addr", addresses.iter());
    }
    let mut verdicts = BTreeMap::new();
    for (address, task) in &local {
        let name = format!("task_{:08x}", address.to_bits());
        let rules: Vec<_> = task.networks.iter().map(|id| format!("ip saddr @network{id} accept")).collect();
        table.chain(&name, "", rules.join("\n"));
        verdicts.insert(address.to_string(), format!("jump {name}"));
    }
    table.map("tasks", "type ipv4_addr : verdict", verdicts);
    table.set(
        "sources",
        "ifname . ipv4_addr",
        local.keys().map(|ip| format!("\"{}\" . {ip}", task_device(*ip))),
    );
    table.set("hairpin", "ipv4_addr . ipv4_addr", local.keys().map(|ip| format!("{ip} . {ip}")));
    table.set("internal", "ipv4_addr", local.iter().filter(|(_, task)| task.internal).map(|(ip, _)| ip));
    table.set("nodes", "ipv4_addr", topology.peers.iter().map(|peer| gateway_of(peer.subnet)));
}

fn translation(table: &mut Ruleset, topology: &Topology) {
    let Topology { subnet, task_range, service_range, .. } = topology;
    let (gateway, tunnel) = (topology.gateway(), topology.tunnel());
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
    let (mut received, mut forwarded) = (String::new(), String::new());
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
    let (gateway, tunnel) = (topology.gateway(), topology.tunnel());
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
    let forward = format!(
        r#"udp dport {port} jump tunnel_forward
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
    table.chain("filter_output", "filter hook output priority -10", unbalanced);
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
