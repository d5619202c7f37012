//! Drops forged sources, from tasks and through the tunnel. The later chains can then trust the source of a
//! packet from a `qr-*` device.

use crate::plan::Topology;
use crate::plan::ruleset::Ruleset;

pub(super) fn plan(table: &mut Ruleset, topology: &Topology) {
    let Topology { subnet, task_range, .. } = topology;
    let tunnel = topology.tunnel();
    let mut prerouting = vec![
        // A task can send only from its own address.
        r#"iifname "qr-t*" iifname . ip saddr @sources accept"#.to_owned(),
        // The tunnel carries only overlay traffic for this node.
        format!(r#"iifname "{tunnel}" ip saddr {task_range} ip daddr {subnet} accept"#),
        // The exception is connections to published ports, which keep their client's address.
        r#"iifname "qr-*" jump transit_admission"#.to_owned(),
        r#"iifname "qr-*" drop"#.to_owned(),
    ];
    if topology.wireguard {
        // WireGuard authenticates its peers. The chains exist because `filter` jumps to them.
        table.chain("tunnel_input", "", String::new());
        table.chain("tunnel_forward", "", String::new());
    } else {
        guard_vxlan(table, topology, &mut prerouting);
    }
    table.chain("raw_prerouting", "filter hook prerouting priority -300", prerouting.join("\n"));
}

/// VXLAN has no authentication, so its port is open to members only.
fn guard_vxlan(table: &mut Ruleset, topology: &Topology, prerouting: &mut Vec<String>) {
    let Topology { port, uplink, .. } = topology;
    let local = uplink.local;
    let ip = if local.is_ipv4() { "ip" } else { "ip6" };
    let address_type = if local.is_ipv4() { "ipv4_addr" } else { "ipv6_addr" };
    table.set(&format!("peers_{ip}"), address_type, topology.peers.iter().map(|peer| peer.address));
    let interface = uplink.exclusive.map(|index| format!("iif {index}")).unwrap_or_default();
    let from_peer = format!("{interface} {ip} saddr @peers_{ip} {ip} daddr {local}");

    // The outer packets bypass connection tracking in both directions.
    prerouting.push(format!("udp dport {port} {from_peer} notrack"));
    let output = format!("udp dport {port} {ip} daddr @peers_{ip} notrack");
    table.chain("raw_output", "filter hook output priority -300", output);

    table.chain("tunnel_input", "", format!("{from_peer} accept\ncounter drop"));
    // Masquerading would give a forwarded packet a member's address.
    let forward = format!("{ip} daddr @peers_{ip} {ip} saddr != @peers_{ip} counter drop");
    table.chain("tunnel_forward", "", forward);
}
