//! Tells a member from a process that runs on a copy of its data directory.
//!
//! Both call with the same Raft id, but only one responds at the member's address. A caller whose address does not
//! respond is admitted, because it may have moved or have a blocked port.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::future::join_all;
use quorate_base::sync::lock;

use crate::core::Core;

/// How long the first call of a process waits for its address to respond, on a fast network.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval at which an address is asked again while unverified calls go on.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The processes of one member that are remembered.
const MAX_RUNS: usize = 4;
/// The table is cleared at this size, to drop former members.
const MAX_MEMBERS: usize = 64;

/// What is known about a calling process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// It responds at the member's address.
    Verified,
    /// Another process responds there as that member.
    Copy,
    /// Nobody does.
    Unknown,
}

/// By Raft id.
#[derive(Debug, Default)]
pub(crate) struct Callers(BTreeMap<u64, Checked>);

#[derive(Debug, Default)]
struct Checked {
    /// The process that responded to the last check.
    found: Option<u64>,
    /// The calling processes for which a check was made.
    runs: VecDeque<u64>,
    /// The address to ask again, because an unverified process has called since the last check.
    doubted: Option<String>,
}

impl Callers {
    /// `None` if the process has not been checked yet.
    fn standing(&mut self, member: u64, run: u64, addr: &str) -> Option<Standing> {
        let checked = self.0.get_mut(&member)?;
        if checked.found == Some(run) {
            return Some(Standing::Verified);
        }
        if !checked.runs.contains(&run) {
            return None;
        }
        checked.doubted = Some(addr.to_owned());
        Some(if checked.found.is_some() { Standing::Copy } else { Standing::Unknown })
    }

    fn record(&mut self, member: u64, found: Option<u64>) -> &mut Checked {
        if self.0.len() >= MAX_MEMBERS && !self.0.contains_key(&member) {
            self.0.clear();
        }
        let checked = self.0.entry(member).or_default();
        checked.found = found;
        checked
    }
}

impl Core {
    /// Checks the process `run`, which calls as the `member` at `addr`. Only its first call waits.
    pub(super) async fn standing(&self, member: u64, run: u64, addr: &str) -> Standing {
        if let Some(standing) = lock(&self.callers).standing(member, run, addr) {
            return standing;
        }
        let found =
            tokio::time::timeout(self.timing.extend(CHECK_TIMEOUT), self.process_at(member, addr)).await;
        let mut callers = lock(&self.callers);
        let runs = &mut callers.record(member, found.ok().flatten()).runs;
        if !runs.contains(&run) {
            runs.push_front(run);
            runs.truncate(MAX_RUNS);
        }
        callers.standing(member, run, addr).unwrap_or(Standing::Unknown)
    }

    async fn process_at(&self, member: u64, addr: &str) -> Option<u64> {
        let response = self.identify(addr).await?;
        (response.raft_id == member).then_some(response.run)
    }
}

/// Keeps the standing of unverified callers current, until the node stops.
pub(super) async fn run(core: &Core) {
    loop {
        core.tick(RECHECK_INTERVAL).await;
        let doubted: Vec<(u64, String)> = lock(&core.callers)
            .0
            .iter_mut()
            .filter_map(|(member, checked)| Some((*member, checked.doubted.take()?)))
            .collect();
        let recheck = async |(member, addr): (u64, String)| {
            // A copy stays one while its original is down.
            if let Some(found) = core.process_at(member, &addr).await {
                lock(&core.callers).record(member, Some(found));
            }
        };
        join_all(doubted.into_iter().map(recheck)).await;
    }
}
