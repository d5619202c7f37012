//! Copies of volumes. Each is a volume of its own, with its own ID, so that an order for one can never reach another.
//!
//! A copy takes a volume's place when the two exchange their IDs and nodes. The name, and so every job that mounts it, leads to
//! exactly one of them at each revision.

use quorate_model::{
    Invalid, Node, Task, TaskState,
    stack::STACK_LABEL,
    volume::{MAX_ID, MAX_NAME, check_name, normalize},
};
use quorate_proto::{
    agent::{ImageVolume, NodeVolume},
    common::{CopyOf, CopyRole},
};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{
    Demand,
    groups::Group,
    image_volumes,
    locations::{self, claims},
    placement::new_id,
    reports,
    standby::former,
    storage_of, unavailable, wrong_state,
};
use crate::{
    ErrorKind, Rejection, Resource as _, State,
    apply::Transaction,
    feature::{AgentFeatures as _, Feature},
    pb::{NodeStorage, VolumeRecord},
};

/// The copies of a volume that have this role.
pub fn of<'a>(
    state: &'a State,
    volume: &'a NodeVolume,
    role: CopyRole,
) -> impl Iterator<Item = &'a VolumeRecord> + use<'a> {
    let candidates = state.list::<VolumeRecord>(&format!("{}/{}.", volume.namespace, volume.name));
    candidates.filter(move |record| {
        record.spec().copy.as_ref().is_some_and(|copy| copy.volume == volume.name && copy.role() == role)
    })
}

/// Whether a copy of a location cannot take its place, because its node has other data there.
#[must_use]
pub fn is_occupied(copy: &VolumeRecord) -> bool {
    copy.nodes.values().any(|one| one.occupied)
}

/// Why a node cannot take copies of these volumes. Otherwise, the bytes that would remain free.
///
/// # Errors
/// A phrase that follows the node's name.
pub fn room(state: &State, volumes: &[&NodeVolume], node: &Node) -> Result<u64, String> {
    if !node.takes_tasks() {
        return Err("accepts no new tasks".to_owned());
    }
    if !node.facts.has(Feature::VolumeCopies) || state.get::<NodeStorage>(node.name.as_str()).is_none() {
        return Err("needs Docker and a current agent".to_owned());
    }
    for volume in volumes.iter().filter(|volume| !volume.location.is_empty()) {
        if !node.facts.has(Feature::ProtectedPaths) {
            return Err(format!("needs a newer agent for {}", volume.location));
        }
        let mut here =
            of(state, volume, CopyRole::Standby).filter(|copy| copy.home() == Some(node.name.as_str()));
        if here.any(is_occupied) {
            return Err(format!("has other data in {}, which is not empty", volume.location));
        }
    }
    let copies = volumes.iter().map(|volume| new_copy(state, volume, CopyRole::Incoming));
    Demand::of_new(copies).room(state, node)
}

/// Has `node` create an empty copy of each volume, and returns their names.
pub(super) fn create(
    tx: &mut Transaction<'_>,
    volumes: &[&NodeVolume],
    node: &str,
    role: CopyRole,
) -> Result<Vec<String>, Rejection> {
    let state = &*tx.state;
    let missing = || Rejection::new(ErrorKind::NodeNotFound, format!("there is no node {node}"));
    let destination = super::node(state, node).ok_or_else(missing)?;
    room(state, volumes, destination).map_err(|why| wrong_state(format!("node {node} {why}")))?;
    let copies: Vec<VolumeRecord> = volumes.iter().map(|volume| new_copy(state, volume, role)).collect();
    for (volume, copy) in volumes.iter().zip(copies.iter().map(VolumeRecord::spec)) {
        require_replaceable(volume)?;
        require_outermost(state, volume)?;
        // Commands of one log entry share their revision, and so would their IDs.
        let is_deleted = |storage: &NodeStorage| storage.deleting.iter().any(|one| one.id == copy.id);
        let is_taken = volume.id == copy.id || state.volume(&copy.namespace, &copy.name).is_some();
        if is_taken || state.list::<NodeStorage>("").any(is_deleted) {
            return Err(Rejection::new(ErrorKind::Conflict, "the volume has only just changed: try again"));
        }
        if copy.id.len() > MAX_ID {
            return Err(wrong_state(format!("the name of volume {} is too long for a copy", volume.name)));
        }
    }
    let names = copies.iter().map(|copy| copy.spec().name.clone()).collect();
    Demand::of_new(copies).commit(tx, Some(node));
    Ok(names)
}

