//! Quorate's rules in iptables, from the output of `iptables -S`.
//!
//! They exempt overlay traffic from the drop policies that Docker and host firewalls set. A packet must pass every table, so
//! an accept in Quorate's own cannot do this. Its drops still apply.

use std::collections::BTreeSet;

use super::{DNS_PORT, ECHO_PORT, TRANSIT_PORT};

/// Leads to the operator's rules.
const USER_JUMP: &str = "-j DOCKER-USER";
const FORWARD_RULES: [&str; 2] = ["-i qr-+ -j ACCEPT", "-o qr-+ -j ACCEPT"];

fn input_rules() -> [String; 3] {
    [
        format!("-i qr-+ -p udp -m udp --dport {DNS_PORT}:{ECHO_PORT} -j ACCEPT"),
        format!("-i qr-+ -p tcp -m tcp --dport {DNS_PORT} -j ACCEPT"),
        format!("-i qr-+ -p udp -m udp --dport {TRANSIT_PORT} -j ACCEPT"),
    ]
}

fn rules_of<'l>(listing: &'l str, chain: &str) -> Vec<&'l str> {
    let prefix = format!("-A {chain} ");
    listing.lines().filter_map(|line| line.strip_prefix(&prefix)).collect()
}

fn deletions(listing: &str, chain: &str, ours: &[impl AsRef<str>]) -> Vec<String> {
    let found =
        rules_of(listing, chain).into_iter().filter(|rule| ours.iter().any(|own| own.as_ref() == *rule));
    found.map(|rule| format!("-D {chain} {rule}")).collect()
}

/// The commands that put the rules in place. They follow the jump to `DOCKER-USER`, so that all of the operator's rules come
/// first, wherever they are added and even if they return. Earlier releases put them into that chain.
pub(crate) fn repairs(listing: &str) -> Vec<String> {
    let mut commands = deletions(listing, "DOCKER-USER", &FORWARD_RULES);
    let forward = rules_of(listing, "FORWARD");
    let mut others = forward.iter().filter(|rule| !FORWARD_RULES.contains(*rule));
    let after_jump = others.position(|rule| *rule == USER_JUMP).map(|jump| jump + 1);
    let is_in_place = match after_jump {
        Some(index) => forward.get(index..).is_some_and(|rest| rest.starts_with(&FORWARD_RULES)),
        None => FORWARD_RULES.iter().all(|rule| forward.contains(rule)),
    };
    if !is_in_place {
        commands.extend(deletions(listing, "FORWARD", &FORWARD_RULES));
        let number = after_jump.unwrap_or(0) + 1;
        commands.extend(FORWARD_RULES.iter().rev().map(|rule| format!("-I FORWARD {number} {rule}")));
    }
    let input = rules_of(listing, "INPUT");
    let missing = input_rules().into_iter().filter(|rule| !input.contains(&rule.as_str()));
    commands.extend(missing.map(|rule| format!("-I INPUT {rule}")));
    commands
}

/// The commands that remove the rules.
pub(crate) fn removals(listing: &str) -> Vec<String> {
    let forward = ["DOCKER-USER", "FORWARD"].map(|chain| deletions(listing, chain, &FORWARD_RULES));
    [forward.concat(), deletions(listing, "INPUT", &input_rules())].concat()
}

/// The bridges of Docker's networks, whatever they are called.
pub(crate) fn docker_bridges(listing: &str) -> BTreeSet<String> {
    let rules = ["FORWARD", "DOCKER-BRIDGE"].into_iter().flat_map(|chain| rules_of(listing, chain));
    rules.filter_map(|rule| Some(rule.strip_circumfix("-o ", " -j DOCKER")?.to_owned())).collect()
}

/// Whether an engine with this `daemon.json` sets the policy of `FORWARD` to `DROP` when it turns forwarding on.
pub(crate) fn docker_drops_forwarded(config: &[u8]) -> bool {
    let config: serde_json::Value = serde_json::from_slice(config).unwrap_or_default();
    let uses_iptables = config["iptables"] != false && config["firewall-backend"] != "nftables";
    uses_iptables && config["ip-forward-no-drop"] != true
}
