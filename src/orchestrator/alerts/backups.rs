//! Scheduled backups that have failed, or that nothing even attempts.

use quorate_base::time::Timestamp;
use quorate_model::{options::BackupOptions, protection::is_scheduled};
use quorate_state::{
    State,
    notification::AlertKind,
    volume::{VolumePolicy, policies},
};

use super::{
    Observations, manager_subject,
    survey::{Survey, Verdict},
};
use crate::volumes::{
    backups::{History, Problem},
    protected,
};

const SUCCEEDED: Verdict = Verdict::Fine("a backup has succeeded");

pub(super) fn judge(survey: &mut Survey<'_>, view: &State, seen: &Observations) {
    for (namespace, group) in protected(view) {
        let options = policies::backup(view, namespace, &group);
        // Volumes are backed up in groups, but a group changes with the jobs that mount it.
        for record in &group.volumes {
            let verdict = scheduled(&History::of_volume(record), &options, seen.now);
            survey.judge(
                AlertKind::BackupFailed,
                namespace,
                &format!("volume {}", record.spec().name),
                verdict,
            );
        }
    }
    for policy in view.list::<VolumePolicy>("").filter(|policy| policy.cluster_state) {
        let options = policy.backup.clone().unwrap_or_default();
        let verdict = scheduled(&History::of_cluster_state(policy), &options, seen.now);
        survey.judge(AlertKind::BackupFailed, &policy.namespace, "cluster state", verdict);
    }
    for manager in &seen.managers {
        let verdict = match &manager.checkup {
            None => Verdict::Undecided,
            // A manager forgets the failure when it restarts, so this claims no success.
            Some(checkup) if checkup.backup_error.is_empty() => {
                Verdict::Fine("it no longer reports a failed backup")
            }
            Some(checkup) => Verdict::failing(checkup.backup_error.clone()),
        };
        survey.judge(AlertKind::BackupFailed, "", &manager_subject(&manager.name), verdict);
    }
}

fn scheduled(history: &History, options: &BackupOptions, now: Timestamp) -> Verdict {
    match history.problem(options, now) {
        Some((Problem::Retention, message)) => Verdict::failing_as("retention", message),
        Some((Problem::Failed | Problem::Overdue, message)) => Verdict::failing(message),
        None if !is_scheduled(options) => Verdict::Fine("its backups are no longer scheduled"),
        None if history.saved().is_some() => SUCCEEDED,
        None => Verdict::Undecided,
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::proto::timestamp;

    use super::*;

    #[test]
    fn a_backup_that_nothing_attempts_fails_too() {
        let hourly = BackupOptions { schedule: "@hourly".into(), ..BackupOptions::default() };
        let at = |hours: u64| Timestamp::from_millis(hours * 3_600_000);
        let mut history = History::default();
        assert!(matches!(scheduled(&history, &hourly, at(1)), Verdict::Undecided));
        history.status.backup_time = Some(timestamp(at(1)));
        assert!(matches!(scheduled(&history, &hourly, at(3)), Verdict::Fine(_)));
        let missed = scheduled(&history, &hourly, at(4));
        assert!(matches!(missed, Verdict::Failing { message, .. } if message.contains("T02:00:00")));

        history.status.error = "unreachable".into();
        let failed = scheduled(&history, &hourly, at(2));
        assert!(matches!(failed, Verdict::Failing { message, .. } if message.ends_with("unreachable")));
        assert!(matches!(scheduled(&history, &BackupOptions::default(), at(9)), Verdict::Fine(_)));
    }
}
