//! The NAT chains. They see only the first packet of a connection, and the first rule that translates it decides.

use crate::plan::ruleset::Ruleset;
use crate::plan::{DNS_PORT, Topology};

pub(super) fn plan(table: &mut Ruleset, topology: &Topology) {
    destinations(table, topology);
    sources(table, topology);
}

fn destinations(table: &mut Ruleset, topology: &Topology) {
    let gateway = topology.gateway();
    let services: &[&str] = &[
        // The node's name server listens elsewhere, so that the host can run its own on port 53.
        &format!(
            "ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport 53 dnat ip to {gateway}:{DNS_PORT}"
        ),
        // These two come before `vips`, which may lead to a stand-in. A service's own tasks reach the replica itself or nobody.
        "dnat ip to ip saddr . ip daddr map @replica_peers",
        "ip saddr . ip daddr @absent_peers return",
        "ip daddr vmap @vips",
    ];
    table.chain("services", "", services.join("\n"));

    let published = [
        // A task with only internal networks reaches no published port.
        "ip saddr @internal return",
        // A port on one address takes precedence over the same port on all.
        "ip daddr . meta l4proto . th dport vmap @bound_ports",
        "meta l4proto . th dport vmap @ports",
    ];
    table.chain("published", "", published.join("\n"));

    // Loopback is left to the port's userspace proxy.
    let to_published = "ip daddr != 127.0.0.0/8 fib daddr type local jump published";
    // Virtual addresses are for the node's tasks and its own processes. Published ports are for everyone.
    let prerouting = [r#"iifname "qr-t*" jump services"#, to_published];
    table.chain("nat_prerouting", "nat hook prerouting priority -110", prerouting.join("\n"));
    let output = ["jump services", to_published];
    table.chain("nat_output", "nat hook output priority -110", output.join("\n"));
}

fn sources(table: &mut Ruleset, topology: &Topology) {
    let Topology { subnet, task_range, service_range, .. } = topology;
    let gateway = topology.gateway();
    let tunnel = topology.tunnel();
    let postrouting = [
        // A task that is balanced to itself must reply through the node, which undoes the translation.
        format!("ip saddr . ip daddr @hairpin snat ip to {gateway}"),
        // Within the overlay, a task sees its client under the stable address of the client's replica.
        format!(
            r#"oifname "qr-t*" ct original ip daddr {{ {task_range}, {service_range} }} snat ip to ip saddr map @replica_sources"#
        ),
        // An outside client keeps its address if the task's node can send the replies back this way.
        "jump transit_sources".to_owned(),
        // Otherwise other nodes admit only overlay addresses from the tunnel.
        format!(r#"oifname "{tunnel}" ip saddr != {subnet} snat ip to {gateway} fully-random"#),
        // A task's traffic to a published port crosses the tunnel as the node's own, so that the reply comes back this way.
        format!(
            r#"oifname "{tunnel}" ct status dnat ct original ip daddr != {service_range} snat ip to {gateway} fully-random"#
        ),
        // Tasks leave the overlay under the host's address.
        format!(r#"ip saddr {subnet} ip daddr != {task_range} oifname != "lo" masquerade"#),
    ];
    table.chain("nat_postrouting", "nat hook postrouting priority 90", postrouting.join("\n"));
}
