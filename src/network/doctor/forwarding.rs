//! Finds an nftables chain that drops what a node forwards to its tasks. Tunnel probes end at the host, and cannot show that.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::filter::Filter;
use super::needs::{self, Purpose};
use super::remedy::{self, Context};
use crate::Desired;
use crate::host::command;

/// Describes each such chain, with the remedy. The daemon calls this at every audit, so it lists only the tables that matter.
pub(crate) async fn warnings(desired: &Desired) -> Result<Vec<String>, String> {
    let chains: Value = command::json("nft --json list chains").await?;
    let mut objects = Vec::new();
    for (family, table) in foreign_forward_tables(&chains) {
        let listed: Value = command::json(&format!("nft --json --terse list table {family} {table}")).await?;
        objects.extend(listed["nftables"].as_array().into_iter().flatten().cloned());
    }
    Ok(findings(&Filter { nftables: json!({ "nftables": objects }), iptables: None }, desired))
}

/// The tables with a forward hook, except the daemon's own and that of iptables, in which it exempts the tasks itself.
fn foreign_forward_tables(listing: &Value) -> BTreeSet<(&str, &str)> {
    let chains =
        listing["nftables"].as_array().into_iter().flatten().filter_map(|object| object.get("chain"));
    let forwarding = chains.filter(|chain| chain["hook"] == "forward" && chain["type"] == "filter");
    let tables = forwarding.filter_map(|chain| Some((chain["family"].as_str()?, chain["table"].as_str()?)));
    // The name becomes part of a command.
    let is_plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    let is_foreign = |table: &(&str, &str)| !matches!(table, (_, "quorate") | ("ip", "filter"));
    tables
        .filter(|table| ["ip", "inet"].contains(&table.0) && is_foreign(table) && is_plain(table.1))
        .collect()
}

pub(crate) fn findings(filter: &Filter, desired: &Desired) -> Vec<String> {
    let mut needs = needs::of_tasks(desired, None).unwrap_or_default();
    needs.retain(|(purpose, packet)| *purpose == Purpose::Overlay && packet.output.is_some());
    let context =
        Context { task_range: desired.settings().task_range, is_daemon_running: true, ..Context::default() };
    remedy::findings(filter, &needs, &context).into_iter().map(|check| check.detail).collect()
}
