//! What moves, backups and restores have in common: their records, their steps and their end.

use quorate_model::{proto::timestamp, task::cut};
use quorate_proto::common::{
    CopyRole, VolumeTransfer, VolumeTransferKind as Kind, VolumeTransferPhase as Phase,
};

use super::{backups, copies, groups::Group, moves, not_found, wrong_state};
use crate::{
    ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{TransferCancel, TransferStep, TransferStepKind as Step, VolumeRecord},
};

/// How many ended transfers of each kind a volume keeps. A client that waits for one must still find it.
const KEPT: usize = 3;
const MAX_MESSAGE_BYTES: usize = 1024;
/// Bounds a record, and the files that an agent holds open.
const MAX_VOLUMES: usize = 64;

impl Resource for VolumeTransfer {
    const KIND: u32 = 53;

    fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.id)
    }
}

/// The transfers of a namespace.
pub fn of_namespace<'a>(
    state: &'a State,
    namespace: &str,
) -> impl Iterator<Item = &'a VolumeTransfer> + use<'a> {
    state.list::<VolumeTransfer>(&format!("{namespace}/"))
}

/// The transfer that is working on a volume or on its copy of that name.
#[must_use]
pub fn active<'a>(state: &'a State, namespace: &str, name: &str) -> Option<&'a VolumeTransfer> {
    let mut unfinished = of_namespace(state, namespace).filter(|transfer| transfer.is_active());
    unfinished.find(|transfer| transfer.volumes.iter().any(|one| one.name == name || one.copy == name))
}

/// The group of a transfer's volumes, as it is now.
#[must_use]
pub fn group<'a>(state: &'a State, transfer: &VolumeTransfer) -> Group<'a> {
    Group::containing(state, &transfer.namespace, transfer.names().next().unwrap_or_default())
}

/// The word for a kind of transfer.
#[must_use]
pub fn noun(kind: Kind) -> &'static str {
    match kind {
        Kind::Move => "move",
        Kind::Backup => "backup",
        Kind::Restore => "restore",
        Kind::Unspecified => "transfer",
    }
}

/// A node's or a program's text as it is stored.
#[must_use]
pub fn clip(text: &str) -> String {
    cut(text, MAX_MESSAGE_BYTES).replace(char::is_control, " ")
}

pub(super) fn require_idle(state: &State, namespace: &str, name: &str) -> Result<(), Rejection> {
    let Some(transfer) = active(state, namespace, name) else { return Ok(()) };
    let message = format!(
        "a {} of volume {namespace}/{name} is in progress: wait for it, or run quorate volume cancel",
        noun(transfer.kind())
    );
    Err(Rejection::new(ErrorKind::InUse, message))
}

pub(super) fn require_few(count: usize) -> Result<(), Rejection> {
    if count > MAX_VOLUMES {
        return Err(wrong_state(format!(
            "{count} volumes are mounted together: at most {MAX_VOLUMES} can be copied"
        )));
    }
    Ok(())
}

/// The group of a volume, if it can be read and no transfer is working on it.
pub(super) fn readable_group<'a>(
    state: &'a State,
    namespace: &str,
    name: &str,
) -> Result<Group<'a>, Rejection> {
    let record = state.volume(namespace, name).ok_or_else(|| not_found(namespace, name))?;
    if let Some(copy) = &record.spec().copy {
        return Err(wrong_state(format!("volume {name} is a copy of volume {}: name that one", copy.volume)));
    }
    if let Some(why) = super::locations::unprotected(state, record) {
        return Err(wrong_state(why));
    }
    let group = Group::containing(state, namespace, name);
    group.names().try_for_each(|member| require_idle(state, namespace, member))?;
    require_few(group.volumes.len())?;
    let mut members = std::iter::once(record).chain(group.volumes.iter().copied());
    let obstacle = group.uncopyable().or_else(|| members.find_map(|one| super::unavailable(state, one)));
    obstacle.map_or(Ok(group), |why| Err(wrong_state(why)))
}

/// Stores a new transfer, and forgets old ones.
pub(super) fn begin(tx: &mut Transaction<'_>, mut transfer: VolumeTransfer) -> Receipt {
    let state = &*tx.state;
    let first = transfer.names().next().unwrap_or_default().to_owned();
    let mut ended: Vec<&VolumeTransfer> =
        of_namespace(state, &transfer.namespace).filter(|one| !one.is_active()).collect();
    ended.sort_by_key(|one| std::cmp::Reverse(one.phase_revision));
    let is_alike = |one: &&VolumeTransfer| one.kind == transfer.kind && one.names().any(|name| name == first);
    let is_orphaned =
        |one: &&VolumeTransfer| one.names().all(|name| state.volume(&one.namespace, name).is_none());
    let superseded = ended.iter().copied().filter(is_alike).skip(KEPT - 1);
    let orphaned = ended.iter().copied().filter(is_orphaned).skip(KEPT);
    let forgotten: Vec<String> = superseded.chain(orphaned).map(Resource::key).collect();
    for key in forgotten {
        tx.delete::<VolumeTransfer>(&key);
    }

    transfer.id = format!("{first}.{}", tx.edit.at);
    transfer.start_time = Some(timestamp(tx.state.now()));
    let key = transfer.key();
    enter(tx, transfer, Phase::Copying, "");
    Receipt::Resource { key, version: 0, unchanged: false }
}

