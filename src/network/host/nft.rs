//! Keeps the nftables table equal to the plan.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use super::command::run;
use super::netlink;
pub(crate) use super::netlink::TimedAddress;
use crate::plan::merged::Merged;

/// The oldest `nft` that the rules are known to load with. The package and the manual name it too.
const MIN_VERSION: [u32; 3] = [0, 9, 8];

/// Refuses an `nft` that is too old.
pub(crate) async fn check_version() -> Result<(), String> {
    check_banner(&run("nft --version", "").await?)
}

/// A banner of an unknown form passes: loading the rules is the final test.
fn check_banner(banner: &str) -> Result<(), String> {
    let found = banner.split_whitespace().find_map(|word| word.strip_prefix('v')).unwrap_or_default();
    let numbers: Result<Vec<u32>, _> = found.split('.').map(str::parse).collect();
    if numbers.is_ok_and(|numbers| numbers.as_slice() < MIN_VERSION.as_slice()) {
        let minimum = MIN_VERSION.map(|number| number.to_string()).join(".");
        return Err(format!(
            "nftables {found} is too old: install {minimum} or later, as in Debian 11 and Ubuntu 22.04"
        ));
    }
    Ok(())
}

/// Has the kernel check a script without applying it.
pub(crate) async fn dry_run(script: &str) -> Result<(), String> {
    run("nft --check -f -", script).await.map(drop)
}

/// How many transactions [`load_other_table`] and [`replace_other_set`] have committed.
static OTHER_LOADS: AtomicU32 = AtomicU32::new(0);
/// Locked while that count may be behind.
static OTHER_LOAD: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Runs a script for another of Quorate's tables, which [`Table::check`] does not take for a foreign change.
pub(crate) async fn load_other_table(script: &str) -> Result<(), String> {
    let _loading = OTHER_LOAD.lock().await;
    run("nft -f -", script).await?;
    OTHER_LOADS.fetch_add(1, SeqCst);
    Ok(())
}

/// Replaces the elements of a set in such a table, and starts no program for that.
pub(crate) async fn replace_other_set(
    table: &'static str,
    set: &'static str,
    elements: Vec<TimedAddress>,
) -> Result<(), String> {
    let _loading = OTHER_LOAD.lock().await;
    let replace = move || netlink::replace_elements(table, set, &elements);
    let replaced = tokio::task::spawn_blocking(replace).await.map_err(|error| error.to_string())?;
    replaced.map_err(|error| error.to_string())?;
    OTHER_LOADS.fetch_add(1, SeqCst);
    Ok(())
}

/// The kernel's table.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// Whether it holds what was last committed.
    is_current: bool,
    /// The generation that the kernel has unless another program changed any table.
    expected: Option<u32>,
}

impl Table {
    /// Forgets the contents if they may have been changed, so that the next load replaces them. This is much cheaper
    /// than listing the table, and a needless replacement disturbs no traffic.
    pub(crate) fn check(&mut self) -> bool {
        let Ok(_not_loading) = OTHER_LOAD.try_lock() else { return true };
        if self.is_current && (self.expected.is_none() || generation() != self.expected) {
            tracing::debug!("another program changed the firewall");
            self.is_current = false;
            return false;
        }
        true
    }

    /// Commits `wanted` and loads it in one transaction. Returns whether that replaced the whole table.
    pub(crate) async fn load(&mut self, wanted: &mut Merged) -> Result<bool, String> {
        let changes = wanted.commit();
        if self.is_current && changes.is_empty() {
            return Ok(false);
        }
        let mut updated = false;
        if std::mem::take(&mut self.is_current) {
            let result = run("nft -f -", &changes).await;
            updated = result.inspect_err(|error| tracing::info!(error, "reloading all rules")).is_ok();
        }
        if !updated {
            self.expected = generation();
            run("nft -f -", &wanted.ruleset().replacement()).await?;
        }
        self.expected = self.expected.map(|generation| generation.wrapping_add(1));
        self.is_current = true;
        Ok(!updated)
    }
}

/// The number of nftables transactions in this namespace, less [`OTHER_LOADS`].
pub(crate) fn generation() -> Option<u32> {
    Some(netlink::generation()?.wrapping_sub(OTHER_LOADS.load(SeqCst)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_version_is_refused() {
        let refusal = check_banner("nftables v0.9.3 (Topsy)\n").unwrap_err();
        assert!(refusal.contains("0.9.3 is too old: install 0.9.8 or later"), "{refusal}");
        for banner in
            ["nftables v0.9.8 (E.D.S.)", "nftables v1.0.6.1 (Lester Gooch #5)", "nftables v0.10", "nft"]
        {
            assert_eq!(check_banner(banner), Ok(()), "{banner}");
        }
    }
}
