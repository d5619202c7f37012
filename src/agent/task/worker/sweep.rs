//! Finds and removes orphans, and whatever else no task uses any more.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Backoff, TaskKind};
use quorate_runtime::{Observed, Runtime, Unit};
use quorate_telemetry::metrics;
use quorate_wire::agent;
use quorate_wire::common::timestamp;

use super::{Worker, containers_of};

/// Backoff between removal attempts.
const PURGE: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(60));
/// Interval of the periodic scan.
const SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum orphans per heartbeat.
const MAX_REPORTED: usize = 100;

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
