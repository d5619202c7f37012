//! Per-slot volumes whose data the application replicates itself, so that one replica can be rebuilt from the others.

use quorate_model::{JobId, JobSpec, Slot, VolumeOptions};

use super::{CopyRole, NodeVolume, copies, groups::Group, new_id, standby, transfers};
use crate::{
    ErrorKind, Rejection, State,
    apply::Transaction,
    pb::{ReplicaRebuild, VolumeRecord},
};

/// The slot of `spec` that has the volume `name` as a replicated one, and the options of its request.
fn request_for<'a>(spec: &'a JobSpec, name: &str) -> Option<(Slot, &'a VolumeOptions)> {
    let slot = Slot(name.rsplit_once('.')?.1.parse().ok()?);
    let request = spec.replicated_volumes().find(|request| request.name(spec, slot) == name)?;
    Some((slot, request.options))
}

/// How `spec` requests the volume `name`, if its application replicates that.
#[must_use]
pub fn options_of<'a>(spec: &'a JobSpec, name: &str) -> Option<&'a VolumeOptions> {
    request_for(spec, name).map(|(_, options)| options)
}

/// Whether other replicas have all the data of a group.
#[must_use]
pub fn covers(group: &Group<'_>) -> bool {
    let specs = || group.jobs.iter().filter_map(|job| job.spec()).filter(|spec| spec.kind.width() > 1);
    let is_replicated = |name: &str| specs().any(|spec| request_for(spec, name).is_some());
    group.names().next().is_some() && group.names().all(is_replicated)
}

/// The nodes that have replicated volumes of the job's other replicas.
pub(super) fn peer_nodes<'a>(state: &'a State, spec: &JobSpec, slot: Slot) -> Vec<&'a str> {
    let is_of_peer = |record: &&VolumeRecord| {
        let owner = request_for(spec, &record.spec().name);
        owner.is_some_and(|(other, _)| other != slot && other.0 < spec.kind.width())
    };
    let prefix = format!("{}/{}.", spec.namespace, spec.name);
    state.list::<VolumeRecord>(&prefix).filter(is_of_peer).filter_map(VolumeRecord::home).collect()
}

/// Whether `node` has another replica of the group's data.
#[must_use]
pub fn has_peer_on(state: &State, group: &Group<'_>, node: &str) -> bool {
    group.jobs.iter().filter_map(|job| job.spec()).any(|spec| {
        let owner = group.names().find_map(|name| request_for(spec, name));
        owner.is_some_and(|(slot, _)| peer_nodes(state, spec, slot).contains(&node))
    })
}

fn records<'a>(state: &'a State, spec: &JobSpec, slot: Slot) -> Vec<&'a VolumeRecord> {
    let names = spec.replicated_volumes().map(|request| request.name(spec, slot));
    let mut records = Vec::from_iter(names.filter_map(|name| state.volume(spec.namespace.as_str(), &name)));
    // Two requests may name one volume.
    records.sort_by(|one, other| one.spec().name.cmp(&other.spec().name));
    records.dedup();
    records
}

/// A node that is only down may return with the data.
fn is_gone(state: &State, record: &VolumeRecord) -> bool {
    standby::is_lost(record) || record.home().is_some_and(|home| super::node(state, home).is_none())
}

/// How many of the other replicas are ready, and have their data.
fn ready_peers(state: &State, spec: &JobSpec, slot: Slot) -> usize {
    let Some(job) = state.job_named(&spec.namespace, &spec.name) else { return 0 };
    let is_intact = |record: &&VolumeRecord| !is_gone(state, record);
    // The tasks of a slot with a volume of its own never overlap.
    let ready = state.tasks_of(job.id).filter(|task| task.slot != slot && state.is_ready(task));
    ready.filter(|task| records(state, spec, task.slot).iter().all(is_intact)).count()
}

/// Whether a drain may stop this replica without a successor, because a majority is ready without it.
#[must_use]
pub fn is_dispensable(state: &State, spec: &JobSpec, slot: Slot) -> bool {
    spec.replicates_data() && 2 * ready_peers(state, spec, slot) > spec.kind.width() as usize
}

/// Whether the data of a replica is gone, and the others can provide it again.
#[must_use]
pub fn can_rebuild(state: &State, spec: &JobSpec, slot: Slot) -> bool {
    let records = records(state, spec, slot);
    if slot.0 >= spec.kind.width() || !records.iter().any(|record| is_gone(state, record)) {
        return false;
    }
    let is_busy = |record: &&VolumeRecord| {
        let volume = record.spec();
        transfers::active(state, &volume.namespace, &volume.name).is_some()
            || crate::stack::awaited_restore(state, record).is_some()
    };
    // Empty replicas must never be a majority, which could agree that there is no data.
    let has_enough_peers = 2 * ready_peers(state, spec, slot) >= spec.kind.width() as usize;
    has_enough_peers && !records.iter().any(is_busy)
}

/// Gives a replica empty volumes without a node. The old ones become kept copies, in case their disk turns up.
pub(super) fn rebuild(tx: &mut Transaction<'_>, rebuild: &ReplicaRebuild) -> Result<(), Rejection> {
    let state = &*tx.state;
    let slot = Slot(rebuild.slot);
    let job = state.job(JobId(rebuild.job)).filter(|job| job.status.wants_tasks());
    let Some(spec) = job.and_then(|job| job.spec()).filter(|spec| can_rebuild(state, spec, slot)) else {
        return Err(Rejection::new(ErrorKind::Conflict, "the state changed after this was planned"));
    };
    // All of them, because a log without its tables is of no use.
    let volumes = Vec::from_iter(records(state, spec, slot).into_iter().map(|record| record.spec().clone()));
    for old in volumes {
        copies::stop_tasks(tx, &old.namespace, &old.name)?;
        copies::release_standby(tx, &old);
        let empty = NodeVolume { id: new_id(tx.state, &old.name), accepted_ms: 0, ..old.clone() };
        let record = VolumeRecord { volume: Some(empty), ..VolumeRecord::default() };
        copies::swap(tx, &old.name, record, CopyRole::Kept);
    }
    Ok(())
}
