//! Finds an nftables chain that drops what a node forwards to its tasks. Tunnel probes end at the host, and cannot show that.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::filter::{Filter, Packet};
use super::needs::{self, Purpose};
use super::remedy::{self, Context};
use crate::Desired;
use crate::host::command;

/// Describes each such chain, with the remedy.
pub(crate) async fn warnings(desired: &Desired) -> Result<Vec<String>, String> {
    Ok(findings(&foreign_rules(&["forward"]).await?, desired))
}

/// The daemon calls this at every audit, so it lists only the tables that filter at one of `hooks`.
pub(super) async fn foreign_rules(hooks: &[&str]) -> Result<Filter, String> {
    let chains: Value = command::json("nft --json list chains").await?;
    let mut objects = Vec::new();
    for (family, table) in foreign_tables(&chains, hooks) {
        let listed: Value = command::json(&format!("nft --json --terse list table {family} {table}")).await?;
        objects.extend(listed["nftables"].as_array().into_iter().flatten().cloned());
    }
    Ok(Filter { nftables: json!({ "nftables": objects }), iptables: None })
}

/// The tables with one of `hooks`, except the daemon's own and that of iptables, in which it exempts the tasks itself.
fn foreign_tables<'l>(listing: &'l Value, hooks: &[&str]) -> BTreeSet<(&'l str, &'l str)> {
    let chains =
        listing["nftables"].as_array().into_iter().flatten().filter_map(|object| object.get("chain"));
    let filtering =
        chains.filter(|chain| hooks.iter().any(|hook| chain["hook"] == *hook) && chain["type"] == "filter");
    let tables = filtering.filter_map(|chain| Some((chain["family"].as_str()?, chain["table"].as_str()?)));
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
    describe(filter, &needs, desired)
}

/// What blocks any of `needs`, with the remedy.
pub(super) fn describe(filter: &Filter, needs: &[(Purpose, Packet)], desired: &Desired) -> Vec<String> {
    let context =
        Context { task_range: desired.settings().task_range, is_daemon_running: true, ..Context::default() };
    remedy::findings(filter, needs, &context).into_iter().map(|check| check.detail).collect()
}
