//! The series that are labelled by volume. The process's recorder cannot remove a series, so these are kept apart.

use std::sync::Mutex;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use quorate_base::sync::lock;

use crate::metrics as all;

static VOLUMES: Mutex<Vec<ProtectedVolume>> = Mutex::new(Vec::new());

/// A volume that has backups or a standby copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtectedVolume {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Set if it has a schedule or a backup.
    pub backups: Option<Backups>,
    /// The age of its standby copy and the interval of that, if it should have one.
    pub standby: Option<(Duration, Duration)>,
}

/// The backups of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backups {
    /// See [`all::VOLUME_BACKUP_AGE`].
    pub age: Duration,
    /// See [`all::VOLUME_BACKUP_OVERDUE`].
    pub overdue: Duration,
    /// See [`all::VOLUME_BACKUP_FAILING`].
    pub is_failing: bool,
}

/// Replaces all series.
pub fn set(volumes: Vec<ProtectedVolume>) {
    *lock(&VOLUMES) = volumes;
}

/// The series in Prometheus' text format.
pub(crate) fn render() -> String {
    let volumes = lock(&VOLUMES);
    if volumes.is_empty() {
        return String::new();
    }
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        all::LEADER_ONLY
            .iter()
            .filter(|metric| metric.name.starts_with("quorate_volume_"))
            .for_each(|metric| metric.describe());
        for ProtectedVolume { namespace, name, backups, standby } in volumes.iter() {
            if let Some(backups) = backups {
                all::volume_backup_age(namespace, name, backups.age);
                all::volume_backup_overdue(namespace, name, backups.overdue);
                all::volume_backup_failing(namespace, name, backups.is_failing);
            }
            if let Some((age, interval)) = standby {
                all::volume_standby_age(namespace, name, *age);
                all::volume_standby_interval(namespace, name, *interval);
            }
        }
    });
    recorder.handle().render()
}