/// Refuses a copy of a path that would replace a part of another record's data, or hide it.
fn require_outermost(state: &State, volume: &NodeVolume) -> Result<(), Rejection> {
    let NodeVolume { namespace, name, location, .. } = volume;
    let has_data = |record: &&VolumeRecord| record.written && !record.nodes.is_empty();
    let own = state.volume(namespace, name).filter(has_data);
    if location.is_empty() || own.is_some_and(|own| locations::holder(state, own).is_none()) {
        return Ok(());
    }
    let mut others = locations::overlapping(state, namespace, location).filter(has_data);
    others.find(|other| other.spec().name != *name).map_or(Ok(()), |other| {
        let other = &other.spec().location;
        Err(wrong_state(format!("{location} shares data with {other}: restore it under another name")))
    })
}

/// Makes `volume` the location or the volume of an image that a backup describes, so that jobs find it.
#[must_use]
pub fn as_saved(volume: NodeVolume, location: &str, image: Option<&ImageVolume>) -> NodeVolume {
    let image = image.map(|image| ImageVolume {
        engine_name: anonymous_name(&format!("{}/{}", volume.namespace, volume.id)),
        task_id: 0,
        ..image.clone()
    });
    NodeVolume { location: location.to_owned(), image, ..volume }
}

/// Checks what a backup says about the volume `name`, before [`as_saved`].
///
/// # Errors
/// No volume of this name can be that.
pub fn check_saved(name: &str, location: &str, image: Option<&ImageVolume>) -> Result<(), Invalid> {
    let saved = as_saved(NodeVolume::default(), location, image);
    if saved.image.as_ref().is_some_and(|image| !location.is_empty() || !image_volumes::is_valid(image)) {
        return Err(Invalid::new("image", format!("the backup describes volume {name} wrongly")));
    }
    if location.is_empty() {
        return Ok(());
    }
    if let Some(why) = claims::malformed(location, true) {
        return Err(Invalid::new("location", why));
    }
    if !location.starts_with('/') {
        check_name("location", location, 2 * MAX_NAME)?;
    }
    if normalize(location) != location || !locations::may_replace(&saved, name) {
        return Err(Invalid::new("location", format!("volume {name} cannot stand for {location}")));
    }
    Ok(())
}

/// What is set aside is named by its ID, which must therefore be free.
pub(super) fn require_replaceable(volume: &NodeVolume) -> Result<(), Rejection> {
    if volume.name != volume.id {
        return Ok(());
    }
    let name = &volume.name;
    Err(wrong_state(format!(
        "volume {name} needs a name of its own first: quorate volume promote NAME --copy {name}"
    )))
}

fn new_copy(state: &State, volume: &NodeVolume, role: CopyRole) -> VolumeRecord {
    with_id(state, volume, role, new_id(state, &volume.name))
}

/// An empty copy that has no node and no synchronous disk yet.
pub(super) fn with_id(state: &State, volume: &NodeVolume, role: CopyRole, id: String) -> VolumeRecord {
    let image = volume.image.clone().map(|image| ImageVolume {
        engine_name: anonymous_name(&format!("{}/{id}", volume.namespace)),
        task_id: 0,
        ..image
    });
    let blank = NodeVolume { id, image, role_changed_ms: 0, accepted_ms: 0, disk: None, ..volume.clone() };
    let mut copy = as_copy(state, &blank, role, state.applied().index.0);
    // It may become a volume that does not exist yet.
    copy.labels.clone_from(&volume.labels);
    VolumeRecord { volume: Some(copy), created_ms: state.now().as_millis(), ..VolumeRecord::default() }
}

