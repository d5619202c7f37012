//! The parts of fencing that must work while the agent is dead or frozen (ADR 0066).
//!
//! The agent publishes its leases in a [`Store`]. The daemon has them confirmed by other daemons, confirms theirs, and keeps
//! the kernel's [`Filter`] up to date. `quorate_model::fencing` has the rules.

mod exchange;
mod filter;
mod promises;
mod store;
#[cfg(test)]
mod tests;

use std::fs;
use std::time::Duration;

pub(crate) use self::exchange::{Responder, ask};
pub use self::filter::Filter;
pub use self::promises::Promises;
pub use self::store::{Instance, Leases, Store};

/// How often the published leases are read.
const POLL: Duration = Duration::from_millis(250);

/// The kernel's ID of the current boot.
#[must_use]
pub fn boot_id() -> &'static str {
    static ID: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    ID.get_or_init(|| fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()).trim()
}

/// The time since the boot: the clock of leases, which all processes of a machine share.
#[must_use]
pub fn uptime() -> Option<Duration> {
    let text = fs::read_to_string("/proc/uptime").ok()?;
    Duration::try_from_secs_f64(text.split(' ').next()?.parse().ok()?).ok()
}
