//! When backups are due.

pub mod checks;
pub mod shares;

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{
    batch::Schedule,
    options::BackupOptions,
    protection::{is_scheduled, verify_every},
    proto::moment,
};
use quorate_state::{
    notification::with_reason,
    pb::VolumeRecord,
    volume::{BackupStatus, VolumePolicy, groups::Group},
};

/// Lets a new database come up before its first backup.
const FIRST_DELAY: Duration = Duration::from_secs(60);
/// The longest pause after a failure.
const RETRY: Duration = Duration::from_secs(900);
/// Pruning rewrites parts of the repository, and locks out backups meanwhile.
const PRUNE_EVERY: Duration = Duration::from_secs(24 * 3600);
/// How long after its tick a backup counts as missing, for example because its node is down.
const OVERDUE: Duration = Duration::from_secs(2 * 3600);

/// What is wrong with scheduled backups.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Problem {
    Failed,
    Overdue,
    Retention,
}

/// The backups that some data has had.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Their outcome.
    pub status: BackupStatus,
    /// Since when there has been data to back up.
    pub since: Timestamp,
    /// How long after that the first backup is due.
    first_delay: Duration,
}

impl History {
    /// That of the member whose last backup is the oldest, so that a new volume makes a backup due.
    #[must_use]
    pub fn of(group: &Group<'_>) -> Self {
        group.volumes.iter().map(|record| Self::of_volume(record)).min_by_key(Self::saved).unwrap_or_default()
    }

    /// That of one volume.
    #[must_use]
    pub fn of_volume(record: &VolumeRecord) -> Self {
        Self {
            status: record.backup.clone().unwrap_or_default(),
            since: Timestamp::from_millis(record.created_ms),
            first_delay: FIRST_DELAY,
        }
    }

    /// That of the cluster state, whose first backup is due at once.
    #[must_use]
    pub fn of_cluster_state(policy: &VolumePolicy) -> Self {
        Self {
            status: policy.cluster_state_status.clone().unwrap_or_default(),
            since: policy.cluster_state_start_time.as_ref().map_or(Timestamp::EPOCH, moment),
            first_delay: Duration::ZERO,
        }
    }

    /// The moment that the newest backup shows.
    #[must_use]
    pub fn saved(&self) -> Option<Timestamp> {
        self.status.backup_time.as_ref().map(moment)
    }

    /// When the schedule asks for a backup that has not been made. `None` if there is no schedule.
    #[must_use]
    pub fn wanted_at(&self, options: &BackupOptions) -> Option<Timestamp> {
        let first = self.since.saturating_add(self.first_delay);
        self.saved().map_or(is_scheduled(options).then_some(first), |saved| tick_after(options, saved))
    }

    /// The worst problem of the scheduled backups, with its description.
    pub(crate) fn problem(&self, options: &BackupOptions, now: Timestamp) -> Option<(Problem, String)> {
        let BackupStatus { error, retention_error, .. } = &self.status;
        if !is_scheduled(options) {
            return None;
        }
        if !error.is_empty() {
            return Some((Problem::Failed, with_reason("the backup failed", error)));
        }
        if let Some(wanted) = self.wanted_at(options).filter(|wanted| now.since(*wanted) >= OVERDUE) {
            return Some((
                Problem::Overdue,
                format!("the backup that was due at {wanted} has not been made"),
            ));
        }
        (!retention_error.is_empty())
            .then(|| (Problem::Retention, with_reason("old backups cannot be removed", retention_error)))
    }

    /// Whether a scheduled backup starts now.
    #[must_use]
    pub fn is_due(&self, options: &BackupOptions, now: Timestamp) -> bool {
        // A volume keeps its creation time when a clock that was ahead is corrected.
        let is_dated_ahead = self.saved().is_none() && self.since > now;
        let is_wanted = self.wanted_at(options).is_some_and(|at| at <= now || is_dated_ahead);
        let Some(attempted) = self.status.attempt_time.as_ref().map(moment) else { return is_wanted };
        // A backup that takes longer than the interval skips the ticks that it has missed.
        let has_ticked = tick_after(options, attempted).is_some_and(|tick| tick <= now);
        let is_retried = !self.status.error.is_empty() && now.since(attempted) >= RETRY;
        is_wanted && (has_ticked || is_retried)
    }

    /// Whether a new backup to `location` is read back in full. The first one is, and the first after a failure.
    #[must_use]
    pub fn needs_verification(&self, options: &BackupOptions, location: &str, now: Timestamp) -> bool {
        let verified = self.status.verify_time.as_ref().filter(|_| self.status.location == location);
        verified.is_none_or(|at| verify_every(options).is_some_and(|every| now.since(moment(at)) >= every))
    }

    /// Whether applying the retention also frees the space.
    #[must_use]
    pub fn needs_pruning(&self, now: Timestamp) -> bool {
        self.status.prune_time.as_ref().is_none_or(|at| now.since(moment(at)) >= PRUNE_EVERY)
    }
}

fn tick_after(options: &BackupOptions, after: Timestamp) -> Option<Timestamp> {
    Schedule::of_backup(options).ok().filter(|_| is_scheduled(options))?.ticks(after).next()
}

#[cfg(test)]
mod tests {
    use quorate_model::proto::timestamp;

    use super::*;

    fn minute(count: u64) -> Timestamp {
        Timestamp::from_millis(count * 60_000)
    }

    fn first_due(history: &History, options: &BackupOptions) -> Option<u64> {
        (0..200).find(|count| minute(*count) >= history.since && history.is_due(options, minute(*count)))
    }

    #[test]
    fn the_cluster_state_is_overdue_only_since_its_backups_were_turned_on() {
        let hourly = BackupOptions { schedule: "@hourly".into(), ..BackupOptions::default() };
        let policy =
            VolumePolicy { cluster_state_start_time: Some(timestamp(minute(10))), ..Default::default() };
        assert_eq!(History::of_cluster_state(&policy).wanted_at(&hourly), Some(minute(10)));
    }

    #[test]
    fn a_backup_follows_its_schedule_and_a_failure_is_retried() {
        let hourly = BackupOptions { schedule: "@hourly".into(), ..BackupOptions::default() };
        let mut history = History { since: minute(10), first_delay: FIRST_DELAY, ..History::default() };
        assert_eq!(first_due(&history, &hourly), Some(11));
        assert!(history.is_due(&hourly, minute(0)), "a clock that was ahead has dated the volume");
        assert_eq!(first_due(&history, &BackupOptions::default()), None);

        history.status.backup_time = Some(timestamp(minute(11)));
        history.status.attempt_time = Some(timestamp(minute(12)));
        assert_eq!(first_due(&history, &hourly), Some(60));
        assert_eq!(first_due(&history, &BackupOptions { disabled: true, ..hourly.clone() }), None);

        history.status.attempt_time = Some(timestamp(minute(61)));
        assert_eq!(first_due(&history, &hourly), Some(120), "it was still running at the tick");
        history.status.error = "unreachable".into();
        assert_eq!(first_due(&history, &hourly), Some(76));
        assert_eq!(history.wanted_at(&hourly), Some(minute(60)));
    }
}
