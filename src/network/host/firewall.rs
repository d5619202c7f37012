//! Applies [`crate::plan::firewall`].

use std::collections::BTreeSet;

use super::command::{locate, run};
use crate::plan::firewall;

/// Adds the rules that are missing or misplaced. Returns the bridges of Docker's networks.
pub(crate) async fn open() -> Result<BTreeSet<String>, String> {
    let Some(listing) = list().await? else { return Ok(BTreeSet::new()) };
    commit(&firewall::repairs(&listing)).await?;
    Ok(firewall::docker_bridges(&listing))
}

/// Removes the rules.
pub(crate) async fn close() -> Result<(), String> {
    commit(&firewall::removals(&list().await?.unwrap_or_default())).await
}

async fn list() -> Result<Option<String>, String> {
    match locate("iptables") {
        Ok(_) => run("iptables -w 5 -S", "").await.map(Some),
        Err(_) => Ok(None),
    }
}

/// One transaction, so that no packet is dropped while a rule moves.
async fn commit(commands: &[String]) -> Result<(), String> {
    if commands.is_empty() {
        return Ok(());
    }
    let script = format!("*filter\n{}\nCOMMIT\n", commands.join("\n"));
    run("iptables-restore -w 5 --noflush", &script).await.map(drop)
}
