//! Moves, backups and restores of volumes.

use quorate_model::quantity::memory;
use quorate_wire::api::VolumeBackup;
use quorate_wire::common::{
    VolumeTransfer, VolumeTransferKind as Kind, VolumeTransferPhase as Phase, moment,
};

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, column};
use super::words::{ago, job_name, or_none, percent, printable, word};

/// As in restic's own listings.
const SHORT_ID: usize = 8;

pub(crate) const COLUMNS: &[Column<VolumeTransfer>] = &[
    column("kind", "KIND", Align::Left, Keep::Always, |one, _| kind(one).into()),
    column("volumes", "VOLUMES", Align::Left, Keep::Shorten(12), |one, _| volumes(one).into()),
    column("phase", "PHASE", Align::Left, Keep::Always, |one, _| {
        Cell::from(phase(one)).tint(match one.phase() {
            Phase::Succeeded => Tint::Good,
            Phase::Failed => Tint::Bad,
            Phase::Unspecified | Phase::Copying | Phase::Finishing | Phase::Starting => Tint::Warn,
        })
    }),
    column("from", "FROM", Align::Left, Keep::Until(1), |one, _| or_none(&one.source_node).into()),
    column("to", "TO", Align::Left, Keep::Always, |one, _| or_none(&one.node).into()),
    column("age", "AGE", Align::Right, Keep::Until(2), |one, now| ago(one.start_time.as_ref(), now)),
    column("message", "MESSAGE", Align::Left, Keep::Shorten(16), |one, _| progress(one).into()),
];

pub(crate) const BACKUPS: &[Column<VolumeBackup>] = &[
    column("id", "ID", Align::Left, Keep::Always, |one, _| short_id(&one.id).into()),
    column("time", "TIME", Align::Left, Keep::Always, |one, _| {
        or_none(&one.time.as_ref().map(|time| moment(time).to_string()).unwrap_or_default()).into()
    }),
    column("age", "AGE", Align::Right, Keep::Always, |one, now| ago(one.time.as_ref(), now)),
    column("volumes", "VOLUMES", Align::Left, Keep::Shorten(12), |one, _| {
        printable(&one.volumes.join(", ")).into()
    }),
    column("note", "NOTE", Align::Left, Keep::Always, |one, _| or_none(&note(one)).into()),
];

/// Why a restore would not take a backup by default, if there is a reason.
pub(crate) fn note(backup: &VolumeBackup) -> String {
    let notes = [
        backup
            .of_other_cluster
            .then(|| format!("of another cluster {}", backup.cluster).trim_end().to_owned()),
        backup.of_earlier_volume.then(|| "of an earlier volume".to_owned()),
        backup.unverified.then(|| "unverified".to_owned()),
        (!backup.empty_volumes.is_empty())
            .then(|| format!("empty or emptied: {}", backup.empty_volumes.join(", "))),
    ];
    printable(&Vec::from_iter(notes.into_iter().flatten()).join("; "))
}

/// How long a backup has paused containers.
pub(super) fn pause(pause_ms: u64) -> String {
    format!("paused for {pause_ms} ms")
}

pub(crate) fn short_id(id: &str) -> String {
    printable(id).chars().take(SHORT_ID).collect()
}

fn kind(transfer: &VolumeTransfer) -> String {
    word(transfer.kind().as_str_name(), "VOLUME_TRANSFER_KIND")
}

fn phase(transfer: &VolumeTransfer) -> String {
    word(transfer.phase().as_str_name(), "VOLUME_TRANSFER_PHASE")
}

fn volumes(transfer: &VolumeTransfer) -> String {
    Vec::from_iter(transfer.volumes.iter().map(|volume| job_name(&transfer.namespace, &volume.name)))
        .join(", ")
}

/// A name by which commands find the transfer.
pub(crate) fn first_volume(transfer: &VolumeTransfer) -> String {
    format!("{}/{}", transfer.namespace, transfer.volumes.first().map_or("", |volume| &volume.name))
}

/// `move of pgdata to n2`
pub(crate) fn title(transfer: &VolumeTransfer) -> String {
    let subject = format!("{} of {}", kind(transfer), volumes(transfer));
    if transfer.kind() == Kind::Move { format!("{subject} to {}", transfer.node) } else { subject }
}

/// What the transfer is doing, or how it has ended.
pub(crate) fn step(transfer: &VolumeTransfer) -> String {
    if transfer.message.is_empty() { phase(transfer) } else { printable(&transfer.message) }
}

/// `copying, 1GiB of 2GiB (50%)`
pub(crate) fn progress(transfer: &VolumeTransfer) -> String {
    let VolumeTransfer { copied_bytes: copied, total_bytes: total, .. } = *transfer;
    let is_copying = matches!(transfer.phase(), Phase::Copying | Phase::Finishing) && copied > 0;
    let step = step(transfer);
    if !is_copying {
        step
    } else if total >= copied {
        format!("{step}, {} of {} ({}%)", memory(copied), memory(total), percent(copied, total))
    } else {
        format!("{step}, {}", memory(copied))
    }
}

/// The result of a command that has started, awaited or cancelled the transfer.
pub(crate) fn outcome(transfer: &VolumeTransfer) -> String {
    let title = title(transfer);
    match transfer.phase() {
        Phase::Succeeded => {
            let backup = (!transfer.backup_id.is_empty())
                .then(|| format!(", backup {}", short_id(&transfer.backup_id)));
            let remark = (!transfer.message.is_empty()).then(|| format!("; {}", step(transfer)));
            let pause = transfer.pause_ms.map(|pause_ms| format!("; {}", pause(pause_ms)));
            let warnings = transfer.warnings.iter().map(|text| format!("\n  warning: {}", printable(text)));
            let rest = String::from_iter([backup, remark, pause].into_iter().flatten().chain(warnings));
            format!("{title}: succeeded{rest}")
        }
        Phase::Failed => format!("{title}: {}", step(transfer)),
        _ => format!(
            "{title}: started; to wait for it: quorate volume transfers --wait {}",
            first_volume(transfer)
        ),
    }
}