/// A name like those that the engine gives the volumes of images.
fn anonymous_name(id: &str) -> String {
    [0, 1].map(|seed| format!("{:032x}", xxh3_128_with_seed(id.as_bytes(), seed))).concat()
}

/// Later than the last change even if a new cluster's clock is behind.
fn role_stamp(state: &State, volume: &NodeVolume) -> u64 {
    state.now().as_millis().max(volume.role_changed_ms.saturating_add(1))
}

/// A copy belongs to no stack, so that removing one does not delete what was set aside.
pub(super) fn as_copy(state: &State, volume: &NodeVolume, role: CopyRole, set: u64) -> NodeVolume {
    let original = volume.copy.as_ref().map_or(&volume.name, |copy| &copy.volume);
    let mut labels = volume.labels.clone();
    labels.remove(STACK_LABEL);
    NodeVolume {
        name: volume.id.clone(),
        copy: Some(CopyOf { volume: original.clone(), role: role.into(), set }),
        role_changed_ms: role_stamp(state, volume),
        stack: String::new(),
        labels,
        seed_id: String::new(),
        superseded_ms: 0,
        ..volume.clone()
    }
}

/// Makes `copy` the volume `name`. What had that name becomes a copy with `role`, whose name is returned.
pub(super) fn swap(
    tx: &mut Transaction<'_>,
    name: &str,
    copy: VolumeRecord,
    role: CopyRole,
) -> Option<String> {
    let state = &*tx.state;
    let replaced = state.volume(&copy.spec().namespace, name).cloned();
    let inherited = replaced.as_ref().unwrap_or(&copy);
    let labels = inherited.spec().labels.clone();
    let volume = NodeVolume {
        name: name.to_owned(),
        copy: None,
        role_changed_ms: role_stamp(state, copy.spec()),
        stack: labels.get(STACK_LABEL).cloned().unwrap_or_default(),
        labels,
        seed_id: String::new(),
        superseded_ms: 0,
        ..copy.spec().clone()
    };
    let former_node = replaced.as_ref().and_then(VolumeRecord::home).map(str::to_owned);
    let promoted = VolumeRecord {
        written: !volume.location.is_empty(),
        volume: Some(volume),
        created_ms: inherited.created_ms,
        nodes: copy.nodes.clone(),
        backup: inherited.backup.clone(),
        ..VolumeRecord::default()
    };
    let aside = replaced.filter(|old| !old.nodes.is_empty()).map(|old| {
        let lost_at = old.home().and_then(|home| super::node(state, home)).filter(|node| !node.is_healthy());
        VolumeRecord {
            volume: Some(as_copy(state, old.spec(), role, state.applied().index.0)),
            created_ms: state.now().as_millis(),
            copied_ms: lost_at.map_or(state.now(), |node| node.status_since).as_millis(),
            nodes: old.nodes,
            ..VolumeRecord::default()
        }
    });
    tx.delete::<VolumeRecord>(&copy.key());
    tx.put(promoted.clone());
    claims::gather(tx, &promoted, former_node.as_deref());
    let aside = aside?;
    let aside_name = aside.spec().name.clone();
    tx.put(aside);
    Some(aside_name)
}

/// Leaves a copy to its user.
pub(super) fn keep(tx: &mut Transaction<'_>, copy: VolumeRecord) {
    tx.put(as_kept(tx.state, copy));
}

pub(super) fn as_kept(state: &State, copy: VolumeRecord) -> VolumeRecord {
    let set = copy.spec().copy.as_ref().map_or(0, |of| of.set);
    // Former data shows its last moment as the volume until it is updated.
    let copied_ms = if copy.has_former_data { copy.spec().superseded_ms } else { copy.copied_ms };
    VolumeRecord {
        volume: Some(as_copy(state, copy.spec(), CopyRole::Kept, set)),
        copied_ms,
        copy_error: String::new(),
        reusable: false,
        returned: false,
        has_former_data: false,
        sync_state: 0,
        ..copy
    }
}

