//! Decides what the leader does next about moves, standby copies and backups.
//!
//! These are no [`crate::Reconciler`]s, because most of their steps are copies between nodes instead of commands.

pub mod backups;
pub mod coverage;
pub mod destination;
pub mod drain;
pub mod ideal_disks;
pub mod mirror;
pub mod moves;
pub mod orders;
pub mod standby;
pub mod steps;

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{Job, Name};
use quorate_state::{
    State,
    pb::VolumeRecord,
    volume::{
        VolumePolicy,
        groups::{self, Group},
    },
};

/// The time of a decision.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// The leader's clock.
    pub now: Timestamp,
    /// When this leader began. Deadlines count no earlier time, because nodes may have had nobody to report to.
    pub takeover: Timestamp,
}

/// The groups with data that a policy may apply to, or that have leftovers of one. Each comes with its namespace.
#[must_use]
pub fn protected(view: &State) -> Vec<(&str, Group<'_>)> {
    let namespaces: BTreeSet<&str> =
        view.list::<VolumeRecord>("").map(|record| record.spec().namespace.as_str()).collect();
    let of_namespace =
        |namespace| protected_in(view, namespace).into_iter().map(move |group| (namespace, group));
    namespaces.into_iter().flat_map(of_namespace).collect()
}

/// Those of one namespace.
#[must_use]
pub fn protected_in<'a>(view: &'a State, namespace: &str) -> Vec<Group<'a>> {
    let mut groups = configured_in(view, namespace);
    groups.retain(|group| !group.volumes.is_empty());
    groups
}

/// The same, with the groups that have no data yet. Finding groups is skipped where nothing is protected.
#[must_use]
pub fn configured_in<'a>(view: &'a State, namespace: &str) -> Vec<Group<'a>> {
    let Ok(name) = namespace.parse::<Name>() else { return Vec::new() };
    let prefix = format!("{namespace}/");
    let is_leftover = |record: &VolumeRecord| {
        record.spec().copy.is_some()
            || record.spec().disk.is_some()
            || record.backup.as_ref().is_some_and(|status| status.staged || status.job_settings.is_some())
    };
    let has_settings = |job: &Job| {
        let options = job.spec().map(|spec| &spec.job_options);
        // The promise of an earlier version may have left fences.
        options.is_some_and(|options| options.backup.is_some() || options.standby.is_some())
            || job.specs.values().any(|spec| spec.promises_data())
    };
    let is_protected = view.list::<VolumePolicy>(&prefix).next().is_some()
        || view.list::<VolumeRecord>(&prefix).any(is_leftover)
        || view.jobs_by_name(Some(&name), None).any(|job| has_settings(job));
    if is_protected { groups::of_namespace(view, namespace) } else { Vec::new() }
}

/// The name that stands for a group.
#[must_use]
pub fn first_name<'a>(group: &'a Group<'_>) -> &'a str {
    group.names().next().unwrap_or_default()
}
