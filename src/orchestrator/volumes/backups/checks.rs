//! When a target is checked, and what keeps backups from being made before one is attempted.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{
    options::BackupOptions,
    protection::{is_scheduled, secrets},
    proto::moment,
    secret::DataKind,
};
use quorate_state::{State, pb::VolumeRecord, secret::DataId, volume::groups::Group};
use quorate_wire::common::TargetCheck;
use xxhash_rust::xxh3::xxh3_64;

const CHECK_EVERY: Duration = Duration::from_secs(6 * 3600);
/// A repair, such as installing restic, shows after this time.
const CHECK_AFTER_FAILURE: Duration = Duration::from_secs(60);

/// Something that would fail every backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    NoTarget,
    MissingSecret(String),
    Uncopyable(String),
    Target(String),
}

/// What keeps the backups that `options` ask for from being made.
pub(crate) fn obstacle(
    view: &State,
    namespace: &str,
    group: &Group<'_>,
    options: &BackupOptions,
) -> Option<Obstacle> {
    if options.disabled {
        return None;
    }
    if let Some(why) = group.uncopyable() {
        return is_scheduled(options).then_some(Obstacle::Uncopyable(why));
    }
    if options.target.is_empty() {
        return is_scheduled(options).then_some(Obstacle::NoTarget);
    }
    if let Some(name) = secrets(options).find(|name| secret_version(view, namespace, name).is_none()) {
        return Some(Obstacle::MissingSecret(name.to_owned()));
    }
    let check = current(view, namespace, group, options)?;
    (!check.error.is_empty()).then(|| Obstacle::Target(check.error.clone()))
}

/// The latest check of a group's target, if that was made with the present settings.
pub(crate) fn current<'a>(
    view: &State,
    namespace: &str,
    group: &Group<'a>,
    options: &BackupOptions,
) -> Option<&'a TargetCheck> {
    let hash = settings_hash(view, namespace, group, options)?;
    group.volumes.iter().copied().filter_map(check_of).find(|check| check.settings_hash == hash)
}

/// If the target is to be checked now, the [`TargetCheck::settings_hash`] of that check.
#[must_use]
pub fn due(
    view: &State,
    namespace: &str,
    group: &Group<'_>,
    options: &BackupOptions,
    now: Timestamp,
) -> Option<u64> {
    let hash = settings_hash(view, namespace, group, options)?;
    let is_valid = |check: &TargetCheck| {
        let period = if check.error.is_empty() { CHECK_EVERY } else { CHECK_AFTER_FAILURE };
        check.settings_hash == hash
            && check.check_time.as_ref().is_some_and(|at| now.since(moment(at)) < period)
    };
    (!group.volumes.iter().all(|record| check_of(record).is_some_and(is_valid))).then_some(hash)
}

fn check_of(record: &VolumeRecord) -> Option<&TargetCheck> {
    record.backup.as_ref()?.check.as_ref()
}

/// Identifies all that a check depends on. `None` if there is nothing to check.
fn settings_hash(view: &State, namespace: &str, group: &Group<'_>, options: &BackupOptions) -> Option<u64> {
    if options.disabled || options.target.is_empty() || group.uncopyable().is_some() {
        return None;
    }
    let mut lines = vec![group.node()?.to_owned(), options.target.clone(), options.region.clone()];
    for name in secrets(options) {
        lines.push(format!("{name} {}", secret_version(view, namespace, name)?));
    }
    Some(xxh3_64(lines.join("\n").as_bytes()))
}

fn secret_version(view: &State, namespace: &str, name: &str) -> Option<u32> {
    DataId { kind: DataKind::Secret, namespace, name }.record(view).ok().map(|record| record.version)
}
