//! The backups and restores of a stack.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::Timestamp;
use quorate_wire::api::{OmittedData, RestoreStackResponse, StackBackup, StackRestore, VolumeBackup};
use quorate_wire::common::{VolumeTransfer, moment};

use crate::render::table::{Align, Column, Keep, column};
use crate::render::volume_transfer::{self, note, short_id};
use crate::render::words::{ago, or_none, printable, since};

pub(crate) const COLUMNS: &[Column<StackBackup>] = &[
    column("id", "ID", Align::Left, Keep::Always, |one, _| short_id(&backup(one).id).into()),
    column("time", "TIME", Align::Left, Keep::Always, |one, _| time(&backup(one)).into()),
    column("age", "AGE", Align::Right, Keep::Always, |one, now| ago(backup(one).time.as_ref(), now)),
    column("cluster", "CLUSTER", Align::Left, Keep::Always, |one, _| {
        or_none(&printable(&backup(one).cluster)).into()
    }),
    column("data", "DATA", Align::Left, Keep::Shorten(12), |one, _| data(one).into()),
    column("note", "NOTE", Align::Left, Keep::Always, |one, _| or_none(&note(&backup(one))).into()),
];

fn backup(one: &StackBackup) -> VolumeBackup {
    one.backup.clone().unwrap_or_default()
}

fn time(backup: &VolumeBackup) -> String {
    or_none(&backup.time.as_ref().map(|time| moment(time).to_string()).unwrap_or_default())
}

fn data(one: &StackBackup) -> String {
    printable(&one.data.join(", "))
}

/// The volumes of a transfer, with each path in place of its volume's name.
pub(crate) fn volumes(transfer: &VolumeTransfer, paths: &BTreeMap<String, String>) -> String {
    let names = transfer.names().map(|name| paths.get(name).map_or(name, String::as_str));
    printable(&Vec::from_iter(names).join(", "))
}

/// How a transfer has ended, or how to wait for it.
pub(crate) fn outcome(transfer: &VolumeTransfer, paths: &BTreeMap<String, String>) -> String {
    let mut shown = transfer.clone();
    // The advice for a running transfer has a command, which needs the name.
    for volume in shown.volumes.iter_mut().filter(|_| !transfer.is_active()) {
        if let Some(path) = paths.get(&volume.name) {
            volume.name = printable(path);
        }
    }
    volume_transfer::outcome(&shown)
}

/// `left out: /mnt/nas: it is shared storage`
pub(crate) fn omission(data: &OmittedData) -> String {
    printable(&format!("left out: {}: {}", data.name, data.reason))
}

/// A line for each backup that is restored, and for what is left out.
pub(crate) fn restore_plan(plan: &RestoreStackResponse, now: Timestamp) -> String {
    let line = |restore: &StackRestore| {
        let source = restore.source.clone().unwrap_or_default();
        let backup = backup(&source);
        let age = since(backup.time.as_ref(), now, moment);
        let note = note(&backup);
        let remark = if note.is_empty() { note } else { format!("; {note}") };
        let id = short_id(&backup.id);
        let made = time(&backup);
        format!(
            "restore {} on {} from backup {id} of {made} ({age} old{remark})",
            data(&source),
            restore.node
        )
    };
    Vec::from_iter(plan.restores.iter().map(line).chain(plan.omitted.iter().map(omission))).join("\n")
}

/// What the user must agree to: that data is replaced, or that it comes from another cluster.
pub(crate) fn question(stack: &str, plan: &RestoreStackResponse) -> Option<String> {
    let backups: Vec<VolumeBackup> =
        plan.restores.iter().filter_map(|restore| restore.source.as_ref()).map(backup).collect();
    let foreign = backups.iter().filter(|backup| backup.of_other_cluster);
    let clusters: BTreeSet<String> = foreign.map(|backup| printable(&backup.cluster)).collect();
    let replaces_data = plan.restores.iter().any(|restore| restore.replaces_data);
    if clusters.is_empty() && !replaces_data {
        return None;
    }
    let oldest = backups.iter().min_by_key(|backup| backup.time.as_ref().map(moment))?;
    let origin = if clusters.is_empty() {
        String::new()
    } else {
        format!(" from another cluster, {},", Vec::from_iter(clusters).join(" and "))
    };
    let effect =
        if replaces_data { " Its services restart, and the current data is kept aside." } else { "" };
    Some(format!("Restore stack {stack}{origin} as of {}?{effect}", time(oldest)))
}

#[cfg(test)]
mod tests {
    use quorate_wire::common::timestamp;

    use super::*;

    #[test]
    fn only_replaced_or_foreign_data_needs_a_confirmation() {
        let ask = |of_other_cluster, replaces_data| {
            let time = Some(timestamp(Timestamp::EPOCH));
            let backup = VolumeBackup { cluster: "c1".into(), of_other_cluster, time, ..Default::default() };
            let source = Some(StackBackup { backup: Some(backup), ..Default::default() });
            let restores = vec![StackRestore { source, replaces_data, ..Default::default() }];
            question("shop", &RestoreStackResponse { restores, ..Default::default() })
        };
        assert_eq!(ask(false, false), None);
        assert!(ask(true, false).unwrap().contains("from another cluster, c1, as of 1970-01-01"));
        assert!(ask(false, true).unwrap().ends_with("kept aside."));
    }
}
