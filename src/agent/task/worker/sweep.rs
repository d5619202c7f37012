//! Orphans: containers of this node without a task. They are reported to the leader and removed after a grace
//! period.
//!
//! The grace period covers restores from an old snapshot and assignments in flight. An orphan that is assigned in
//! time is adopted under its existing name. One whose slot has another task gets no grace.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Backoff, Mono, TaskKind, Timestamp};
use quorate_model::RuntimeKind;
use quorate_telemetry::metrics;
use quorate_wire::agent;
use quorate_wire::common::timestamp;
use tokio::sync::Notify;

use super::{Worker, containers_of};
use crate::runtime::{Runtime, Unit};
use crate::step::{Fault, Observed};

/// Backoff between removal attempts.
const PURGE: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(60));
/// Interval of the periodic scan.
const SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum orphans per heartbeat.
const MAX_REPORTED: usize = 100;

/// When an orphan was found and when it expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Found {
    runtime: RuntimeKind,
    since: Timestamp,
    due: Mono,
    /// Whether its slot has another task.
    replaced: bool,
}

/// The known orphans.
#[derive(Debug)]
pub(crate) struct Orphans {
    grace: Duration,
    known: Mutex<BTreeMap<Unit, Found>>,
    /// Those that are being removed.
    purging: Mutex<BTreeSet<Unit>>,
    /// Signals that a grace period was cut short.
    expired: Notify,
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
    fn update(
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
    fn next_due(&self) -> Option<Mono> {
        let known = lock(&self.known);
        let purging = lock(&self.purging);
        known.iter().filter(|(unit, _)| !purging.contains(*unit)).map(|(_, found)| found.due).min()
    }
}

impl Worker {
    /// The orphans to report in a heartbeat.
    pub(crate) fn orphans(&self) -> Vec<agent::Orphan> {
        let known = lock(&self.core.orphans.known);
        let orphans = known.iter().take(MAX_REPORTED).map(|(unit, found)| agent::Orphan {
            task_id: unit.task.0,
            name: unit.to_string(),
            runtime: found.runtime.as_str().to_owned(),
            since: Some(timestamp(found.since)),
            namespace: unit.namespace.to_string(),
            job: unit.job.to_string(),
            slot: unit.slot.0,
        });
        orphans.collect()
    }

    /// Scans for orphans until cancelled: periodically, after a complete set, when runtime availability changes
    /// and when an orphan expires.
    pub(crate) async fn sweep_when_needed(self: &Arc<Self>) {
        let mut synced_epoch = self.synced_epoch.subscribe();
        let mut offer = self.core.runtimes.offer();
        loop {
            if synced_epoch.borrow_and_update().is_some() {
                self.sweep().await;
            }
            let due = self.core.orphans.next_due().filter(|_| synced_epoch.borrow().is_some());
            tokio::select! {
                changed = synced_epoch.changed() => if changed.is_err() { return },
                changed = offer.changed() => if changed.is_err() { return },
                () = self.core.orphans.expired.notified() => {}
                () = self.core.clock.sleep(SCAN_INTERVAL) => Box::pin(self.remove_unused()).await,
                () = async { match due {
                    Some(due) => self.core.clock.sleep_until(due).await,
                    None => std::future::pending().await,
                } } => {}
            }
        }
    }

    async fn remove_unused(&self) {
        self.core.runtimes.remove_unused(&self.owner()).await;
        // An orphan may mount files that no assignment names.
        let knows_all = self.synced_epoch.borrow().is_some() && self.core.orphans.units().is_empty();
        if let Some(files) = self.core.files.as_ref().filter(|_| knows_all) {
            files.sweep(&|| self.needed_files(), self.core.clock.now()).await;
        }
        if let Some(volumes) = &self.core.volumes {
            crate::files::remove_unused_mount_points(&volumes.staging_dir(), &self.assigned_units());
        }
    }

    /// The uploads of project files that unfinished tasks mount.
    fn needed_files(&self) -> BTreeSet<String> {
        let contents = self.core.ledger.read();
        let unfinished = contents.tasks.values().filter(|entry| !entry.record.status.state.is_terminal());
        let mounts = unfinished.flat_map(containers_of).flat_map(|(_, spec)| &spec.options.mount_options);
        mounts.filter_map(|options| Some(options.files.as_ref()?.version.clone())).collect()
    }

    pub(super) async fn sweep(self: &Arc<Self>) {
        let owner = self.owner();
        let mut found = self.core.runtimes.list(&owner).await;
        found.retain(|(_, unit)| !lock(&self.awaited).contains(&unit.task));
        let kinds = found.iter().map(|(runtime, unit)| (unit.clone(), runtime.kind())).collect();
        let now = (self.core.clock.now(), self.core.clock.monotonic());
        let due = self.core.orphans.update(&kinds, &self.assigned_units(), now);
        for (runtime, unit) in found.into_iter().filter(|(_, unit)| due.contains(unit)) {
            if !lock(&self.core.orphans.purging).insert(unit.clone()) {
                continue;
            }
            tracing::warn!(%unit, "removing an orphaned container");
            let worker = Arc::clone(self);
            self.tasks.spawn(TaskKind::best_effort("purge"), async move {
                worker.purge(runtime.as_ref(), &unit).await;
                lock(&worker.core.orphans.purging).remove(&unit);
                Ok::<_, Infallible>(())
            });
        }
    }

    /// The containers of all tasks in the ledger.
    fn assigned_units(&self) -> BTreeSet<Unit> {
        let contents = self.core.ledger.read();
        let mains =
            contents.tasks.values().filter_map(|entry| Some((entry, self.unit(entry, &contents.cluster)?)));
        mains
            .flat_map(|(entry, main)| containers_of(entry).map(move |(name, _)| main.sibling(name)))
            .collect()
    }

    async fn purge(&self, runtime: &dyn Runtime, unit: &Unit) {
        let mut delays = PURGE.delays(self.core.fork("purge"));
        while !self.assigned_units().contains(unit) {
            let gone = async {
                if runtime.stop(unit, None).await? != Observed::Absent {
                    runtime.remove(unit).await?;
                }
                runtime.remove_holder(unit).await?;
                runtime.remove_unused(&unit.owner).await
            };
            let Err(fault) = gone.await else {
                self.core.secrets.release(unit);
                let mut known = lock(&self.core.orphans.known);
                known.remove(unit);
                metrics::agent_orphans(known.len());
                return;
            };
            tracing::warn!(%unit, %fault, "cannot remove the orphaned container; retrying");
            self.core.clock.sleep(delays.next_delay()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::tests::unit;
    use quorate_base::Clock;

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
