//! Decides where a stack's data is, from what the nodes have: paths, volumes of the engine, and room for project files.

mod choice;
mod gaps;
mod outsiders;
#[cfg(test)]
mod tests;
mod ties;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use quorate_model::{
    Invalid, JobSpec, Name, NodeStatus, Slot, Volume, capability, explain::abbreviate, quantity::memory,
    volume::overlaps,
};
use quorate_state::{
    State,
    volume::{
        self,
        locations::{self, mounts},
    },
};
use quorate_wire::agent::LocatedData;

pub(super) use self::{gaps::warn_of_gaps, ties::check_nodes};
pub(super) use crate::relay::locate::nodes;
use crate::relay::locate::runs_containers;

/// What the nodes have responded. `None` stands for a node that did not.
#[derive(Default)]
pub(super) struct Survey(pub(super) BTreeMap<Name, Option<LocatedData>>);

/// The capabilities that all nodes with Docker have, apart from those that are down or get no tasks because of their
/// release. A client chooses by these how it converts a project.
pub(super) fn common_capabilities(view: &State) -> Vec<String> {
    let mut all = capability::supported();
    all.insert(capability::VOLUME_FILES.to_owned());
    let nodes = view.nodes().map(|node| &**node).filter(runs_containers);
    for node in nodes.filter(|node| node.status != NodeStatus::Down && node.facts.meets_floor()) {
        all.retain(|capability| node.facts.capabilities.contains(capability));
    }
    if view.network_settings().is_overlay() {
        all.insert(capability::OVERLAY.to_owned());
    }
    all.into_iter().collect()
}

/// The spec as it will be stored, in which an external volume may be one of the cluster.
pub(super) fn resolved(state: &State, spec: &JobSpec) -> Arc<JobSpec> {
    let spec = Arc::new(spec.clone());
    volume::resolve(state, &spec).unwrap_or(spec)
}

fn stored<'a>(state: &'a State, spec: &JobSpec) -> Option<&'a JobSpec> {
    state.job_named(&spec.namespace, &spec.name)?.spec().map(AsRef::as_ref)
}

/// Whether the stored job already mounts this location, or a path above or below it.
fn was_mounted(state: &State, spec: &JobSpec, location: &str) -> bool {
    let earlier = stored(state, spec).into_iter().flat_map(|stored| mounts::all(state, stored));
    earlier.into_iter().any(|one| overlaps(&one.location, location))
}

/// A refusal at the mount of a volume or path, so that a client can show its line.
fn mount_refusal(spec: &JobSpec, location: &str, reason: String) -> Invalid {
    let is_location = |volume: &Volume| match volume {
        Volume::Named { source, .. } | Volume::Bind { source } => Path::new(source) == Path::new(location),
        Volume::Tmpfs { .. } => false,
    };
    let field = spec.containers.iter().find_map(|(name, container)| {
        let mut volumes = container.mounts.iter().map(|mount| spec.volumes.get(&mount.volume));
        let index = volumes.position(|volume| volume.is_some_and(is_location))?;
        Some(format!("containers.{name}.mounts[{index}]"))
    });
    Invalid::new(field.as_deref().unwrap_or("mounts"), reason)
}

/// Whether the constraints of a job exclude a node. They do not exclude one that was removed.
fn excludes(state: &State, spec: &JobSpec, node: &str) -> bool {
    volume::node(state, node).is_some_and(|node| spec.placement.violated_by(node).is_some())
}

/// Whether a record says all that the job needs to know about a location.
fn is_settled(state: &State, spec: &JobSpec, mounted: &mounts::Mounted) -> bool {
    let Some(record) = locations::find(state, spec.namespace.as_str(), &mounted.location) else {
        return false;
    };
    // Other nodes may have got a path that is only read since it was recorded.
    record.home().is_some_and(|home| record.written || !excludes(state, spec, home))
}

/// The cluster volumes that the job would create, and whose name a volume of Docker Compose may have.
fn new_volumes<'a>(state: &'a State, spec: &'a JobSpec) -> impl Iterator<Item = &'a str> {
    let requests = spec.volume_requests().filter(|request| !request.options.has_driver());
    let new = requests
        .filter(|request| state.volume(spec.namespace.as_str(), &request.name(spec, Slot(0))).is_none());
    new.map(|request| request.source)
}

/// What the nodes must be asked about these jobs. `None` if nothing.
pub(super) fn question(state: &State, jobs: &[&JobSpec]) -> Option<Vec<String>> {
    let mut all = BTreeSet::new();
    let mut has_locations = false;
    for spec in jobs {
        let spec = resolved(state, spec);
        let followed = mounts::followed(state, &spec);
        has_locations |= followed.iter().any(|one| choice::lacks_claim(state, &spec, one));
        all.extend(followed.into_iter().filter(|one| !is_settled(state, &spec, one)).map(|one| one.location));
        all.extend(new_volumes(state, &spec).map(str::to_owned));
    }
    let has_files = jobs.iter().any(|spec| spec.project_files().next().is_some());
    (has_files || has_locations || !all.is_empty()).then(|| all.into_iter().collect())
}

fn names<'a>(nodes: impl IntoIterator<Item = &'a Name>) -> String {
    abbreviate(&nodes.into_iter().map(ToString::to_string).collect::<Vec<_>>())
}

/// The nodes on which the job's tasks ran last.
fn current_nodes<'a>(state: &'a State, spec: &JobSpec) -> BTreeSet<&'a Name> {
    let tasks =
        state.job_named(&spec.namespace, &spec.name).into_iter().flat_map(|job| state.tasks_of(job.id));
    let mut last = BTreeMap::new();
    for task in tasks {
        if let Some(node) = state.node_of(task) {
            let known = last.entry(task.slot).or_insert((task.id, &node.name));
            *known = (*known).max((task.id, &node.name));
        }
    }
    last.into_values().map(|(_, node)| node).collect()
}

impl Survey {
    /// Refuses new project files that do not fit on a node whose task would be stopped for them.
    pub(super) fn check_room(&self, state: &State, spec: &JobSpec) -> Result<(), Invalid> {
        let stored = state.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
        let is_deployed =
            |version: &str| stored.is_some_and(|stored| stored.uploads().any(|one| one == version));
        for files in spec.project_files().filter(|files| !is_deployed(&files.version)) {
            // A node keeps the upload beside the files that it becomes.
            let needed = files.size.saturating_mul(2);
            for node in current_nodes(state, spec) {
                let free = self.0.get(node).and_then(|data| data.as_ref()?.free_bytes);
                if let Some(free) = free.filter(|free| *free < needed) {
                    let room = format!("node {node} has room for {}: free disk space there", memory(free));
                    return Err(Invalid::new(
                        "mounts",
                        format!("{} needs {}, and {room}", files.source, memory(needed)),
                    ));
                }
            }
        }
        Ok(())
    }
}
