//! The steps of a move.
//!
//! The source is the volume until the switch, and the destination afterwards. Between the freeze and the switch no task runs or
//! is placed, so the two are equal then.

use std::collections::BTreeSet;

use quorate_model::{Drain, Job, Node, Task, TaskState, protection::check_rate};
use quorate_proto::{
    agent::NodeVolume,
    common::{
        CopyRole, SyncState, TransferredVolume, VolumeTransfer, VolumeTransferKind as Kind,
        VolumeTransferPhase as Phase,
    },
};

use super::{
    copies, disks,
    groups::{self, Group},
    transfers::{self, copies_of, enter, stale},
    wrong_state,
};
use crate::{
    Change, ErrorKind, Object, Receipt, Rejection, State,
    apply::Transaction,
    feature::{AgentFeatures as _, Feature},
    pb::{DeploymentStatus, DiskPair, MoveStart, VolumeRecord},
    tables::event,
};

/// The group of a volume, if it can leave its node.
///
/// # Errors
/// Why it cannot.
pub fn movable_group<'a>(state: &'a State, namespace: &str, name: &str) -> Result<Group<'a>, Rejection> {
    let group = transfers::readable_group(state, namespace, name)?;
    if let Some(why) = group.immovable(state) {
        return Err(wrong_state(format!("volume {name} cannot leave its node: {why}")));
    }
    require_current_agent(state, &group)?;
    Ok(group)
}

pub(super) fn require_current_agent(state: &State, group: &Group<'_>) -> Result<(), Rejection> {
    match group.node().and_then(|home| super::node(state, home)) {
        Some(node) if !node.facts.has(Feature::VolumeCopies) => {
            Err(wrong_state(format!("the agent of node {} cannot copy volumes: upgrade it", node.name)))
        }
        _ => Ok(()),
    }
}

pub(super) fn start(tx: &mut Transaction<'_>, start: &MoveStart) -> Result<Receipt, Rejection> {
    let MoveStart { namespace, name, node, limit_rate, conversion } = start;
    check_rate("limit_rate", *limit_rate).map_err(|invalid| Rejection::Invalid(invalid.into()))?;
    let group = movable_group(tx.state, namespace, name)?;
    let source_node = group.node().unwrap_or_default().to_owned();
    if source_node == *node && conversion.is_none() {
        return Err(wrong_state(format!("volume {name} is already on node {node}")));
    }
    let reused = reused(tx.state, start, &group);
    let new_disk = new_disk(tx.state, start, &group)?;
    let volumes: Vec<NodeVolume> = group.volumes.iter().map(|record| record.spec().clone()).collect();
    let names = match reused {
        Some(names) => names,
        None => {
            let names = copies::create(tx, &Vec::from_iter(&volumes), node, CopyRole::Incoming)?;
            if let Some(NewDisk { standby_node }) = new_disk {
                disks::create(tx, namespace, &names, standby_node.as_deref());
            }
            names
        }
    };
    let pair = |(volume, copy): (NodeVolume, String)| TransferredVolume {
        name: volume.name,
        copy,
        ..Default::default()
    };
    let transfer = VolumeTransfer {
        namespace: namespace.clone(),
        kind: Kind::Move.into(),
        volumes: volumes.into_iter().zip(names).map(pair).collect(),
        source_node,
        node: node.clone(),
        limit_rate: *limit_rate,
        ..VolumeTransfer::default()
    };
    Ok(transfers::begin(tx, transfer))
}

/// The standby copies that a move switches to. Those that a conversion finds on its node are of the wrong kind.
fn reused<'a>(state: &'a State, start: &MoveStart, group: &Group<'a>) -> Option<Vec<String>> {
    let set = super::standby::reusable(state, group, &start.node).filter(|_| start.conversion.is_none())?;
    Some(set.names())
}

/// The synchronous disk that a move fills. Its standby is in sync before the switch, so the data is never without one.
struct NewDisk {
    standby_node: Option<String>,
}

fn new_disk<'a>(
    state: &'a State,
    start: &MoveStart,
    group: &Group<'a>,
) -> Result<Option<NewDisk>, Rejection> {
    let is_wanted = disks::is_wanted(state, &start.namespace, group);
    let standby_node = match &start.conversion {
        Some(conversion) if conversion.standby_node.is_empty() == is_wanted => return Err(stale()),
        Some(conversion) if is_wanted => Some(conversion.standby_node.clone()),
        None if is_wanted && disks::is_used_by(group) => {
            let pair = disks::of_group(state, group);
            let former = pair.iter().flat_map(|pair| pair.standby.iter().chain(&pair.primary));
            let can_stay = |name: &&String| {
                let is_able = |node: &Node| node.takes_tasks() && disks::obstacle(state, node).is_none();
                **name != start.node && super::node(state, name).is_some_and(is_able)
            };
            former.map(|disk| &disk.node).find(can_stay).cloned()
        }
        _ => return Ok(None),
    };
    // A standby that exists needs no room for another disk.
    if reused(state, start, group).is_none() {
        disks::require_support(state, &start.node)?;
    }
    Ok(Some(NewDisk { standby_node }))
}

