//! Starts the backups or restores of a stack together, and keeps tasks off the volumes that await a restore.

use quorate_model::recorded::placement as recorded;
use quorate_model::{
    InvalidList, Name,
    caps::{Cap, Usage},
    volume::{MAX_NAME, check_name, check_options},
};
use quorate_proto::common::{VolumeTransfer, VolumeTransferKind};

use crate::{
    Receipt, Rejection, State,
    apply::Transaction,
    pb::{HeldVolume, RestoreHold, StackTransfers, VolumeOperation, VolumeRecord, volume_operation::Action},
    volume::{self, transfers},
};

/// Why no task may start on a volume, if it awaits a restore.
#[must_use]
pub fn awaited_restore(state: &State, record: &VolumeRecord) -> Option<String> {
    let hold = record.restore_hold();
    if hold == RestoreHold::Unspecified {
        return None;
    }
    let volume = record.spec();
    let subject =
        if volume.location.is_empty() { format!("volume {}", volume.name) } else { volume.location.clone() };
    let transfer = transfers::active(state, &volume.namespace, &volume.name);
    if transfer.is_some_and(|transfer| transfer.kind() == VolumeTransferKind::Restore) {
        return Some(recorded::restoring(&subject));
    }
    (hold == RestoreHold::UntilRestored).then(|| {
        format!(
            "{}: repeat quorate compose restore, or start without its data after quorate volume rm --force {}",
            recorded::restore_failed(&subject),
            volume.name
        )
    })
}

/// The transfers that the log entry at `revision` has started.
#[must_use]
pub fn transfers_started_at(state: &State, namespace: &str, revision: u64) -> Vec<VolumeTransfer> {
    let suffix = format!(".{revision}");
    transfers::of_namespace(state, namespace).filter(|one| one.id.ends_with(&suffix)).cloned().collect()
}

pub(super) fn start(tx: &mut Transaction<'_>, start: &StackTransfers) -> Result<Receipt, Rejection> {
    // Any of them may be rejected.
    tx.atomically(|draft| {
        for held in &start.holds {
            hold(draft, start, held)?;
        }
        let backups = start.backups.iter().cloned().map(Action::StartBackup);
        let restores = start.restores.iter().cloned().map(Action::StartRestore);
        for action in backups.chain(restores) {
            volume::apply(draft, &VolumeOperation { action: Some(action) })?;
        }
        Ok(Receipt::Done)
    })
}

/// The hold ends when the restored copy takes the record's place.
fn hold(tx: &mut Transaction<'_>, start: &StackTransfers, held: &HeldVolume) -> Result<(), Rejection> {
    let mut record = match tx.state.volume(&start.namespace, &held.name) {
        Some(record) => record.clone(),
        None => placeholder(tx, start, held)?,
    };
    // A record from this log entry has the ID that its copy is about to get. No node has heard of it yet.
    let volume = record.volume.get_or_insert_default();
    if volume.id == volume::new_id(tx.state, &held.name) {
        volume.id.push('h');
    }
    record.restore_hold = held.hold;
    tx.put(record);
    Ok(())
}

fn placeholder(
    tx: &mut Transaction<'_>,
    start: &StackTransfers,
    held: &HeldVolume,
) -> Result<VolumeRecord, Rejection> {
    let options = held.options.clone().unwrap_or_default();
    let mut out = InvalidList::default();
    out.0.extend(Name::parse("namespace", &start.namespace).err());
    out.0.extend(check_name("name", &held.name, MAX_NAME).err());
    check_options("", &options, &mut out);
    out.into_result().map_err(Rejection::Invalid)?;
    tx.check_room(&start.namespace, Usage::of(Cap::Volumes, 1))?;
    let mut record = volume::new_record(tx.state, (&start.namespace, &held.name), &options, &start.stack);
    record.volume.get_or_insert_default().image.clone_from(&held.image);
    Ok(record)
}
