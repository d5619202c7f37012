//! The outcome of this manager's scheduled backups, for its metrics and its status.

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_telemetry::metrics;
use quorate_wire::api::ManagerNotice;
use tokio::sync::watch;

/// The outcome of this manager's scheduled backups. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct BackupStatus(watch::Sender<Option<Progress>>);

struct Progress {
    every: Duration,
    /// The time of the newest backup, or of the manager's start if there is none.
    since: Timestamp,
    failure: Option<String>,
}

impl BackupStatus {
    /// Records the schedule, the time of the newest backup, and why the latest attempt failed if it did.
    pub(crate) fn report(&self, every: Duration, since: Timestamp, failure: Option<String>) {
        self.0.send_replace(Some(Progress { every, since, failure }));
    }

    /// Sets the gauges. This happens at scrape time, so that the age also grows while a write hangs.
    pub(crate) fn export(&self, now: Timestamp) {
        if let Some(progress) = &*self.0.borrow() {
            metrics::backup_age(now.since(progress.since));
            metrics::backup_interval(progress.every);
            metrics::backup_failing(progress.failure.is_some());
        }
    }

    /// A warning if the latest attempt failed. It has no topic, because released clients cannot print a new one.
    pub(crate) fn notice(&self, manager: &str) -> Option<ManagerNotice> {
        let words = self.0.borrow().as_ref()?.failure.clone()?;
        Some(ManagerNotice { manager: manager.to_owned(), words, ..ManagerNotice::default() })
    }
}
