//! Makes the copies of secrets and configs on disk follow the ledger.
//!
//! A copy lasts as long as its task, not its container, because prestart containers run again after a reboot.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_model::TaskState;
use quorate_pki::Membership;
use quorate_runtime::{Unit, within};
use tokio::sync::watch;

use super::{Worker, containers_of};

/// The interval at which missing copies are fetched, and unneeded ones deleted even if the ledger has not changed.
const INTERVAL: Duration = Duration::from_secs(15);
/// The interval at which copies that were intact are read again.
const VERIFY_INTERVAL: Duration = Duration::from_mins(10);
/// Lets one pass serve a burst of changes.
const DEBOUNCE: Duration = Duration::from_millis(500);

impl Worker {
    /// Runs until cancelled. Without TLS there is no `membership`.
    pub(crate) async fn maintain_kept(&self, membership: Option<watch::Receiver<Membership>>) {
        let on_removal = Box::pin(self.forget_secrets_when_removed(membership));
        tokio::join!(Box::pin(self.prune_kept()), Box::pin(self.backfill_kept()), on_removal);
    }

    /// A removed node never learns that its tasks have ended, so their secrets would stay on its disk for good.
    async fn forget_secrets_when_removed(&self, membership: Option<watch::Receiver<Membership>>) {
        let Some(mut membership) = membership else { return };
        loop {
            let is_removed = membership.borrow_and_update().removed;
            if is_removed {
                self.core.secrets.kept().forget_secrets().await;
            }
            if membership.changed().await.is_err() {
                return;
            }
        }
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
        let mut verified_since = self.core.clock.monotonic();
        while self.core.secrets.route().await.is_some() {
            let now = self.core.clock.monotonic();
            if now.since(verified_since) >= VERIFY_INTERVAL {
                verified.clear();
                verified_since = now;
            }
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
