//! Isolation: what tasks may reach, and what may reach them.
//!
//! The chains see a destination after its translation. The first rule that accepts, drops or refuses a packet decides, and a
//! packet that reaches the end of a hook's chain is accepted.

use super::losses;
use crate::plan::ruleset::Ruleset;
use crate::plan::{DNS_PORT, ECHO_PORT, Topology, pseudo_address};

pub(super) fn plan(table: &mut Ruleset, topology: &Topology) {
    table.chain("refuse", "", "meta l4proto tcp reject with tcp reset\nreject".to_owned());
    input(table, topology);
    forward(table, topology);
    output(table, topology);
    deliver(table, topology);
}

/// Packets for the host itself.
fn input(table: &mut Ruleset, topology: &Topology) {
    let port = topology.port;
    let gateway = topology.gateway();
    let rules: &[&str] = &[
        &format!("udp dport {port} jump tunnel_input"),
        "ct state established,related accept",
        // The proxy only makes connections from these.
        &format!("ip daddr {} drop", pseudo_address::RANGE),
        // The node's overlay address is reachable only from the overlay and from the host.
        &format!(r#"ip daddr {gateway} iifname != "qr-*" iifname != "lo" drop"#),
        // Before the refusal of internal tasks, which still resolve service names.
        &format!("ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport {DNS_PORT} accept"),
        // Only nodes probe the path.
        &format!("ip daddr {gateway} udp dport {ECHO_PORT} ip saddr != @nodes drop"),
        // A task with only internal networks reaches nothing else on the host.
        "ip saddr @internal goto refuse",
        r#"iifname "qr-t*" jump reach_input"#,
        // A port that is published on all addresses and has no backend.
        "meta l4proto . th dport @closed_ports goto refuse",
    ];
    table.chain("filter_input", "filter hook input priority -10", rules.join("\n"));
}

/// Packets that the host routes, which include all between tasks.
fn forward(table: &mut Ruleset, topology: &Topology) {
    let Topology { task_range, port, .. } = topology;
    let rules: &[&str] = &[
        &format!("udp dport {port} jump tunnel_forward"),
        // These end established connections, so they come before those are accepted.
        &refuse_detached_address(topology),
        REFUSE_FORMER_STAND_IN,
        losses::JUMP,
        "ct state established,related accept",
        r#"iifname "qr-*" ct state invalid drop"#,
        &refuse_without_backend(topology),
        // A task with only internal networks reaches only other tasks. The nodes' overlay addresses are in their range too.
        &format!("ip saddr @internal ip daddr != {task_range} goto refuse"),
        "ip saddr @internal ip daddr @nodes goto refuse",
        // Before `deliver`, which does not return.
        r#"iifname "qr-t*" jump reach_forward"#,
        r#"oifname "qr-*" goto deliver"#,
        // Containers on Docker's default bridge are reachable only through their published ports.
        r#"iifname "qr-*" oifname "docker0" ct status & dnat == 0 drop"#,
    ];
    table.chain("filter_forward", "filter hook forward priority -10", rules.join("\n"));
}

/// Packets from the host itself. It is trusted, so only destinations that lead nowhere are refused.
fn output(table: &mut Ruleset, topology: &Topology) {
    let rules =
        [refuse_detached_address(topology), refuse_without_backend(topology), losses::JUMP.to_owned()];
    table.chain("filter_output", "filter hook output priority -10", rules.join("\n"));
}

/// New connections into the overlay. A task receives them through its published ports, from nodes, and from its networks.
fn deliver(table: &mut Ruleset, topology: &Topology) {
    let service_range = topology.service_range;
    let tunnel = topology.tunnel();
    let rules: &[&str] = &[
        // Translated, but not from a virtual address: a published port, which is the only way in from outside.
        &format!("ct status dnat ct original ip daddr != {service_range} accept"),
        r#"iifname != "qr-*" drop"#,
        // The destination's node checks the networks.
        &format!(r#"oifname "{tunnel}" accept"#),
        "ip saddr @nodes accept",
        // A client of another node's published port: see `transit`.
        "ip saddr @hops accept",
        // The task's own chain accepts the members of its networks.
        "ip daddr vmap @tasks",
        "counter drop",
    ];
    table.chain("deliver", "", rules.join("\n"));
}

/// A connection to a stand-in ends with the client's next request, so that no response is lost. Otherwise a monitor would
/// watch the wrong replica forever (ADR 0035).
const REFUSE_FORMER_STAND_IN: &str = "ct original ip daddr @settled_replicas ct direction original tcp flags & psh == psh \
                                      ct original ip daddr . ip daddr != @replica_tasks goto refuse";

/// A virtual address that was not translated has no ready backend.
fn refuse_without_backend(topology: &Topology) -> String {
    let service_range = topology.service_range;
    format!("ip daddr {service_range} ct state new goto refuse")
}

/// An address of this node without an interface, as between two runs of a task. The next hop identifies its route, because
/// in the output hook `oifname` is still the device from before the translation.
fn refuse_detached_address(topology: &Topology) -> String {
    format!("rt ip nexthop {} goto refuse", topology.subnet.network())
}
