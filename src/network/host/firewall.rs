//! Applies [`crate::plan::firewall`].

use std::collections::BTreeSet;

use super::command::{locate, run};
use crate::plan::firewall;

const FORWARDING: &str = "ipv4/ip_forward";
const DOCKER_CONFIG: &str = "/etc/docker/daemon.json";

/// Adds the rules that are missing or misplaced. Returns the bridges of Docker's networks.
pub(crate) async fn open() -> Result<BTreeSet<String>, String> {
    let Some(listing) = list().await? else { return Ok(BTreeSet::new()) };
    commit(&firewall::repairs(&listing)).await?;
    Ok(firewall::docker_bridges(&listing))
}

/// Turns IP forwarding on. Docker sets its drop policy only if it is the one to do that, so it is set here in Docker's place.
/// Otherwise the host would route for its neighbours. Without Docker, the policy could cut off Podman's or libvirt's guests.
pub(crate) async fn enable_forwarding() -> Result<(), String> {
    if super::has_sysctl(FORWARDING, "1") {
        return Ok(());
    }
    let config = std::fs::read(DOCKER_CONFIG).unwrap_or_default();
    let needs_policy = locate("dockerd").is_ok() && firewall::docker_drops_forwarded(&config);
    if needs_policy && let Err(error) = run("iptables -w 5 -P FORWARD DROP", "").await {
        tracing::warn!(error, "turning IP forwarding on without a drop policy");
    }
    super::sysctl(FORWARDING, "1")
}

/// Removes the rules.
pub(crate) async fn close() -> Result<(), String> {
    commit(&firewall::removals(&list().await?.unwrap_or_default())).await
}

/// The filter table, unless iptables is not installed.
pub(crate) async fn list() -> Result<Option<String>, String> {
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
