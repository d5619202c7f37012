//! The outcome of a volume's backups.

use quorate_base::Timestamp;
use quorate_wire::common::{BackupStatus, moment};

use super::volume_transfer::{pause, short_id};
use super::words::since;

/// The newest backup and all that is wrong. `None` if there is nothing to say.
pub(super) fn details(status: &BackupStatus, now: Timestamp) -> Option<String> {
    let ago = |time| since(Some(time), now, moment);
    let mut parts = Vec::new();
    if let Some(time) = &status.backup_time {
        parts.push(format!("{}, {} ago, in {}", short_id(&status.backup_id), ago(time), status.location));
    }
    parts.extend(status.pause_ms.map(pause));
    parts.extend(status.verify_time.as_ref().map(|time| format!("last read back {} ago", ago(time))));
    parts.extend(problem(status));
    parts.extend(warnings(status).into_iter().map(|warning| format!("warning: {warning}")));
    let of_jobs = status.job_settings.as_ref().and_then(|settings| settings.backup.as_ref());
    if of_jobs.is_some_and(|options| options.disabled) {
        parts.push("its job has exempted it from wider schedules".to_owned());
    }
    if status.backup_time.is_none() && !parts.is_empty() {
        parts.insert(0, "none".to_owned());
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// The worst that is wrong, for a listing.
pub(super) fn notice(status: &BackupStatus) -> Option<String> {
    let check = status.check.as_ref().filter(|check| !check.warning.is_empty());
    problem(status).or_else(|| check.map(|check| check.warning.clone()))
}

fn problem(status: &BackupStatus) -> Option<String> {
    let check = status.check.as_ref().filter(|check| !check.error.is_empty());
    if !status.error.is_empty() {
        Some(format!("the last backup failed: {}", status.error))
    } else if let Some(check) = check {
        Some(format!("no backup can be made: {}", check.error))
    } else if !status.retention_error.is_empty() {
        Some(format!("old backups were not removed: {}", status.retention_error))
    } else {
        None
    }
}

fn warnings(status: &BackupStatus) -> Vec<&String> {
    let of_check = status.check.iter().map(|check| &check.warning);
    let further = of_check.filter(|warning| !warning.is_empty() && !status.warnings.contains(warning));
    status.warnings.iter().chain(further).collect()
}

#[cfg(test)]
mod tests {
    use quorate_wire::common::{TargetCheck, timestamp};

    use super::*;

    #[test]
    fn the_details_have_the_pause_and_each_warning_once() {
        let check = Some(TargetCheck::default());
        assert_eq!(details(&BackupStatus { check, ..BackupStatus::default() }, Timestamp::EPOCH), None);
        let status = BackupStatus {
            backup_time: Some(timestamp(Timestamp::EPOCH)),
            pause_ms: Some(12),
            warnings: vec!["same machine".into()],
            check: Some(TargetCheck { warning: "same machine".into(), ..TargetCheck::default() }),
            ..BackupStatus::default()
        };
        let text = details(&status, Timestamp::EPOCH).unwrap();
        assert!(text.ends_with("; paused for 12 ms; warning: same machine"), "{text}");
    }
}
