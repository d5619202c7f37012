//! Carries a connection from the node where it entered to its task's node, under its client's address (ADR 0061).
//!
//! The replies must return through the entry node, which undoes the translation of the port. So the task's node tracks the
//! connection in a conntrack zone that stands for the entry node. While it routes and filters a packet, it replaces the
//! client's address by that node's *hop*, the first address of its subnet. The packet gets the real address back as it leaves.

use ipnet::Ipv4Net;

use crate::plan::links::mac;
use crate::plan::ruleset::Ruleset;
use crate::plan::{Peer, TRANSIT_DEVICE, TRANSIT_PORT, Topology, VXLAN_OVERHEAD, WIREGUARD_DEVICE};

/// Of IPv4 and TCP, without options.
const HEADER_BYTES: u32 = 40;

/// The rules of each chain.
#[derive(Default)]
struct Chains {
    admission: Vec<String>,
    sources: Vec<String>,
    raw_prerouting: Vec<String>,
    raw_output: Vec<String>,
    prerouting: Vec<String>,
    output: Vec<String>,
    input: Vec<String>,
    postrouting: Vec<String>,
}

/// Always adds the set `hops` and the chains `transit_admission` and `transit_sources`, to which other rules refer.
pub(super) fn plan(table: &mut Ruleset, topology: &Topology) {
    let hop = |peer: &Peer| peer.subnet.network();
    let capable = topology.peers.iter().filter(|peer| peer.keeps_client_addresses);
    table.set("hops", "ipv4_addr", topology.peers.iter().map(hop));
    table.set("transit_hops", "ipv4_addr", capable.map(hop));
    let mut chains = Chains::default();
    if let Some(vxlan) = topology.vxlan().filter(|_| topology.keeps_client_addresses) {
        // nft has no empty maps.
        if !topology.peers.is_empty() {
            chains.at_task(topology, vxlan.name);
        }
        chains.at_entry(topology, vxlan.name);
        if topology.wireguard {
            chains.within_wireguard(topology);
        }
    }
    chains.add_to(table);
}

/// A script with every kind of rule. Some kernels lack zones, and some forbid changing packets in a user namespace.
pub(crate) fn trial(topology: &Topology) -> String {
    let peer = Peer {
        node: topology.node,
        address: topology.uplink.local,
        subnet: topology.subnet,
        wireguard_key: String::new(),
        keeps_client_addresses: true,
    };
    let mut table = Ruleset::default();
    table.declare("nodes", "type ipv4_addr");
    plan(
        &mut table,
        &Topology { peers: vec![peer], wireguard: true, keeps_client_addresses: true, ..topology.clone() },
    );
    table.replacement()
}

/// It depends on nothing but the subnet, so that connections outlast changes of membership. Zone 0 is the default one.
fn zone(subnet: Ipv4Net) -> u32 {
    let host_bits = u32::from(subnet.max_prefix_len() - subnet.prefix_len());
    let number = subnet.network().to_bits().checked_shr(host_bits).unwrap_or(0);
    1 + number % u32::from(u16::MAX)
}

/// Matches the packets of an outside client to a task on a node that has these rules. A connection whose source is already
/// translated does not match, and so outlasts that node's upgrade.
fn outbound(topology: &Topology) -> String {
    let task_range = topology.task_range;
    let mask = topology.subnet.netmask();
    format!(
        "ip daddr & {mask} @transit_hops ip daddr != @nodes ct direction original ct reply ip daddr != {task_range}"
    )
}

