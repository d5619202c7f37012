//! Locations: records of the node that has an absolute path, or a volume that only its engine knows.
//!
//! One that jobs only read just names a node. From cluster version 4, one that a job writes is copied like any other volume.
//! Deleting a record never deletes its data.

pub(super) mod claims;
pub(crate) mod history;
pub mod mounts;

use quorate_model::{
    JobSpec, Node,
    volume::{bind_device, contains, name_part, normalize, overlaps},
};
use quorate_proto::agent::NodeVolume;

use crate::{
    State,
    feature::{AgentFeatures as _, Feature},
    pb::VolumeRecord,
};

const PREFIX: &str = "location.";

/// The name of the record of a location.
#[must_use]
pub fn name_of(location: &str) -> String {
    format!("{PREFIX}{}", name_part(&normalize(location)))
}

fn of_namespace<'a>(state: &'a State, namespace: &str) -> impl Iterator<Item = &'a VolumeRecord> + use<'a> {
    let all = state.list::<VolumeRecord>(&format!("{namespace}/{PREFIX}"));
    all.filter(|record| !record.spec().location.is_empty() && record.spec().copy.is_none())
}

/// The record of exactly this normalized location. An earlier release may have stored it in another spelling.
#[must_use]
pub fn find<'a>(state: &'a State, namespace: &str, location: &str) -> Option<&'a VolumeRecord> {
    let alike =
        of_namespace(state, namespace).filter(|record| normalize(&record.spec().location) == location);
    alike.max_by_key(|record| record.written)
}

/// The records that share data with `location`.
pub fn overlapping<'a, 'b>(
    state: &'a State,
    namespace: &str,
    location: &'b str,
) -> impl Iterator<Item = &'a VolumeRecord> + use<'a, 'b> {
    of_namespace(state, namespace).filter(move |record| overlaps(&record.spec().location, location))
}

/// Whether the agent of a node knows what to do with a location.
pub(super) fn is_understood(state: &State, node: &str) -> bool {
    super::node(state, node).is_some_and(|node| node.facts.has(Feature::ProtectedPaths))
}

/// Whether a location can be a member of a group. It still can after its node was removed, so that a copy can be promoted.
pub(super) fn is_protected(state: &State, record: &VolumeRecord) -> bool {
    let home = record.home().and_then(|home| super::node(state, home));
    record.written && home.is_none_or(|node| node.facts.has(Feature::ProtectedPaths))
}

/// Why a record is a location that cannot be copied.
#[must_use]
pub fn unprotected(state: &State, record: &VolumeRecord) -> Option<String> {
    let NodeVolume { name, location, .. } = record.spec();
    if location.is_empty() || is_protected(state, record) {
        None
    } else if !state.has(Feature::ProtectedPaths) {
        Some(format!("volume {name} only records where {location} is"))
    } else if record.written {
        Some(format!("the agent of node {} cannot copy {location}: upgrade it", record.home()?))
    } else {
        Some(format!("{location} is not copied, because no job is known to write it"))
    }
}

/// The location that a record stands for: its own, or the device of a bind-backed volume.
pub(super) fn stands_for(volume: &NodeVolume) -> Option<String> {
    if volume.copy.is_some() || volume.shared {
        None
    } else if volume.location.is_empty() {
        bind_device(&volume.driver, &volume.driver_options)
    } else {
        Some(normalize(&volume.location))
    }
}

/// The other record that has this one's data: the outermost written path around a nested path or a bind-backed volume.
#[must_use]
pub fn holder<'a>(state: &'a State, record: &VolumeRecord) -> Option<&'a VolumeRecord> {
    let location = stands_for(record.spec())?;
    let around = of_namespace(state, &record.spec().namespace).filter(|outer| {
        let is_on_same_node = record.nodes.is_empty() || outer.home() == record.home();
        is_on_same_node && is_protected(state, outer) && contains(&outer.spec().location, &location)
    });
    let outermost = around.min_by_key(|outer| outer.spec().location.len());
    outermost.filter(|outer| outer.spec().name != record.spec().name)
}

/// The name of the record that a user means by a volume's name, a path, or the name of a volume of the engine.
#[must_use]
pub fn record_name(state: &State, namespace: &str, name: &str) -> String {
    if state.volume(namespace, name).is_some() {
        return name.to_owned();
    }
    match find(state, namespace, &normalize(name)) {
        Some(record) => record.spec().name.clone(),
        None if name.starts_with('/') => name_of(name),
        None => name.to_owned(),
    }
}

/// Like [`record_name`], but the [`holder`] if there is one, because that is what is copied.
#[must_use]
pub fn resolve(state: &State, namespace: &str, name: &str) -> String {
    let name = record_name(state, namespace, name);
    let outer = state.volume(namespace, &name).and_then(|record| holder(state, record));
    outer.map_or(name, |outer| outer.spec().name.clone())
}

/// Whether a copy may become the volume `name`. A location has only one name, and no other volume has such a name.
#[must_use]
pub fn may_replace(copy: &NodeVolume, name: &str) -> bool {
    if copy.location.is_empty() { !name.starts_with(PREFIX) } else { name == name_of(&copy.location) }
}

/// The locations in a spec's `placement.withData`.
pub(super) fn of_spec<'a>(state: &'a State, spec: &'a JobSpec) -> impl Iterator<Item = &'a VolumeRecord> {
    let listed = spec.data_neighbors().iter().filter(|one| spec.exemption(one).is_none());
    listed.flat_map(|one| overlapping(state, spec.namespace.as_str(), one))
}

/// The node of the spec's paths, or else of the first location or volume in `placement.withData` that has one.
///
/// The constraints decide only about data that the job does not write.
pub(super) fn neighbor_node<'a>(state: &'a State, spec: &'a JobSpec) -> Option<&'a Node> {
    if spec.allows_fresh_volume() {
        return None;
    }
    let node_of = |record: &VolumeRecord| super::node(state, record.home()?);
    if let Some(node) = mounts::written_records(state, spec).into_iter().find_map(node_of) {
        return Some(node);
    }
    let volumes = spec.data_neighbors().iter().filter_map(|name| state.volume(spec.namespace.as_str(), name));
    let followed = mounts::records(state, spec).into_iter().chain(of_spec(state, spec)).chain(volumes);
    followed.filter_map(node_of).find(|node| spec.placement.violated_by(node).is_none())
}
