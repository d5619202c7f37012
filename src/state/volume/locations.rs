//! Locations: records of the node that has an absolute path, or a volume that only its engine knows.
//!
//! They are listed and deleted like volumes, but no node hears of them, so they never cause data to be created or deleted.

use quorate_model::{
    InvalidList, JobSpec, Name, Node, VolumeOptions,
    caps::{Cap, Usage},
    volume::{name_part, overlaps},
};

use super::placement::new_record;
use crate::{
    Rejection, State,
    apply::Transaction,
    pb::{VolumeCopy, VolumeLocate, VolumeRecord},
};

const PREFIX: &str = "location.";
const MAX_LOCATION_BYTES: usize = 4096;

/// The records that share data with `location`.
pub fn overlapping<'a>(
    state: &'a State,
    namespace: &str,
    location: &'a str,
) -> impl Iterator<Item = &'a VolumeRecord> + use<'a> {
    let all = state.list::<VolumeRecord>(&format!("{namespace}/{PREFIX}"));
    all.filter(move |record| {
        let known = &record.spec().location;
        !known.is_empty() && overlaps(known, location)
    })
}

/// The locations that a spec follows.
pub(super) fn of_spec<'a>(state: &'a State, spec: &'a JobSpec) -> impl Iterator<Item = &'a VolumeRecord> {
    spec.data_neighbors().iter().flat_map(|one| overlapping(state, spec.namespace.as_str(), one))
}

/// The node of the first location or volume in `placement.withData` that has one, and that the constraints allow.
pub(super) fn neighbor_node<'a>(state: &'a State, spec: &'a JobSpec) -> Option<&'a Node> {
    if spec.data_neighbors().is_empty() || spec.allows_fresh_volume() {
        return None;
    }
    let volumes = spec.data_neighbors().iter().filter_map(|name| state.volume(spec.namespace.as_str(), name));
    let mut homes =
        of_spec(state, spec).chain(volumes).filter_map(|record| super::node(state, record.home()?));
    homes.find(|node| spec.placement.violated_by(node).is_none())
}

/// Gives the spec's locations that have no node this one.
pub(super) fn bind(tx: &mut Transaction<'_>, spec: &JobSpec, node: &str) {
    let unbound = of_spec(tx.state, spec).filter(|record| record.nodes.is_empty());
    for record in unbound.cloned().collect::<Vec<_>>() {
        tx.put(on_node(record, node));
    }
}

fn on_node(mut record: VolumeRecord, node: &str) -> VolumeRecord {
    let path = record.spec().location.clone();
    record.nodes.insert(node.to_owned(), VolumeCopy { created: true, path, error: String::new() });
    record
}

/// Records a location, unless it has a record already.
pub(super) fn create(tx: &mut Transaction<'_>, locate: &VolumeLocate) -> Result<(), Rejection> {
    let VolumeLocate { namespace, location, node } = locate;
    let mut invalid = InvalidList::default();
    invalid.0.extend(Name::parse("namespace", namespace).err());
    if !(1..=MAX_LOCATION_BYTES).contains(&location.len()) {
        invalid.push("location", format!("must have 1 to {MAX_LOCATION_BYTES} bytes"));
    }
    invalid.into_result().map_err(Rejection::Invalid)?;
    let name = format!("{PREFIX}{}", name_part(location));
    if tx.state.volume(namespace, &name).is_some() {
        return Ok(());
    }
    tx.check_room(namespace, Usage::of(Cap::Volumes, 1))?;
    let mut record = new_record(tx.state, (namespace, &name), &VolumeOptions::default(), "");
    record.volume.get_or_insert_default().location.clone_from(location);
    tx.put(if node.is_empty() { record } else { on_node(record, node) });
    Ok(())
}