pub(super) fn enter(tx: &mut Transaction<'_>, transfer: VolumeTransfer, phase: Phase, message: &str) {
    tx.put(VolumeTransfer {
        phase: phase.into(),
        phase_time: Some(timestamp(tx.state.now())),
        phase_revision: tx.edit.at.0,
        message: clip(message),
        copied_bytes: 0,
        total_bytes: 0,
        ..transfer
    });
}

pub(crate) fn stale() -> Rejection {
    Rejection::new(ErrorKind::Conflict, "the volumes changed after this was planned")
}

/// The copy of each volume of a transfer.
pub(super) fn copies_of(state: &State, transfer: &VolumeTransfer) -> Result<Vec<VolumeRecord>, Rejection> {
    let copies = transfer.volumes.iter().map(|one| state.volume(&transfer.namespace, &one.copy).cloned());
    copies.collect::<Option<_>>().ok_or_else(stale)
}

/// Puts each copy in its volume's place. The transfer then names what they have replaced, which gets `role`.
pub(super) fn swap_all(
    tx: &mut Transaction<'_>,
    transfer: &mut VolumeTransfer,
    copies: Vec<VolumeRecord>,
    role: CopyRole,
) {
    for (volume, copy) in transfer.volumes.iter_mut().zip(copies) {
        volume.copy = copies::swap(tx, &volume.name, copy, role).unwrap_or_default();
    }
}

pub(super) fn step(tx: &mut Transaction<'_>, step: &TransferStep) -> Result<(), Rejection> {
    let found = tx.state.get::<VolumeTransfer>(&format!("{}/{}", step.namespace, step.id));
    let current = found.filter(|one| one.is_active() && one.phase_revision == step.phase_revision);
    let transfer = current.ok_or_else(stale)?.clone();
    match (step.kind(), transfer.kind(), transfer.phase()) {
        (Step::Progress, ..) => tx.put(VolumeTransfer {
            message: clip(&step.message),
            copied_bytes: step.copied_bytes,
            total_bytes: step.total_bytes,
            ..transfer
        }),
        (Step::Fail, Kind::Backup, _) => {
            backups::record_failure(tx, &transfer, &step.message);
            fail(tx, transfer, &step.message);
        }
        (Step::Fail, ..) => fail(tx, transfer, &step.message),
        (Step::Freeze, Kind::Move, Phase::Copying) => moves::freeze(tx, transfer)?,
        (Step::Thaw, Kind::Move, Phase::Finishing) => moves::thaw(tx, transfer, &step.message),
        (Step::Switch, Kind::Move, Phase::Finishing) => moves::switch(tx, transfer)?,
        (Step::Undo, Kind::Move, Phase::Starting) => moves::undo(tx, transfer, &step.message)?,
        (Step::Succeed, Kind::Move, Phase::Starting) => moves::succeed(tx, transfer)?,
        (Step::Succeed, Kind::Backup, _) => {
            backups::succeed(tx, transfer, step.saved.as_ref().ok_or_else(stale)?)
        }
        (Step::Succeed, Kind::Restore, _) => backups::finish_restore(tx, transfer)?,
        _ => return Err(stale()),
    }
    Ok(())
}

pub(super) fn cancel(tx: &mut Transaction<'_>, cancel: &TransferCancel) -> Result<Receipt, Rejection> {
    let TransferCancel { namespace, name } = cancel;
    let idle = || match tx.state.volume(namespace, name) {
        Some(_) => {
            wrong_state(format!("no move, backup or restore of volume {namespace}/{name} is in progress"))
        }
        None => not_found(namespace, name),
    };
    let transfer = active(tx.state, namespace, name).ok_or_else(idle)?.clone();
    let key = transfer.key();
    let reason = format!("cancelled by {}", tx.edit.by);
    if transfer.kind() == Kind::Backup {
        backups::record_failure(tx, &transfer, &reason);
    }
    fail(tx, transfer, &reason);
    Ok(Receipt::Resource { key, version: 0, unchanged: false })
}

/// Ends a transfer. The volumes stay where they are at this moment.
pub(super) fn fail(tx: &mut Transaction<'_>, transfer: VolumeTransfer, reason: &str) {
    if transfer.phase() == Phase::Finishing {
        moves::unfreeze(tx, &transfer);
    }
    let mut kept = Vec::new();
    for volume in &transfer.volumes {
        let Some(copy) = tx.state.volume(&transfer.namespace, &volume.copy).cloned() else { continue };
        let is_kept = match copy.spec().role() {
            Some(CopyRole::Incoming) if transfer.kind() == Kind::Restore => {
                copies::erase(tx, &copy);
                false
            }
            Some(CopyRole::Incoming) => copies::release(tx, copy),
            // A move has only borrowed it.
            Some(CopyRole::Standby) => false,
            _ => {
                copies::keep(tx, copy);
                true
            }
        };
        kept.extend(is_kept.then(|| volume.copy.clone()));
    }
    let VolumeTransfer { node, source_node, .. } = &transfer;
    let kept = kept.join(", ");
    let whereabouts = match (transfer.kind(), transfer.phase()) {
        (Kind::Move, Phase::Starting) => {
            format!("; the data is on {node}, and {source_node} keeps what it had as {kept}")
        }
        (Kind::Move, _) if kept.is_empty() => format!("; the data stays on {source_node}"),
        (Kind::Move, _) => {
            format!("; the data stays on {source_node}, and {node} keeps what it has got as {kept}")
        }
        _ => String::new(),
    };
    let message = format!("{}{whereabouts}", cut(reason, MAX_MESSAGE_BYTES / 2));
    enter(tx, transfer, Phase::Failed, &message);
}