/// Deletes a copy that is no longer needed, unless it may be the best data there is. Returns whether it was kept.
pub(super) fn release(tx: &mut Transaction<'_>, copy: VolumeRecord) -> bool {
    let state = &*tx.state;
    let original = copy.spec().copy.as_ref().and_then(|of| state.volume(&copy.spec().namespace, &of.volume));
    // A failed disk may still be readable, but its copy can have writes that it lacks.
    let is_intact =
        |original| unavailable(state, original).is_none() && !super::standby::has_failed_disk(original);
    let is_redundant = original.is_some_and(is_intact);
    let has_data = copy.nodes.values().any(|one| one.created);
    // After a restore of the state, this is how a node says that the copy has become the volume.
    let is_disputed = copy.nodes.values().any(|one| !one.error.is_empty() && !one.occupied);
    // What has been at its path stays there. The record tells the node that this data is the cluster's own.
    let was_at_path = !copy.spec().location.is_empty()
        && copy.spec().role() != Some(CopyRole::Standby)
        && !former::is_retired(&copy)
        && copy.copied_ms > 0;
    let predates_emptying = copy.emptied_ms > 0;
    let is_kept = has_data && (!is_redundant || is_disputed || was_at_path || predates_emptying);
    if is_kept {
        keep(tx, copy);
    } else {
        erase(tx, &copy);
    }
    is_kept
}

/// Releases the standby copies of a volume, and the retired copies that were to become some.
pub(super) fn release_standby(tx: &mut Transaction<'_>, volume: &NodeVolume) {
    let retired = former::of(tx.state, volume).filter(|copy| former::is_retired(copy));
    let copies: Vec<VolumeRecord> = of(tx.state, volume, CopyRole::Standby).chain(retired).cloned().collect();
    for copy in copies {
        release(tx, copy);
    }
}

/// Whether it is a location whose files are there only while its synchronous disk is mounted.
#[must_use]
pub fn is_path_on_disk(volume: &NodeVolume) -> bool {
    volume.disk.is_some() && volume.copy.is_none() && !volume.location.is_empty()
}

/// Deletes a record, and orders its nodes to delete the data. At a location, they delete only what a copy has replaced.
///
/// The files of a path outlive its record. Those on a synchronous disk would go with that, and so become a kept copy.
pub(super) fn erase(tx: &mut Transaction<'_>, record: &VolumeRecord) {
    if is_path_on_disk(record.spec()) {
        tx.delete::<VolumeRecord>(&record.key());
        return keep(tx, VolumeRecord { copied_ms: tx.state.now().as_millis(), ..record.clone() });
    }
    let state = &*tx.state;
    let knows_it = |node: &&String| {
        record.spec().location.is_empty()
            || (locations::is_understood(state, node) && reports::is_kept_by_agent(state, record))
    };
    let order = NodeVolume { frees_location: former::frees_location(state, record), ..record.spec().clone() };
    for node in record.nodes.keys().filter(knows_it).collect::<Vec<_>>() {
        let mut storage = storage_of(tx.state, node);
        storage.deleting.push(order.clone());
        tx.put(storage);
    }
    tx.delete::<VolumeRecord>(&record.key());
}

/// Stops the placed tasks of a volume's group. Their successors run wherever the volumes are by then.
///
/// A task that waits out a back-off is stopped too, because its failures say nothing about the data that follows.
pub(super) fn stop_tasks(tx: &mut Transaction<'_>, namespace: &str, name: &str) -> Result<(), Rejection> {
    let tasks = Group::containing(tx.state, namespace, name).tasks(tx.state);
    let backs_off = |task: &Task| tx.state.has(Feature::Handovers) && task.not_before > tx.state.now();
    let stopped = tasks.iter().filter(|task| task.is_live() && (task.node.is_some() || backs_off(task)));
    let ids: Vec<_> = stopped.map(|task| task.id).collect();
    let unfinished: Vec<_> = tasks.iter().map(|task| task.id).collect();
    crate::fencing::stranded::record(tx, &unfinished);
    crate::apply::task::set_desired(tx.state, tx.edit, TaskState::Shutdown, &ids, tx.events).map(drop)
}