impl Chains {
    fn at_task(&mut self, topology: &Topology, device: &str) {
        let Topology { subnet, task_range, .. } = topology;
        let gateway = topology.gateway();
        let for_peers = |entry: fn(Ipv4Net) -> String| {
            topology.peers.iter().map(|peer| entry(peer.subnet)).collect::<Vec<_>>().join(", ")
        };
        let zones = for_peers(|subnet| format!("{} : {}", mac(subnet.network()), zone(subnet)));
        let hops = for_peers(|subnet| format!("{} : {}", zone(subnet), subnet.network()));
        let from_client = format!(r#"iifname "{device}" ip saddr != {task_range}"#);
        // Only this direction has the zone. If a client uses one source port through two nodes, the kernel changes the second.
        self.admission.push(format!(
            "{from_client} ip daddr {subnet} ip daddr != {gateway} ct original zone set ether saddr map {{ {zones} }} accept"
        ));
        self.prerouting.extend([
            format!(
                "{from_client} ct direction original ip saddr set ct original zone map {{ {hops} }} accept"
            ),
            format!("{from_client} drop"),
            format!(
                r#"iifname "qr-t*" ct direction reply ip daddr set ct original zone map {{ {hops} }} accept"#
            ),
        ]);
        self.postrouting.extend([
            "ip saddr @hops ct direction original ip saddr set ct original ip saddr".to_owned(),
            "ip daddr @hops ct direction reply ip daddr set ct original ip saddr".to_owned(),
        ]);
    }

    fn at_entry(&mut self, topology: &Topology, device: &str) {
        let task_range = topology.task_range;
        let outbound = outbound(topology);
        let to_client = format!(r#"iifname "{device}" ip saddr {task_range} ip daddr != {task_range}"#);
        self.sources.push(format!("{outbound} accept"));
        self.admission.push(format!("{to_client} accept"));
        // Only replies leave the overlay this way.
        self.prerouting.push(format!("{to_client} ct state new,invalid,untracked drop"));
        // This node's own ICMP errors, such as those about the path's MTU, must reach the connection's zone too.
        self.postrouting.push(format!("ct state related {outbound} ip saddr set ct original ip saddr"));
    }

    /// Only the routes to hops lead through the transit device, so the entry node replaces the task's address by one.
    fn within_wireguard(&mut self, topology: &Topology) {
        let gateway = topology.gateway();
        let mask = topology.subnet.netmask();
        let divert = format!("{} ip daddr set ip daddr & {mask}", outbound(topology));
        let restore_source = "ip saddr @hops ct direction reply ip saddr set ct reply ip saddr";
        // The transit device has the tasks' MTU, so its largest packets are fragmented within WireGuard. TCP can avoid that.
        let segment = topology.mtu.saturating_sub(VXLAN_OVERHEAD + HEADER_BYTES);
        self.prerouting.extend([
            divert.clone(),
            // For reverse path filtering.
            format!(r#"iifname "{TRANSIT_DEVICE}" ct direction reply ip saddr set ip saddr & {mask}"#),
        ]);
        self.output.push(divert);
        self.postrouting.extend([
            "ip daddr @hops ct direction original ip daddr set ct reply ip saddr".to_owned(),
            restore_source.to_owned(),
            format!(
                r#"oifname "{TRANSIT_DEVICE}" tcp flags & syn == syn tcp option maxseg size > {segment} tcp option maxseg size set {segment}"#
            ),
        ]);

        // The device listens on all addresses, and has no authentication of its own.
        let from_node = format!(
            r#"udp dport {TRANSIT_PORT} iifname "{WIREGUARD_DEVICE}" ip saddr @nodes ip daddr {gateway}"#
        );
        self.raw_prerouting.push(format!("{from_node} notrack"));
        self.raw_output.push(format!("udp dport {TRANSIT_PORT} ip daddr @nodes notrack"));
        self.input.extend([
            restore_source.to_owned(),
            format!("{from_node} accept"),
            format!("udp dport {TRANSIT_PORT} counter drop"),
        ]);
    }

    /// Addresses are replaced after the translation of destinations, and restored before that of sources.
    fn add_to(self, table: &mut Ruleset) {
        table.chain("transit_admission", "", self.admission.join("\n"));
        table.chain("transit_sources", "", self.sources.join("\n"));
        let hooked = [
            ("transit_raw_prerouting", "filter hook prerouting priority -299", self.raw_prerouting),
            ("transit_raw_output", "filter hook output priority -299", self.raw_output),
            ("transit_prerouting", "filter hook prerouting priority 300", self.prerouting),
            ("transit_output", "route hook output priority 300", self.output),
            ("transit_input", "filter hook input priority -300", self.input),
            ("transit_postrouting", "filter hook postrouting priority -300", self.postrouting),
        ];
        for (name, hook, rules) in hooked.into_iter().filter(|(.., rules)| !rules.is_empty()) {
            table.chain(name, hook, rules.join("\n"));
        }
    }
}
