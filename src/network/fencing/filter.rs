//! Has the kernel cut a task off when its lease ends, even if no process of Quorate runs then.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use quorate_model::fencing::InstanceLease;

use super::{Instance, Leases, POLL, Store, uptime};
use crate::daemon::files::HostClaim;
use crate::host::nft::{self, TimedAddress};

/// Deadlines are rounded up to a multiple of this many seconds, so that few renewals reach the kernel. The fence's margin covers it.
const STEP_SECONDS: u64 = 3;
/// The deadline of a brief fence has no such margin, and is rounded down to a multiple of this instead.
const BRIEF_STEP_SECONDS: u64 = 2;
/// A load that took longer has set timeouts that end too late.
const MAX_LOAD_TIME: Duration = Duration::from_secs(1);
/// The agent steps in for a daemon that is this far behind.
const DAEMON_PATIENCE: Duration = Duration::from_secs(2);
/// The file with the deadlines that the kernel has.
const LOADED: &str = "loaded";
/// The kernel counts in ticks of up to 10 ms, and a timeout of no ticks never ends.
const MIN_TIMEOUT: Duration = Duration::from_millis(10);
const DELETE: &str = "add table ip quorate_fencing\ndelete table ip quorate_fencing\n";

/// The second of uptime from which each address is cut off.
type Deadlines = BTreeMap<Ipv4Addr, u64>;

/// Keeps the kernel's table equal to the published leases.
#[derive(Debug)]
pub struct Filter {
    store: Store,
    patience: Duration,
    outdated_since: Option<Duration>,
    has_failed: bool,
    table: Option<LoadedTable>,
}

/// The table as this process has last loaded it.
#[derive(Debug, PartialEq, Eq)]
struct LoadedTable {
    fenced: Vec<Ipv4Addr>,
    /// It changes when another program changes any table, and so perhaps this one.
    generation: u32,
}

impl Filter {
    /// The agent's. Without it, a daemon that is frozen or cannot start would cut off tasks that have a lease.
    #[must_use]
    pub const fn fallback(store: Store) -> Self {
        Self { store, patience: DAEMON_PATIENCE, outdated_since: None, has_failed: false, table: None }
    }

    /// Runs the daemon's.
    pub(crate) async fn maintain(store: Store) {
        let mut filter = Self { patience: Duration::ZERO, ..Self::fallback(store) };
        loop {
            filter.update().await;
            tokio::time::sleep(if filter.has_failed { POLL * 4 } else { POLL }).await;
        }
    }

    /// Loads the deadlines, if they have changed.
    pub async fn update(&mut self) {
        let (Ok(leases), Some(now)) = (self.store.leases(), uptime()) else { return };
        let wanted = deadlines(&leases);
        let is_loaded = self.store.read::<Deadlines>(LOADED).is_ok_and(|loaded| loaded == wanted);
        if is_loaded || HostClaim::of(&self.store.daemon_dir).is_none() {
            self.outdated_since = None;
            return;
        }
        if now.saturating_sub(*self.outdated_since.get_or_insert(now)) < self.patience {
            return;
        }
        let result = Box::pin(self.load(wanted, now)).await;
        if !std::mem::replace(&mut self.has_failed, result.is_err())
            && let Err(error) = result
        {
            tracing::error!(error, "cannot renew the leases of fenced tasks in the firewall");
        }
    }

    async fn load(&mut self, mut wanted: Deadlines, now: Duration) -> Result<(), String> {
        let fenced = Vec::from_iter(wanted.keys().copied());
        let table = nft::generation().map(|generation| LoadedTable { fenced, generation });
        let leased = leased(&wanted, now);
        let is_renewal = !leased.is_empty() && table.is_some() && table == self.table.take();
        let is_renewed =
            is_renewal && nft::replace_other_set("quorate_fencing", "leased", leased).await.is_ok();
        if !is_renewed {
            nft::load_other_table(&script(&wanted, now)).await?;
        }
        self.table = table;
        if uptime().is_none_or(|end| end.saturating_sub(now) > MAX_LOAD_TIME) {
            // No lease has this deadline, so the next update loads them again.
            wanted.values_mut().for_each(|deadline| *deadline = u64::MAX);
        }
        self.store.write(LOADED, &wanted).map_err(|error| error.to_string())
    }

    /// Removes the table, if it was loaded.
    pub(crate) async fn remove(store: &Store) -> Result<(), String> {
        if !store.read::<Deadlines>(LOADED).is_ok_and(|loaded| loaded.is_empty()) {
            nft::load_other_table(DELETE).await?;
        }
        store.remove_where(|name| name == LOADED);
        Ok(())
    }
}

pub(super) fn deadlines(leases: &Leases) -> Deadlines {
    // An address can have passed to a later task, whose entry wins.
    let entry = |task: &Instance| Some((task.address?, rounded_deadline(&task.lease, leases.node_lease)));
    let by_address: BTreeMap<_, _> = leases.tasks.values().filter_map(entry).collect();
    by_address.into_iter().filter_map(|(address, deadline)| Some((address, deadline?))).collect()
}

fn rounded_deadline(lease: &InstanceLease, node_lease: Duration) -> Option<u64> {
    if lease.is_brief {
        let second = lease.brief_deadline(node_lease)?.as_secs();
        return Some(second - second % BRIEF_STEP_SECONDS);
    }
    Some((lease.deadline()?.as_secs() + 1).next_multiple_of(STEP_SECONDS))
}

/// Every packet for a task passes the postrouting hook with the task's address, whether it is forwarded, translated or from
/// the host, and also if its connection is established. What the task sends passes, so that its clients see it close.
pub(super) fn script(deadlines: &Deadlines, now: Duration) -> String {
    if deadlines.is_empty() {
        return DELETE.to_owned();
    }
    let mut script = format!(
        "{DELETE}add table ip quorate_fencing
add set ip quorate_fencing fenced {{ type ipv4_addr; }}
add set ip quorate_fencing leased {{ type ipv4_addr; flags timeout; }}
add chain ip quorate_fencing postrouting {{ type filter hook postrouting priority 0; }}
add rule ip quorate_fencing postrouting ip daddr @fenced ip daddr != @leased drop
"
    );
    for address in deadlines.keys() {
        script.push_str(&format!("add element ip quorate_fencing fenced {{ {address} }}\n"));
    }
    for (address, timeout) in leased(deadlines, now) {
        let millis = timeout.as_millis();
        script
            .push_str(&format!("add element ip quorate_fencing leased {{ {address} timeout {millis}ms }}\n"));
    }
    script
}

/// The addresses that packets may still reach, and for how long.
fn leased(deadlines: &Deadlines, now: Duration) -> Vec<TimedAddress> {
    let left = |(address, deadline): (&Ipv4Addr, &u64)| {
        (*address, Duration::from_secs(*deadline).saturating_sub(now))
    };
    deadlines.iter().map(left).filter(|(_, timeout)| *timeout >= MIN_TIMEOUT).collect()
}
