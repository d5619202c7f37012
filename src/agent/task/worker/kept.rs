//! Makes the copies of secrets and configs on disk follow the ledger.
//!
//! A copy lasts as long as its task, not its container, because prestart containers run again after a reboot.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_model::TaskState;
use quorate_runtime::{Unit, within};

use super::{Worker, containers_of};

/// The interval at which missing copies are fetched, and unneeded ones deleted even if the ledger has not changed.
const INTERVAL: Duration = Duration::from_secs(15);
/// Lets one pass serve a burst of changes.
const DEBOUNCE: Duration = Duration::from_millis(500);

impl Worker {
    /// Runs until cancelled.
    pub(crate) async fn maintain_kept(&self) {
        tokio::join!(Box::pin(self.prune_kept()), Box::pin(self.backfill_kept()));
    }

    async fn prune_kept(&self) {
        let mut changes = self.core.ledger.changes();
        loop {
            self.core.secrets.kept().retain(&|| self.kept_units(|state| !state.is_terminal())).await;
            self.core.clock.sleep(DEBOUNCE).await;
            let _changed = within(&self.core.clock, INTERVAL, changes.changed()).await;
        }
    }

    /// Covers tasks that started under an earlier release or setting, and those whose copy is damaged or was not written.
    async fn backfill_kept(&self) {
        let mut verified = BTreeSet::<Unit>::new();
        while self.core.secrets.route().await.is_some() {
            let running = BTreeSet::from_iter(self.kept_units(|state| state == TaskState::Running));
            verified = &verified & &running;
            for unit in &running - &verified {
                let Some(Ok((work, _))) = self.find(unit.task, unit.container.as_str()) else { continue };
                if self.core.secrets.backfill(&work).await {
                    verified.insert(unit);
                }
            }
            self.core.clock.sleep(INTERVAL).await;
        }
    }

    /// The containers whose values are kept, of the tasks in a selected state.
    fn kept_units(&self, is_selected: fn(TaskState) -> bool) -> Vec<Unit> {
        let kept = self.core.secrets.kept();
        let contents = self.core.ledger.read();
        let mut units = Vec::new();
        for entry in contents.tasks.values().filter(|entry| is_selected(entry.record.status.state)) {
            let covered = containers_of(entry).filter(|(_, spec)| kept.covers(spec));
            units.extend(
                covered.filter_map(|(name, _)| Some(self.unit(entry, &contents.cluster)?.sibling(name))),
            );
        }
        units
    }
}
