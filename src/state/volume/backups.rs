//! Starts backups and restores, and records their outcome.

pub mod targets;

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{
    InvalidList, Name,
    caps::{Cap, Usage},
    protection::check_rate,
    proto::timestamp,
    volume::{MAX_NAME, check_name, check_options},
};
use quorate_proto::{
    agent::NodeVolume,
    common::{
        BackupStatus, CopyRole, JobProtection, TargetCheck, TransferredVolume, VolumePolicy, VolumeTransfer,
        VolumeTransferKind as Kind, VolumeTransferPhase as Phase,
    },
};

use super::{
    copies,
    groups::Group,
    hostnames,
    moves::require_current_agent,
    placement::new_record,
    policies,
    transfers::{self, clip},
    wrong_state,
};
use crate::{
    ErrorKind, Receipt, Rejection, State,
    apply::Transaction,
    feature::Feature,
    pb::{BackupReport, BackupStart, RestoreStart, RestoredVolume, SavedBackup, backup_report::Outcome},
    stack::awaited_restore,
};

/// Bounds a record.
const MAX_WARNINGS: usize = 16;

/// The group of a volume, if it can be backed up now.
///
/// # Errors
/// Why it cannot.
pub fn readable_group<'a>(state: &'a State, namespace: &str, name: &str) -> Result<Group<'a>, Rejection> {
    let group = transfers::readable_group(state, namespace, name)?;
    // A backup of the rest would be the newest, and the next restore would take it.
    let awaited = group.names().find_map(|member| awaited_restore(state, state.volume(namespace, member)?));
    if let Some(why) = awaited {
        return Err(wrong_state(why));
    }
    require_current_agent(state, &group)?;
    policies::require_target(&policies::backup(state, namespace, &group), name)?;
    Ok(group)
}

pub(super) fn start(tx: &mut Transaction<'_>, start: &BackupStart) -> Result<Receipt, Rejection> {
    check_rate("limit_rate", start.limit_rate).map_err(|invalid| Rejection::Invalid(invalid.into()))?;
    let group = readable_group(tx.state, &start.namespace, &start.name)?;
    let names = group.volumes.iter().map(|record| record.spec().name.clone());
    let transfer = VolumeTransfer {
        namespace: start.namespace.clone(),
        kind: Kind::Backup.into(),
        volumes: names.map(|name| TransferredVolume { name, ..TransferredVolume::default() }).collect(),
        source_node: group.node().unwrap_or_default().to_owned(),
        limit_rate: start.limit_rate,
        verify: start.verify,
        init: start.init,
        scheduled: start.scheduled,
        ..VolumeTransfer::default()
    };
    Ok(transfers::begin(tx, transfer))
}

pub(super) fn succeed(tx: &mut Transaction<'_>, transfer: VolumeTransfer, saved: &SavedBackup) {
    record(tx, &transfer.namespace, transfer.names(), &Outcome::Saved(saved.clone()));
    let message = if saved.verified { "read back in full" } else { "" };
    let transfer = VolumeTransfer {
        backup_id: clip(&saved.id),
        pause_ms: saved.pause_ms,
        warnings: warnings(saved),
        ..transfer
    };
    transfers::enter(tx, transfer, Phase::Succeeded, message);
}

fn warnings(saved: &SavedBackup) -> Vec<String> {
    saved.warnings.iter().take(MAX_WARNINGS).map(|text| clip(text)).collect()
}

pub(super) fn record_failure(tx: &mut Transaction<'_>, transfer: &VolumeTransfer, reason: &str) {
    record(tx, &transfer.namespace, transfer.names(), &Outcome::Failed(reason.to_owned()));
}

pub(super) fn report(tx: &mut Transaction<'_>, report: &BackupReport) {
    let Some(outcome) = &report.outcome else { return };
    if !report.names.is_empty() {
        return record(tx, &report.namespace, report.names.iter().map(String::as_str), outcome);
    }
    let Some(mut policy) = policies::of_namespace(tx.state, &report.namespace).cloned() else { return };
    update(policy.cluster_state_status.get_or_insert_default(), outcome, tx.state);
    tx.put::<VolumePolicy>(policy);
}