/// The pair with the disk that a move's copies are on: a new one, or the group's own if its standby takes over.
#[must_use]
pub fn destination_pair<'a>(state: &'a State, transfer: &VolumeTransfer) -> Option<&'a DiskPair> {
    disks::of_volume(state, state.volume(&transfer.namespace, &transfer.volumes.first()?.copy)?.spec())
}

/// Whether a move's copies are on a synchronous standby that may lack writes.
fn has_stale_copies(state: &State, transfer: &VolumeTransfer) -> bool {
    let mut copies = transfer.volumes.iter().filter_map(|one| state.volume(&transfer.namespace, &one.copy));
    copies.any(|copy| matches!(copy.sync_state(), SyncState::Stale | SyncState::Syncing))
}

/// Why a move that has not switched can no longer succeed.
#[must_use]
pub fn outdated(state: &State, transfer: &VolumeTransfer, group: &Group<'_>) -> Option<String> {
    let members = group.volumes.iter().map(|record| record.spec());
    let has_copy = |(volume, moved): (&NodeVolume, &TransferredVolume)| {
        let copy = state.volume(&transfer.namespace, &moved.copy);
        volume.name == moved.name && copy.is_some_and(|copy| copy.spec().size_bytes == volume.size_bytes)
    };
    let is_unchanged =
        group.volumes.len() == transfer.volumes.len() && members.zip(&transfer.volumes).all(has_copy);
    let changed = || "the volumes of the tasks changed during the move: move them again".to_owned();
    group.immovable(state).or_else(|| (!is_unchanged).then(changed))
}

/// Why the tasks of a move must not be stopped yet.
#[must_use]
pub fn freeze_obstacle(state: &State, transfer: &VolumeTransfer, group: &Group<'_>) -> Option<String> {
    let tasks = group.placed_tasks(state);
    let of_job = |job: &&Job| {
        let own: Vec<&Task> =
            tasks.iter().copied().filter(|task| task.job == job.id && task.is_live()).collect();
        let first = own.first()?;
        let spec = job.spec()?;
        let name = &job.name;
        if spec.kind.is_batch() {
            return Some(format!("waiting for task {} of the batch {name} to end", first.id));
        }
        if state.deployment(job).is_some_and(|deployment| deployment.status() == DeploymentStatus::Running) {
            return Some(format!("waiting for the deployment of job {name} to end"));
        }
        let is_stopping_job =
            |other: &VolumeTransfer| other.is_active() && other.jobs.iter().any(|one| one == name.as_str());
        if transfers::of_namespace(state, &transfer.namespace).any(is_stopping_job) {
            return Some(format!("waiting for another replica of job {name} to finish its move"));
        }
        exceeds_budget(state, job, &own)
            .then(|| format!("waiting for the other replicas of job {name} to be ready"))
    };
    group.jobs.iter().find_map(of_job)
}

/// Whether stopping `moving` would leave fewer replicas ready than the job's updates may.
fn exceeds_budget(state: &State, job: &Job, moving: &[&Task]) -> bool {
    let Some(spec) = job.spec() else { return false };
    let moving_slots: BTreeSet<_> = moving.iter().map(|task| task.slot).collect();
    let others = state.tasks_of(job.id).filter(|task| !moving_slots.contains(&task.slot));
    let ready: BTreeSet<_> = others.filter(|task| state.is_ready(task)).map(|task| task.slot).collect();
    let desired = state.desired_count(job);
    // Replicas that share a volume can only move together.
    let may_stop = (spec.update_policy().budget(desired) as usize).max(moving_slots.len());
    moving.iter().any(|task| state.is_ready(task)) && ready.len() + may_stop < desired as usize
}

pub(super) fn freeze(tx: &mut Transaction<'_>, mut transfer: VolumeTransfer) -> Result<(), Rejection> {
    let state = &*tx.state;
    let group = transfers::group(state, &transfer);
    if let Some(why) =
        outdated(state, &transfer, &group).or_else(|| freeze_obstacle(state, &transfer, &group))
    {
        return Err(Rejection::new(ErrorKind::Conflict, why));
    }
    let tasks = group.tasks(state);
    let serves = |job: &&&Job| {
        let is_service = job.spec().is_some_and(|spec| !spec.kind.is_batch());
        is_service && tasks.iter().any(|task| task.job == job.id && task.is_live())
    };
    transfer.jobs = group.jobs.iter().filter(serves).map(|job| job.name.to_string()).collect();
    transfer.interruptions += 1;
    copies::stop_tasks(tx, &transfer.namespace, transfer.names().next().unwrap_or_default())?;
    set_frozen(tx, &transfer, true);
    enter(tx, transfer, Phase::Finishing, "stopping the tasks");
    Ok(())
}

fn set_frozen(tx: &mut Transaction<'_>, transfer: &VolumeTransfer, frozen: bool) {
    for name in transfer.names() {
        if let Some(record) = tx.state.volume(&transfer.namespace, name).cloned() {
            tx.put(VolumeRecord { frozen, ..record });
        }
    }
}

