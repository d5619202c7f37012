//! Orphans: containers of this node without a task. They are reported to the leader and removed after a grace
//! period.
//!
//! The grace period covers restores from an old snapshot and assignments in flight. An orphan that is assigned in
//! time is adopted under its existing name. One whose slot has another task gets no grace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Mono, Timestamp};
use quorate_model::RuntimeKind;
use quorate_runtime::{Fault, Unit};
use quorate_telemetry::metrics;
use tokio::sync::Notify;

/// When an orphan was found and when it expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) runtime: RuntimeKind,
    pub(super) since: Timestamp,
    due: Mono,
    /// Whether its slot has another task.
    replaced: bool,
}

/// The known orphans.
#[derive(Debug)]
pub(crate) struct Orphans {
    grace: Duration,
    pub(super) known: Mutex<BTreeMap<Unit, Found>>,
    /// Those that are being removed.
    pub(super) purging: Mutex<BTreeSet<Unit>>,
    /// Signals that a grace period was cut short.
    pub(super) expired: Notify,
}

impl Orphans {
    pub(crate) fn new(grace: Duration) -> Self {
        Self { grace, known: Mutex::default(), purging: Mutex::default(), expired: Notify::new() }
    }

    /// Ends the grace period of the matching orphans, and returns one of them.
    pub(crate) fn expire(&self, matches: impl Fn(&Unit) -> bool) -> Option<Unit> {
        let mut last = None;
        for (unit, found) in lock(&self.known).iter_mut().filter(|(unit, _)| matches(unit)) {
            found.replaced = true;
            last = Some(unit.clone());
            self.expired.notify_one();
        }
        last
    }

    /// Has the orphans in the slot of `unit` removed.
    ///
    /// # Errors
    /// Unavailable until they are gone.
    pub(crate) fn vacate(&self, unit: &Unit) -> Result<(), Fault> {
        let slot = (&unit.namespace, &unit.job, unit.slot);
        match self.expire(|other| {
            *other != unit.sibling(&other.container) && (&other.namespace, &other.job, other.slot) == slot
        }) {
            Some(other) => Err(Fault::unavailable(format!(
                "waiting for orphaned task {} of this slot to stop",
                other.task
            ))),
            None => Ok(()),
        }
    }

    /// Lists the orphans.
    pub(super) fn units(&self) -> Vec<Unit> {
        lock(&self.known).keys().cloned().collect()
    }

    /// Updates the orphans from the existing and assigned containers. Returns the expired ones.
    pub(super) fn update(
        &self,
        found: &BTreeMap<Unit, RuntimeKind>,
        assigned: &BTreeSet<Unit>,
        now: (Timestamp, Mono),
    ) -> Vec<Unit> {
        let mut known = lock(&self.known);
        known.retain(|unit, _| found.contains_key(unit) && !assigned.contains(unit));
        let unassigned = found.iter().filter(|(unit, _)| !assigned.contains(*unit));
        for (unit, runtime) in unassigned {
            let due = now.1.saturating_add(self.grace);
            let new = || {
                tracing::warn!(%unit, grace = ?self.grace, "found an orphaned container; it will be removed unless it is assigned within the grace \
                 period");
                Found { runtime: *runtime, since: now.0, due, replaced: false }
            };
            known.entry(unit.clone()).or_insert_with(new);
        }
        metrics::agent_orphans(known.len());
        known
            .iter()
            .filter(|(_, found)| found.replaced || found.due <= now.1)
            .map(|(unit, _)| unit.clone())
            .collect()
    }

    /// When the next orphan expires.
    pub(super) fn next_due(&self) -> Option<Mono> {
        let known = lock(&self.known);
        let purging = lock(&self.purging);
        known.iter().filter(|(unit, _)| !purging.contains(*unit)).map(|(_, found)| found.due).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Clock;
    use quorate_runtime::testing::unit;

    #[test]
    fn an_orphan_is_due_after_its_grace_and_an_adopted_one_is_none() {
        let orphans = Orphans::new(Duration::from_secs(60));
        let clock = Clock::manual(Timestamp::from_millis(1));
        let found: BTreeMap<Unit, RuntimeKind> =
            [1, 2].map(|task| (unit(task), RuntimeKind::Fake)).into_iter().collect();
        let now = || (clock.now(), clock.monotonic());
        assert_eq!(orphans.update(&found, &BTreeSet::new(), now()), []);
        assert_eq!(orphans.units(), [unit(1), unit(2)]);
        clock.advance(Duration::from_secs(59));
        // Seen again, it is as old as it was; and one of them is wanted by now.
        assert_eq!(orphans.update(&found, &BTreeSet::from([unit(2)]), now()), []);
        assert_eq!(orphans.units(), [unit(1)]);
        clock.advance(Duration::from_secs(1));
        assert_eq!(orphans.next_due(), Some(clock.monotonic()));
        assert_eq!(orphans.update(&found, &BTreeSet::new(), now()), [unit(1)], "t2's grace begins anew");
        assert_eq!(orphans.update(&BTreeMap::new(), &BTreeSet::new(), now()), []);
        assert_eq!(orphans.next_due(), None);
    }
}