fn record<'a>(
    tx: &mut Transaction<'_>,
    namespace: &str,
    names: impl Iterator<Item = &'a str>,
    outcome: &Outcome,
) {
    for name in names {
        let Some(mut volume) = tx.state.volume(namespace, name).cloned() else { continue };
        update(volume.backup.get_or_insert_default(), outcome, tx.state);
        tx.put(volume);
    }
}

fn update(status: &mut BackupStatus, outcome: &Outcome, state: &State) {
    let now = Some(timestamp(state.now()));
    match outcome {
        Outcome::Saved(saved) => {
            // What was verified or pruned in another repository says nothing about this one.
            if status.location != saved.location {
                status.location = clip(&saved.location);
                status.verify_time = None;
                status.prune_time = None;
                status.retention_error.clear();
            }
            status.backup_id = clip(&saved.id);
            status.backup_time = Some(timestamp(Timestamp::from_millis(state.limit_past(saved.time_ms))));
            status.verify_time = if saved.verified { now } else { status.verify_time };
            status.attempt_time = now;
            status.error.clear();
            status.staged = saved.staged;
            status.pause_ms = saved.pause_ms;
            status.warnings = warnings(saved);
            status.check.iter_mut().for_each(|check| check.error.clear());
        }
        Outcome::Failed(reason) => {
            status.attempt_time = now;
            status.error = clip(reason);
            // The attempt may have come far enough, and have left doubts about the repository.
            status.staged = true;
            status.verify_time = None;
        }
        Outcome::Retained(pruned) => {
            status.prune_time = if *pruned { now } else { status.prune_time };
            status.retention_error.clear();
        }
        Outcome::RetentionFailed(reason) => status.retention_error = clip(reason),
        Outcome::Discarded(_) => status.staged = false,
        Outcome::Checked(check) => {
            status.check = Some(TargetCheck {
                settings_hash: check.settings_hash,
                check_time: now,
                error: clip(&check.error),
                warning: clip(&check.warning),
            });
        }
        Outcome::JobSettings(settings) => {
            status.job_settings = Some(settings.clone()).filter(|one| *one != JobProtection::default());
        }
    }
}

/// What the copy for a restored volume is made like: the volume if it exists, or else what was backed up.
#[must_use]
pub fn model_of(state: &State, namespace: &str, restored: &RestoredVolume) -> NodeVolume {
    let options = restored.options.clone().unwrap_or_default();
    let as_saved = || {
        let record = new_record(state, (namespace, &restored.name), &options, &restored.stack);
        // No volume has this ID.
        let volume = NodeVolume { id: String::new(), ..record.spec().clone() };
        copies::as_saved(volume, &restored.location, restored.image.as_ref())
    };
    state.volume(namespace, &restored.name).map_or_else(as_saved, |record| record.spec().clone())
}

pub(super) fn start_restore(tx: &mut Transaction<'_>, start: &RestoreStart) -> Result<Receipt, Rejection> {
    let RestoreStart { namespace, volumes, node, .. } = start;
    let state = &*tx.state;
    let mut out = InvalidList::default();
    out.0.extend(Name::parse("namespace", namespace).err());
    out.0.extend(check_rate("limit_rate", start.limit_rate).err());
    let names: BTreeSet<&str> = volumes.iter().map(|volume| volume.name.as_str()).collect();
    if names.is_empty() || names.len() < volumes.len() {
        out.push("volumes", "must name each volume once");
    }
    for volume in volumes {
        out.0.extend(check_name("name", &volume.name, MAX_NAME).err());
        out.0.extend(check_name("name in the backup", &volume.name_in_backup, MAX_NAME).err());
        out.0.extend(copies::check_saved(&volume.name, &volume.location, volume.image.as_ref()).err());
        check_options("", &volume.options.clone().unwrap_or_default(), &mut out);
    }
    out.into_result().map_err(Rejection::Invalid)?;
    transfers::require_few(volumes.len())?;
    let replicas: Vec<_> = volumes.iter().flat_map(|volume| volume.hostnames.clone()).collect();
    hostnames::check(state, namespace, &replicas)?;
    names.iter().try_for_each(|name| check_restorable(state, start, &names, name))?;
    tx.check_room(namespace, Usage::of(Cap::Volumes, volumes.len() as u64))?;

    let models: Vec<NodeVolume> = volumes.iter().map(|one| model_of(tx.state, namespace, one)).collect();
    let is_synchronous = models.iter().any(|model| model.disk.is_some());
    if is_synchronous {
        super::disks::require_support(tx.state, node)?;
    }
    let copies = copies::create(tx, &Vec::from_iter(&models), node, CopyRole::Incoming)?;
    if is_synchronous {
        super::disks::create(tx, namespace, &copies, None);
    }
    let pair = |(volume, copy): (&RestoredVolume, String)| TransferredVolume {
        name: volume.name.clone(),
        copy,
        name_in_backup: volume.name_in_backup.clone(),
        hostnames: volume.hostnames.clone(),
    };
    let transfer = VolumeTransfer {
        namespace: namespace.clone(),
        kind: Kind::Restore.into(),
        volumes: volumes.iter().zip(copies).map(pair).collect(),
        node: node.clone(),
        limit_rate: start.limit_rate,
        backup_id: clip(&start.backup_id),
        repository: start.repository.clone(),
        source: start.source.clone(),
        ..VolumeTransfer::default()
    };
    Ok(transfers::begin(tx, transfer))
}

