//! Writes the records of locations: creates them, gives them a node, and keeps those that share data together.

use std::sync::Arc;

use quorate_model::{
    InvalidList, JobSpec, Name, VolumeOptions,
    caps::{Cap, Usage},
    stack::STACK_LABEL,
    volume::{contains, is_system_path, name_part, normalize, overlaps},
};
use quorate_proto::agent::NodeVolume;

use super::{
    PREFIX, find, holder, is_understood, mounts, name_of, of_namespace, of_spec, overlapping, stands_for,
};
use crate::{
    Rejection, Resource as _, State,
    apply::Transaction,
    feature::Feature,
    pb::{VolumeCopy, VolumeLocate, VolumeRecord},
    volume::{
        self, copies,
        placement::{new_id, new_record},
        transfers,
    },
};

const MAX_LOCATION_BYTES: usize = 4096;

/// A record without a node for a location that jobs write.
fn new_location(state: &State, namespace: &str, location: &str, stack: &str) -> VolumeRecord {
    let mut record = new_record(state, (namespace, &name_of(location)), &VolumeOptions::default(), stack);
    record.volume.get_or_insert_default().location = normalize(location);
    VolumeRecord { written: true, ..record }
}

/// The reason why a text cannot be a location, if there is one.
pub(in crate::volume) fn malformed(location: &str, is_written: bool) -> Option<String> {
    if !(1..=MAX_LOCATION_BYTES).contains(&location.len()) {
        return Some(format!("must have 1 to {MAX_LOCATION_BYTES} bytes"));
    }
    (is_written && is_system_path(location))
        .then(|| format!("{location} belongs to its node, and is never copied"))
}

/// Applies a [`VolumeLocate`]. A location that has a node keeps it.
pub(in crate::volume) fn locate(tx: &mut Transaction<'_>, locate: &VolumeLocate) -> Result<(), Rejection> {
    let VolumeLocate { namespace, location, node, written, stack } = locate;
    let mut invalid = InvalidList::default();
    invalid.0.extend(Name::parse("namespace", namespace).err());
    if let Some(why) = malformed(location, *written) {
        invalid.push("location", why);
    }
    invalid.into_result().map_err(Rejection::Invalid)?;
    let location = if tx.state.has(Feature::ProtectedPaths) { normalize(location) } else { location.clone() };
    let name = format!("{PREFIX}{}", name_part(&location));
    let known =
        find(tx.state, namespace, &location).filter(|_| tx.state.has(Feature::ProtectedPaths)).cloned();
    if known.is_none() {
        if tx.state.volume(namespace, &name).is_some() {
            return Ok(());
        }
        tx.check_room(namespace, Usage::of(Cap::Volumes, 1))?;
    }
    let node = Some(node.as_str()).filter(|node| !node.is_empty());
    if *written {
        claim(tx, (namespace, &location), stack, node);
        return Ok(());
    }
    let record = known.unwrap_or_else(|| {
        let mut record = new_record(tx.state, (namespace, &name), &VolumeOptions::default(), "");
        record.volume.get_or_insert_default().location = location;
        record
    });
    store(tx, record, node);
    Ok(())
}

/// Records that a job of `stack` writes a normalized location.
fn claim(tx: &mut Transaction<'_>, (namespace, location): (&str, &str), stack: &str, node: Option<&str>) {
    let known = find(tx.state, namespace, location).cloned();
    if let Some(mut record) = known.clone().filter(|record| record.written) {
        if !stack.is_empty() && !is_deployed(tx.state, record.spec()) {
            let volume = record.volume.get_or_insert_default();
            stack.clone_into(&mut volume.stack);
            volume.labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
        }
        return store(tx, record, node);
    }
    // The new record may have another name, if the old one was spelled differently.
    if let Some(old) = &known {
        tx.delete::<VolumeRecord>(&old.key());
    }
    let home = known.as_ref().and_then(VolumeRecord::home).or(node);
    let record = new_location(tx.state, namespace, location, stack);
    store(tx, record, home);
}

