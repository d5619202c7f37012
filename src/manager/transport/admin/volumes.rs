//! The gauges of backups and standby copies.

use quorate_base::Timestamp;
use quorate_model::{
    options::BackupOptions,
    protection::{is_scheduled, standby_interval},
};
use quorate_orchestrator::volumes::{backups::History, protected};
use quorate_state::{
    State,
    volume::{VolumePolicy, policies, standby},
};
use quorate_telemetry::volume_metrics::{Backups, ProtectedVolume};

/// No volume can have this name.
const CLUSTER_STATE: &str = "(cluster state)";

pub(super) fn volume_gauges(view: &State, now: Timestamp) -> Vec<ProtectedVolume> {
    let mut all = Vec::new();
    for (namespace, group) in protected(view) {
        let history = History::of(&group);
        let backups = backups(&history, &policies::backup(view, namespace, &group), now);
        let sets = standby::sets(view, &group);
        let ages = sets.iter().filter(|set| set.lacks(&group).is_none()).filter_map(|set| set.age(now));
        let age = ages.min().unwrap_or_else(|| now.since(history.since));
        let standby = standby_interval(&policies::standby(view, namespace, &group)).map(|every| (age, every));
        let names = group.volumes.iter().map(|record| record.spec().name.clone());
        all.extend(names.map(|name| ProtectedVolume {
            namespace: namespace.to_owned(),
            name,
            backups,
            standby,
        }));
    }
    for policy in view.list::<VolumePolicy>("").filter(|policy| policy.cluster_state) {
        all.push(ProtectedVolume {
            namespace: policy.namespace.clone(),
            name: CLUSTER_STATE.to_owned(),
            backups: backups(
                &History::of_cluster_state(policy),
                &policy.backup.clone().unwrap_or_default(),
                now,
            ),
            standby: None,
        });
    }
    all
}

fn backups(history: &History, options: &BackupOptions, now: Timestamp) -> Option<Backups> {
    (is_scheduled(options) || history.saved().is_some()).then(|| Backups {
        age: now.since(history.saved().unwrap_or(history.since)),
        overdue: now.since(history.wanted_at(options).unwrap_or(now)),
        is_failing: is_scheduled(options)
            && !(history.status.error.is_empty() && history.status.retention_error.is_empty()),
    })
}