fn check_restorable(
    state: &State,
    start: &RestoreStart,
    names: &BTreeSet<&str>,
    name: &str,
) -> Result<(), Rejection> {
    let namespace = &start.namespace;
    transfers::require_idle(state, namespace, name)?;
    if let Some(existing) = state.volume(namespace, name).map(|record| record.spec()) {
        if start.only_new {
            return Err(Rejection::new(
                ErrorKind::AlreadyExists,
                format!("volume {namespace}/{name} already exists"),
            ));
        }
        if existing.copy.is_some()
            || existing.shared
            || !existing.driver.is_empty()
            || (!existing.location.is_empty() && !state.has(Feature::ProtectedPaths))
        {
            return Err(wrong_state(format!(
                "volume {name} cannot be restored in place: restore it under another name"
            )));
        }
    }
    let group = Group::containing(state, namespace, name);
    let Some(home) = group.node().filter(|home| *home != start.node) else { return Ok(()) };
    let left_behind =
        group.volumes.iter().map(|record| &record.spec().name).find(|one| !names.contains(one.as_str()));
    let lacking =
        left_behind.map(|other| format!("its tasks also mount volume {other}, which the backup lacks"));
    // A node that is gone holds nothing back: its data is lost anyway.
    let obstacle = lacking.or_else(|| group.immovable(state)).filter(|_| super::is_ready(state, home));
    obstacle.map_or(Ok(()), |why| Err(wrong_state(format!("volume {name} must stay on node {home}: {why}"))))
}

/// Sets the volumes' data aside, and restarts their tasks on what was restored.
pub(super) fn finish_restore(
    tx: &mut Transaction<'_>,
    mut transfer: VolumeTransfer,
) -> Result<(), Rejection> {
    let restored = transfers::copies_of(tx.state, &transfer)?;
    let message = match transfers::group(tx.state, &transfer).unfenced_tasks(tx.state).join(", ").as_str() {
        "" => String::new(),
        tasks => format!("if the old node is only cut off, it still runs {tasks}"),
    };
    for name in transfer.names() {
        copies::stop_tasks(tx, &transfer.namespace, name)?;
        // Promoting one of them would bring back what the user has replaced.
        if let Some(volume) = tx.state.volume(&transfer.namespace, name).map(|record| record.spec().clone()) {
            copies::release_standby(tx, &volume);
        }
    }
    for volume in &transfer.volumes {
        hostnames::store(tx.state, &transfer.namespace, &volume.hostnames);
    }
    transfers::swap_all(tx, &mut transfer, restored, CopyRole::Kept);
    for name in transfer.names().filter(|_| transfer.source.is_some()) {
        let Some(mut volume) = tx.state.volume(&transfer.namespace, name).cloned() else { continue };
        volume.backup.get_or_insert_default().restored.clone_from(&transfer.source);
        tx.put(volume);
    }
    transfers::enter(tx, transfer, Phase::Succeeded, &message);
    Ok(())
}
