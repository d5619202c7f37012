//! The locations that a job mounts, and which of them the cluster tracks.

use quorate_model::{
    JobSpec, Name, Volume,
    volume::{bind_device, is_system_path, normalize, overlaps},
};

use super::{overlapping, stands_for};
use crate::{State, feature::Feature, pb::VolumeRecord, volume};

/// One path or volume of the engine that a job mounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mounted {
    /// The normalized path, or the volume's name in the engine.
    pub location: String,
    /// Whether a container may write it.
    pub is_written: bool,
    /// Whether the slot's tasks stay on their node for it, even without a record.
    pub keeps_node: bool,
    /// Whether it is the device of a bind-backed cluster volume.
    pub is_cluster_volume: bool,
}

/// Whether a container of the job mounts its volume `key` writable.
#[must_use]
pub fn is_written(spec: &JobSpec, key: &Name) -> bool {
    let mut mounts = spec.containers.values().flat_map(|container| &container.mounts);
    mounts.any(|mount| mount.volume == *key && !mount.read_only)
}

/// The location behind one volume of a job, if it has one.
#[must_use]
pub fn of_volume(state: &State, spec: &JobSpec, key: &Name) -> Option<Mounted> {
    let (location, keeps_node, is_cluster_volume) = match spec.volumes.get(key)? {
        Volume::Bind { source } => (normalize(source), spec.keeps_data_in(source), false),
        Volume::Named { options, .. } if !options.is_local() => return None,
        Volume::Named { source, options } => {
            let requested = bind_device(&options.driver, &options.driver_options);
            if options.is_managed() {
                // A job need not repeat the options of a volume that exists.
                let stored = || stands_for(state.volume(spec.namespace.as_str(), source)?.spec());
                (requested.or_else(|| options.external.then(stored).flatten())?, false, true)
            } else {
                (requested.unwrap_or_else(|| source.clone()), true, false)
            }
        }
        Volume::Tmpfs { .. } => return None,
    };
    Some(Mounted { location, is_written: is_written(spec, key), keeps_node, is_cluster_volume })
}

/// All locations that a job mounts.
#[must_use]
pub fn all(state: &State, spec: &JobSpec) -> Vec<Mounted> {
    spec.volumes.keys().filter_map(|key| of_volume(state, spec, key)).collect()
}

/// Whether all tasks of the job must see the same data in this location. Otherwise, each node has its own.
#[must_use]
pub fn is_followed(state: &State, spec: &JobSpec, mounted: &Mounted) -> bool {
    let location = &mounted.location;
    let is_exempt = spec.kind.is_global()
        || spec.allows_fresh_volume()
        || is_system_path(location)
        || spec.exemption(location).is_some();
    if is_exempt {
        return false;
    }
    if mounted.is_cluster_volume || spec.data_neighbors().iter().any(|one| normalize(one) == *location) {
        return true;
    }
    // With `holdsData` alone, replicas and jobs that are kept apart each have a directory of their own.
    let is_kept_apart = || {
        let records = overlapping(state, spec.namespace.as_str(), location);
        let mut homes = records.filter_map(|record| volume::node(state, record.home()?));
        homes.any(|node| spec.placement.violated_by(node).is_some())
    };
    mounted.keeps_node && location.starts_with('/') && spec.kind.width() <= 1 && !is_kept_apart()
}

/// The locations that a job mounts and follows.
#[must_use]
pub fn followed(state: &State, spec: &JobSpec) -> Vec<Mounted> {
    let mut mounted = all(state, spec);
    mounted.retain(|one| is_followed(state, spec, one));
    mounted
}

/// Those that the job writes. There are none below cluster version 4.
#[must_use]
pub fn written(state: &State, spec: &JobSpec) -> Vec<Mounted> {
    let mut mounted = if state.has(Feature::ProtectedPaths) { followed(state, spec) } else { Vec::new() };
    mounted.retain(|one| one.is_written);
    mounted
}

/// Whether the job follows a location that shares data with this one.
#[must_use]
pub fn follows(state: &State, spec: &JobSpec, location: &str) -> bool {
    followed(state, spec).iter().any(|one| overlaps(&one.location, location))
}

fn records_of<'a>(state: &'a State, spec: &JobSpec, mounted: &[Mounted]) -> Vec<&'a VolumeRecord> {
    let mut records = Vec::new();
    for one in mounted {
        let sharing = overlapping(state, spec.namespace.as_str(), &one.location);
        records.extend(sharing.filter(|record| record.written));
    }
    records.sort_by_key(|record| &record.spec().name);
    records.dedup_by_key(|record| record.spec().name.clone());
    records
}

/// The written locations whose data the job mounts, in whole or in part.
#[must_use]
pub fn records<'a>(state: &'a State, spec: &JobSpec) -> Vec<&'a VolumeRecord> {
    if state.has(Feature::ProtectedPaths) {
        records_of(state, spec, &followed(state, spec))
    } else {
        Vec::new()
    }
}

/// Those of [`records`] that the job itself may write.
pub(in crate::volume) fn written_records<'a>(state: &'a State, spec: &JobSpec) -> Vec<&'a VolumeRecord> {
    records_of(state, spec, &written(state, spec))
}
