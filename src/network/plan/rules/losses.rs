//! Resets TCP connections across dead tunnels, in response to the next packet from their surviving end.
//!
//! The rules match the tracked addresses, because `transit` replaces those of a packet.

use std::fmt::Display;

use crate::plan::gateway_of;
use crate::plan::losses::Losses;
use crate::plan::ruleset::Ruleset;

pub(super) const JUMP: &str = "meta l4proto tcp jump losses";
/// While a connection has unacknowledged data, the kernel tracks it for five minutes instead of five days.
const IS_STALLED: &str = "ct state established ct expiration < 301s";
const SERVER: &str = "ct reply ip saddr";
const CLIENT: &str = "ct original ip saddr";

/// The chain is empty while all tunnels work.
pub(super) fn plan(table: &mut Ruleset, losses: &Losses) {
    let mut rules = Vec::new();
    if !losses.covered.is_empty() {
        let covered = set_of(&losses.covered);
        rules.push(format!("ct direction original {SERVER} {covered} {IS_STALLED} goto refuse"));
    }
    if !losses.lost.is_empty() {
        let lost = set_of(&losses.lost);
        let gateways: Vec<_> = losses.lost.iter().copied().map(gateway_of).collect();
        let spared = set_of(gateways.iter().chain(&losses.awaited));
        rules.extend([
            // The monitor would take the refusal of its probe for a sign of life.
            format!("{SERVER} {} return", set_of(&gateways)),
            // Also for an awaited task: a client doubles its pause after each lost SYN, and would miss the successor.
            format!("ct state new {SERVER} {lost} goto refuse"),
            format!("ct direction original {SERVER} {lost} {SERVER} != {spared} goto refuse"),
            // A server would keep the locks and subscriptions of a lost client.
            format!("ct direction reply {CLIENT} {lost} {CLIENT} != {spared} goto refuse"),
        ]);
    }
    table.chain("losses", "", rules.join("\n"));
}

fn set_of(elements: impl IntoIterator<Item = impl Display>) -> String {
    let elements: Vec<_> = elements.into_iter().map(|element| element.to_string()).collect();
    format!("{{ {} }}", elements.join(", "))
}
