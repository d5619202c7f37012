//! The policies for backups and standby copies.

use quorate_base::Timestamp;
use quorate_model::protection::{is_scheduled, scope, standby_interval};
use quorate_wire::common::{BackupOptions, StandbyOptions, VolumePolicy};

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, column};
use super::volume::backup_age;
use super::words::{NONE, or_none, printable};

pub(crate) const COLUMNS: &[Column<VolumePolicy>] = &[
    column("scope", "FOR", Align::Left, Keep::Always, |one, _| scope(one).into()),
    column("schedule", "SCHEDULE", Align::Left, Keep::Always, |one, _| {
        or_none(&schedule(&backup(one))).into()
    }),
    column("keep", "KEEP", Align::Left, Keep::Until(1), |one, _| or_none(&retention(&backup(one))).into()),
    column("standby", "STANDBY", Align::Left, Keep::Always, |one, _| {
        or_none(&one.standby.as_ref().map(standby).unwrap_or_default()).into()
    }),
    column("state", "CLUSTER STATE", Align::Left, Keep::Shorten(14), cluster_state),
    column("target", "TARGET", Align::Left, Keep::Shorten(16), |one, _| {
        or_none(&printable(&backup(one).target)).into()
    }),
];

fn backup(policy: &VolumePolicy) -> BackupOptions {
    policy.backup.clone().unwrap_or_default()
}

fn schedule(options: &BackupOptions) -> String {
    if is_scheduled(options) {
        printable(format!("{} {}", options.schedule, options.time_zone).trim_end())
    } else if options.disabled {
        "off".to_owned()
    } else {
        String::new()
    }
}

fn retention(options: &BackupOptions) -> String {
    let keep = options.keep.unwrap_or_default();
    let rules = [
        (keep.last, "last"),
        (keep.hourly, "hourly"),
        (keep.daily, "daily"),
        (keep.weekly, "weekly"),
        (keep.monthly, "monthly"),
        (keep.yearly, "yearly"),
    ];
    Vec::from_iter(
        rules.iter().filter(|(count, _)| *count > 0).map(|(count, rule)| format!("{count} {rule}")),
    )
    .join(", ")
}

fn standby(options: &StandbyOptions) -> String {
    let is_synchronous = options.sync && !options.disabled;
    match standby_interval(options) {
        _ if is_synchronous && options.auto_promote => "synchronous, promoted automatically".to_owned(),
        _ if is_synchronous => "synchronous".to_owned(),
        Some(_) if options.auto_promote => {
            format!("every {}, promoted up to {}", options.every, options.max_age)
        }
        Some(_) => format!("every {}", options.every),
        None if options.disabled => "off".to_owned(),
        None => String::new(),
    }
}

fn cluster_state(policy: &VolumePolicy, now: Timestamp) -> Cell {
    match &policy.cluster_state_status {
        _ if !policy.cluster_state => NONE.into(),
        Some(status) if !status.error.is_empty() => {
            Cell::from(format!("failed: {}", printable(&status.error))).tint(Tint::Bad)
        }
        Some(status) => backup_age(status, now),
        None => "not yet".into(),
    }
}