/// Lets the tasks start on the source again.
pub(super) fn unfreeze(tx: &mut Transaction<'_>, transfer: &VolumeTransfer) {
    set_frozen(tx, transfer, false);
    let Some(source) = super::node(tx.state, &transfer.source_node) else { return };
    let Some(drain) = source.drain.clone().filter(|drain| !drain.readmits_pinned) else { return };
    let drain = Some(Drain { readmits_pinned: true, ..drain });
    let node = Node { drain, changed: tx.edit.at, ..source.clone() };
    let node = tx.state.put_node(node);
    tx.events.push(event(tx.edit.at, Change::Updated, Object::Node(node)));
}

pub(super) fn thaw(tx: &mut Transaction<'_>, transfer: VolumeTransfer, reason: &str) {
    unfreeze(tx, &transfer);
    enter(tx, VolumeTransfer { jobs: Vec::new(), ..transfer }, Phase::Copying, reason);
}

pub(super) fn switch(tx: &mut Transaction<'_>, mut transfer: VolumeTransfer) -> Result<(), Rejection> {
    let state = &*tx.state;
    let group = transfers::group(state, &transfer);
    let is_outdated = outdated(state, &transfer, &group).is_some() || has_stale_copies(state, &transfer);
    if is_outdated || !group.placed_tasks(state).is_empty() {
        return Err(stale());
    }
    let copies = copies_of(state, &transfer)?;
    transfers::swap_all(tx, &mut transfer, copies, CopyRole::Retired);
    enter(tx, transfer, Phase::Starting, "starting the tasks");
    Ok(())
}

/// The task that the destination has refused, if none has started there or still may.
#[must_use]
pub fn refused_task<'a>(state: &'a State, transfer: &VolumeTransfer, group: &Group<'a>) -> Option<&'a Task> {
    // Going back to those would give up whatever they lack.
    let destination = super::node(state, &transfer.node).filter(|_| !has_stale_copies(state, transfer))?.id;
    let is_new = |task: &&Task| task.node == Some(destination) && task.changed.0 >= transfer.phase_revision;
    let of_jobs = group.jobs.iter().flat_map(|job| state.tasks_of(job.id)).map(AsRef::as_ref);
    let tasks: Vec<&Task> = of_jobs.filter(is_new).collect();
    // An init container writes before its task has started.
    let never_ran = |task: &&Task| {
        task.status.state == TaskState::Rejected
            && state.spec_of(task).is_some_and(|spec| spec.containers.len() == 1)
    };
    // Without the first attempt, the history of a task that did run may have been removed.
    tasks.iter().copied().find(|task| task.attempt == 0).filter(|_| tasks.iter().all(never_ran))
}

pub(super) fn undo(
    tx: &mut Transaction<'_>,
    mut transfer: VolumeTransfer,
    reason: &str,
) -> Result<(), Rejection> {
    let state = &*tx.state;
    refused_task(state, &transfer, &transfers::group(state, &transfer)).ok_or_else(stale)?;
    let sources = copies_of(state, &transfer)?;
    // After a swap of roles, both disks have the same files, so deleting the destination's could reach the source's too.
    let is_swap = sources.iter().all(|source| source.sync_state() == SyncState::InSync);
    let role = if is_swap { CopyRole::Standby } else { CopyRole::Incoming };
    transfers::swap_all(tx, &mut transfer, sources, role);
    // That is the situation before the switch again.
    transfer.set_phase(Phase::Finishing);
    transfers::fail(tx, transfer, reason);
    Ok(())
}

pub(super) fn succeed(tx: &mut Transaction<'_>, transfer: VolumeTransfer) -> Result<(), Rejection> {
    let mut kept = Vec::new();
    for source in copies_of(tx.state, &transfer)? {
        let name = source.spec().name.clone();
        kept.extend(super::standby::former::release_source(tx, source).then_some(name));
    }
    let message = if kept.is_empty() {
        String::new()
    } else {
        format!("{} keeps {}", transfer.source_node, kept.join(", "))
    };
    enter(tx, transfer, Phase::Succeeded, &message);
    Ok(())
}

/// The groups that a drain moves off a node.
#[must_use]
pub fn to_drain<'a>(state: &'a State, node: &str) -> Vec<Group<'a>> {
    let here = state.list::<VolumeRecord>("").filter(|record| record.home() == Some(node));
    let namespaces: BTreeSet<&str> = here.map(|record| record.spec().namespace.as_str()).collect();
    let groups = namespaces.into_iter().flat_map(|namespace| groups::of_namespace(state, namespace));
    groups.filter(|group| group.node() == Some(node) && !group.belongs_to_node()).collect()
}

/// Whether the drain of a node must wait for volumes.
pub(crate) fn hold_up_drain(state: &State, node: &Node, drain: &Drain) -> bool {
    let name = node.name.as_str();
    let is_leaving =
        |one: &VolumeTransfer| one.is_active() && one.kind() == Kind::Move && one.source_node == name;
    let returns = |task: &Task| state.pinned_node(task) == Some(node.id);
    state.list::<VolumeTransfer>("").any(is_leaving)
        || (drain.admits_pinned_task() && state.unplaced().any(|task| returns(task)))
        || (drain.move_volumes && !to_drain(state, name).is_empty())
}
