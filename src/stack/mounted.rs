//! What a cluster has of the paths that a project mounts.

use std::collections::BTreeSet;

use quorate_compose::{Cluster, SOURCE_LABEL};
use quorate_model::files::SINGLE_FILE;
use quorate_model::{JobSpec, Volume};
use quorate_wire::api;

/// Adds what the stack's `existing` volumes and `deployed` jobs show of the project's paths.
#[must_use]
pub fn with_mounts(cluster: Cluster, existing: Vec<api::Volume>, deployed: &[JobSpec]) -> Cluster {
    let volume_sources =
        existing.iter().filter_map(|volume| volume.labels.get(SOURCE_LABEL).cloned()).collect();
    let volumes = existing.into_iter().map(|volume| volume.name).collect();
    let node_paths = deployed.iter().flat_map(written_project_paths).map(Into::into).collect();
    Cluster { volumes, volume_sources, node_paths, single_files: single_files(deployed), ..cluster }
}

/// The project's paths that these jobs mount as single files. A directory may have an entry of the same name, so one other
/// mount rules a path out.
#[must_use]
pub fn single_files(jobs: &[JobSpec]) -> BTreeSet<String> {
    let sources = |is_single_file: bool| -> BTreeSet<String> {
        let mounted = jobs.iter().flat_map(JobSpec::project_files);
        let selected = mounted.filter(|files| (files.path == SINGLE_FILE) == is_single_file);
        selected.map(|files| files.source.clone()).collect()
    };
    &sources(true) - &sources(false)
}

/// The writable bind mounts of a job that stand for paths of the project. Only an absolute path is created or marked as data.
fn written_project_paths(spec: &JobSpec) -> BTreeSet<&str> {
    let mut paths = BTreeSet::new();
    for container in spec.containers.values() {
        for mount in container.mounts.iter().filter(|mount| !mount.read_only) {
            let options =
                container.options.mount_options.iter().find(|options| options.target == mount.target);
            let is_absolute = options.is_some_and(|options| options.create_source || options.holds_data);
            if let (Some(Volume::Bind { source }), false) = (spec.volumes.get(&mount.volume), is_absolute) {
                paths.insert(source.as_str());
            }
        }
    }
    paths
}