/// Whether the stack that a volume belongs to has any job.
fn is_deployed(state: &State, volume: &NodeVolume) -> bool {
    let Ok(namespace) = volume.namespace.parse::<Name>() else { return false };
    !volume.stack.is_empty() && state.stack_jobs(&namespace, &volume.stack).next().is_some()
}

/// Stores a record, on `node` if it has none yet and awaits no restore.
fn store(tx: &mut Transaction<'_>, mut record: VolumeRecord, node: Option<&str>) {
    let state = &*tx.state;
    let node =
        node.filter(|_| record.nodes.is_empty() && crate::stack::awaited_restore(state, &record).is_none());
    if let Some(node) = node {
        record.nodes.insert(node.to_owned(), found_at(&record.spec().location));
        // An agent that is given the record reports when it has seen the path.
        let is_ordered = record.written && is_understood(state, node) && holder(state, &record).is_none();
        record.nodes.values_mut().for_each(|copy| copy.created = !is_ordered);
    }
    if state.get(&record.key()) != Some(&record) {
        tx.put(record.clone());
    }
    if node.is_some() {
        gather(tx, &record, node);
    }
}

fn found_at(location: &str) -> VolumeCopy {
    VolumeCopy { created: true, path: location.to_owned(), ..VolumeCopy::default() }
}

/// Takes along what lies within `outer`, which has just got its node after being on `former`.
pub(in crate::volume) fn gather(tx: &mut Transaction<'_>, outer: &VolumeRecord, former: Option<&str>) {
    let NodeVolume { namespace, location, name, .. } = outer.spec();
    let Some(home) = outer.home().filter(|_| outer.written) else { return };
    let is_beside = |record: &&VolumeRecord| {
        record.spec().name != *name && (record.nodes.is_empty() || record.home() == former)
    };
    let others = tx.state.list::<VolumeRecord>(&format!("{namespace}/")).filter(is_beside);
    let others: Vec<(String, VolumeRecord)> =
        others.filter_map(|record| Some((stands_for(record.spec())?, record.clone()))).collect();
    for (path, record) in others {
        let is_location = !record.spec().location.is_empty();
        let changes_node = record.home().is_some_and(|old| old != home);
        if !contains(location, &path) {
            // A wider path that is only read would draw its readers away from the data.
            if changes_node && is_location && !record.written && contains(&path, location) {
                tx.delete::<VolumeRecord>(&record.key());
            }
        } else if is_location {
            copies::release_standby(tx, record.spec());
            let nodes = [(home.to_owned(), found_at(&path))].into();
            tx.put(VolumeRecord {
                volume: record.volume,
                created_ms: record.created_ms,
                written: record.written,
                nodes,
                ..VolumeRecord::default()
            });
        } else if changes_node {
            // A bind-backed volume has no data of its own. A new ID keeps the old node's deletion from reaching it.
            copies::erase(tx, &record);
            let volume = NodeVolume { id: new_id(tx.state, &record.spec().name), ..record.spec().clone() };
            let nodes = [(home.to_owned(), VolumeCopy::default())].into();
            tx.put(VolumeRecord { volume: Some(volume), nodes, ..record });
        }
    }
}

/// Brings the records of a spec's locations up to date, for a task that is or will be on `node`.
pub(in crate::volume) fn bind(tx: &mut Transaction<'_>, spec: &JobSpec, node: &str) {
    let followed = of_spec(tx.state, spec).chain(mounts::records(tx.state, spec));
    let unbound: Vec<String> =
        followed.filter(|record| record.nodes.is_empty()).map(|record| record.key()).collect();
    for key in unbound {
        // An outer path may have taken it along.
        if let Some(record) = tx.state.get::<VolumeRecord>(&key).cloned() {
            store(tx, record, Some(node));
        }
    }
    settle(tx, spec, node);
}

/// Creates the records that a spec on `node` lacks, and drops those that it has given up.
pub(in crate::volume) fn settle(tx: &mut Transaction<'_>, spec: &JobSpec, node: &str) {
    for location in unclaimed(tx.state, spec, node) {
        claim(tx, (spec.namespace.as_str(), &location), &spec.job_options.stack, Some(node));
    }
    for record in given_up(tx.state, spec).into_iter().cloned().collect::<Vec<_>>() {
        copies::release_standby(tx, record.spec());
        copies::erase(tx, &record);
    }
}

/// The specs of a node's tasks for which [`settle`] has work, as after an upgrade.
pub(in crate::volume) fn unsettled(state: &State, name: &str) -> Vec<Arc<JobSpec>> {
    let Some(node) = volume::node(state, name).filter(|_| state.has(Feature::ProtectedPaths)) else {
        return Vec::new();
    };
    let live = state.tasks_on(node.id).filter(|task| task.is_live());
    let current =
        live.filter_map(|task| state.job(task.job).filter(|job| job.is_current(task.version))?.spec());
    let has_work =
        |spec: &&Arc<JobSpec>| !unclaimed(state, spec, name).is_empty() || !given_up(state, spec).is_empty();
    current.filter(has_work).cloned().collect()
}

/// The locations that a spec writes on `node`, that have no record as such, and that no record places elsewhere.
fn unclaimed(state: &State, spec: &JobSpec, node: &str) -> Vec<String> {
    let namespace = spec.namespace.as_str();
    let is_unclaimed = |location: &String| {
        let named = state.volume(namespace, &name_of(location));
        let is_free = named.is_none_or(|record| !record.written && record.spec().location == *location);
        let is_elsewhere = |record: &VolumeRecord| record.home().is_some_and(|home| home != node);
        is_free && !overlapping(state, namespace, location).any(is_elsewhere)
    };
    mounts::written(state, spec).into_iter().map(|one| one.location).filter(is_unclaimed).collect()
}

/// The records of the spec's stack that no job needs any more: those that the spec declares shared or scratch, and those
/// that it has narrowed to a path within them.
fn given_up<'a>(state: &'a State, spec: &JobSpec) -> Vec<&'a VolumeRecord> {
    let options = &spec.job_options;
    let written = mounts::written(state, spec);
    if written.is_empty() && options.shared_paths.is_empty() && options.scratch_paths.is_empty() {
        return Vec::new();
    }
    let is_given_up = |record: &&VolumeRecord| {
        let NodeVolume { namespace, name, location, stack, .. } = record.spec();
        let is_narrowed =
            written.iter().any(|one| one.location != *location && contains(location, &one.location));
        // The files on a synchronous disk would leave the path with their record.
        (spec.exemption(location).is_some() || (record.written && is_narrowed))
            && record.spec().disk.is_none()
            && (stack.is_empty() || *stack == options.stack)
            && transfers::active(state, namespace, name).is_none()
            && crate::stack::awaited_restore(state, record).is_none()
            && !is_needed(state, &spec.namespace, location)
    };
    of_namespace(state, spec.namespace.as_str()).filter(is_given_up).collect()
}

/// Whether a job follows a part of this location that no narrower record covers.
fn is_needed(state: &State, namespace: &Name, location: &str) -> bool {
    let has_narrower_record = |mounted: &str| {
        of_namespace(state, namespace.as_str()).filter(|record| record.written).any(|record| {
            let inner = &record.spec().location;
            inner != location && contains(location, inner) && contains(inner, mounted)
        })
    };
    let specs = state.jobs_by_name(Some(namespace), None).filter_map(|job| job.spec());
    let mut followed = specs.flat_map(|spec| mounts::followed(state, spec));
    followed.any(|one| overlaps(&one.location, location) && !has_narrower_record(&one.location))
}

/// Replaces a deleted location by one without a node, so that its tasks do not wait for the node on which they ran last.
pub(in crate::volume) fn start_afresh(tx: &mut Transaction<'_>, deleted: &NodeVolume) {
    let mut record = new_location(tx.state, &deleted.namespace, &deleted.location, &deleted.stack);
    record.volume.get_or_insert_default().role_changed_ms = tx.state.now().as_millis().max(1);
    tx.put(record);
}
