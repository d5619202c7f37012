//! Decides where a stack's data is, from what the nodes have: paths, volumes of the engine, and room for project files.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{
    ClusterVersion, Invalid, JobKind, JobSpec, Name, NodeStatus, Slot, explain::abbreviate, quantity::memory,
};
use quorate_state::{
    State,
    pb::{VolumeLocate, VolumeRecord},
    volume::{image_volumes, locations},
};
use quorate_wire::agent::LocatedData;

pub(super) use crate::relay::locate::nodes;
use crate::relay::locate::runs_containers;

/// What the nodes have responded. `None` stands for a node that did not.
#[derive(Default)]
pub(super) struct Survey(pub(super) BTreeMap<Name, Option<LocatedData>>);

/// The capabilities that the cluster version allows and all nodes with Docker have, apart from those that are down.
pub(super) fn common_capabilities(view: &State) -> Vec<String> {
    if !view.has_safeguards() {
        return Vec::new();
    }
    let mut all = quorate_model::capability::supported();
    all.insert(quorate_model::capability::VOLUME_FILES.to_owned());
    for node in view
        .nodes()
        .map(|node| &**node)
        .filter(runs_containers)
        .filter(|node| node.status != NodeStatus::Down)
    {
        all.retain(|capability| node.facts.capabilities.contains(capability));
    }
    if view.settings().version < ClusterVersion::V4 {
        all.remove(&quorate_model::capability::spec_capability(ClusterVersion::V4.0));
    }
    if view.network_settings().is_overlay() {
        all.insert(quorate_model::capability::OVERLAY.to_owned());
    }
    all.into_iter().collect()
}

/// The paths and engine volumes that a job mounts and follows.
fn followed(spec: &JobSpec) -> impl Iterator<Item = &String> {
    spec.data_neighbors().iter().filter(|location| spec.mounts_location(location))
}

fn unrecorded<'a>(state: &'a State, spec: &'a JobSpec) -> impl Iterator<Item = &'a String> {
    followed(spec)
        .filter(|location| locations::overlapping(state, spec.namespace.as_str(), location).next().is_none())
}

/// The cluster volumes that the job would create, and whose name a volume of Docker Compose may have.
fn new_volumes<'a>(state: &'a State, spec: &'a JobSpec) -> impl Iterator<Item = &'a str> {
    let requests = spec.volume_requests().filter(|request| !request.options.has_driver());
    let new = requests
        .filter(|request| state.volume(spec.namespace.as_str(), &request.name(spec, Slot(0))).is_none());
    new.map(|request| request.source)
}

/// What the nodes must be asked about these jobs. `None` if nothing.
pub(super) fn question<'a>(state: &'a State, jobs: &[&'a JobSpec]) -> Option<Vec<String>> {
    let mut all = BTreeSet::new();
    for spec in jobs {
        all.extend(unrecorded(state, spec).cloned().chain(new_volumes(state, spec).map(str::to_owned)));
    }
    let has_files = jobs.iter().any(|spec| spec.project_files().next().is_some());
    (has_files || !all.is_empty()).then(|| all.into_iter().collect())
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
    /// The nodes that have a location. If it has content on any, only those.
    fn holders(&self, location: &str) -> Vec<&Name> {
        let found =
            self.0.iter().filter_map(|(node, data)| Some((node, *data.as_ref()?.found.get(location)?)));
        let found: Vec<(&Name, bool)> = found.collect();
        let any_has_content = found.iter().any(|(_, has_content)| *has_content);
        found
            .into_iter()
            .filter(|(_, has_content)| *has_content == any_has_content)
            .map(|(node, _)| node)
            .collect()
    }

    /// The records that the job's locations need. What the user should know is added to `warnings`.
    pub(super) fn locate(
        &self,
        state: &State,
        spec: &JobSpec,
        warnings: &mut Vec<String>,
    ) -> Vec<VolumeLocate> {
        let mut records = Vec::new();
        let silent: Vec<&Name> =
            self.0.iter().filter(|(_, data)| data.is_none()).map(|(node, _)| node).collect();
        for location in unrecorded(state, spec).filter(|_| !self.0.is_empty()) {
            let is_written = spec.keeps_data_in(location);
            let holders = self.holders(location);
            // A silent node is assumed to have it too.
            let is_everywhere = holders.len() + silent.len() == self.0.len() && holders.len() > 1;
            let current = current_nodes(state, spec);
            let is_allowed = |name: &Name| {
                state.node_named(name).is_some_and(|node| spec.placement.violated_by(node).is_none())
            };
            let mut allowed = holders.iter().copied().filter(|node| is_allowed(node));
            // A node on which the job ran has the copy that it used.
            let last_used = allowed.clone().find(|node| current.contains(node));
            let chosen = last_used.or_else(|| allowed.next());
            if !silent.is_empty() && holders.is_empty() {
                warnings.push(format!(
                    "{} did not respond, and may have {location}",
                    names(silent.iter().copied())
                ));
            }
            // A path that every node has and the job only reads, such as /etc/localtime, ties it to no node.
            if is_everywhere && !is_written {
                continue;
            }
            match (chosen, holders.len()) {
                (None, 1..) => warnings.push(format!(
                    "{location} exists on {}, which the constraints exclude, so it starts empty",
                    names(holders.iter().copied())
                )),
                (Some(node), 2..) => warnings.push(format!(
                    "{location} exists on {}, and the one on {node} is used; if it is shared storage, list it in x-quorate.sharedPaths",
                    names(holders.iter().copied())
                )),
                _ => {}
            }
            // A path that is written needs a record even if no node has it yet.
            if is_written || chosen.is_some() {
                let node = chosen.map(ToString::to_string).unwrap_or_default();
                records.push(VolumeLocate {
                    namespace: spec.namespace.to_string(),
                    location: location.clone(),
                    node,
                });
            }
        }
        for volume in new_volumes(state, spec) {
            let holders = self.holders(volume);
            if !holders.is_empty() {
                warnings.push(format!(
                    "volume {volume} starts empty, although Docker on {} has one of that name; to keep that data, declare it with `external: true` and `name: {volume}`, or copy it before the first deployment with `quorate volume import --from-docker {volume}`",
                    names(holders)
                ));
            }
        }
        records
    }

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

/// The image volumes of a job, without those of the replicas that it no longer has.
fn image_volumes_in_use<'a>(state: &'a State, spec: &JobSpec) -> Vec<&'a VolumeRecord> {
    let JobKind::Service { replicas } = spec.kind else { return Vec::new() };
    let is_in_use = |record: &&VolumeRecord| {
        let slot = record.spec().name.split('.').nth(2).and_then(|slot| slot.parse::<u32>().ok());
        slot.is_some_and(|slot| slot < replicas)
    };
    image_volumes::of_job(state, spec).into_iter().filter(is_in_use).collect()
}

/// Refuses a change after which a replica could not run on the node that has the volumes of its image.
fn check_image_volumes(state: &State, spec: &JobSpec, stored: Option<&JobSpec>) -> Result<(), Invalid> {
    let is_new =
        |source: &str| stored.is_none_or(|stored| stored.volume_requests().all(|old| old.source != source));
    let common = spec.volume_requests().filter(|one| one.options.is_local() && !one.options.per_slot);
    let added: Vec<&str> = common.map(|request| request.source).filter(|source| is_new(source)).collect();
    let mut first_home = None;
    for record in image_volumes_in_use(state, spec) {
        let Some(home) = record.home() else { continue };
        let refuse = |path: &str, obstacle: String| {
            let advice = "copy its data, or set `x-quorate: {imageVolumes: discard}` to start without it";
            let volume = &record.spec().name;
            Err(Invalid::new(
                path,
                format!("volume {volume} of the image is on {home}, {obstacle}: {advice}"),
            ))
        };
        let node = quorate_state::volume::node(state, home);
        let excludes = |spec: &JobSpec| node.is_some_and(|node| spec.placement.violated_by(node).is_some());
        if excludes(spec) && !stored.is_some_and(excludes) {
            return refuse("placement.constraints", "which the constraints exclude".to_owned());
        }
        // A volume that does not exist yet is created where the first replica runs.
        let first_home = *first_home.get_or_insert(home);
        for source in &added {
            let existing = state.volume(spec.namespace.as_str(), source);
            let other = existing.map_or(Some(first_home), VolumeRecord::home);
            if let Some(other) = other.filter(|other| *other != home) {
                return refuse("mounts", format!("but volume {source} needs {other}"));
            }
        }
    }
    Ok(())
}

/// Finds the locations that the job's tasks will not see, because they run elsewhere. That is an error if the job is about to
/// mount one for the first time.
pub(super) fn check_nodes(state: &State, spec: &JobSpec, warnings: &mut Vec<String>) -> Result<(), Invalid> {
    let namespace = spec.namespace.as_str();
    let stored = state.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
    let requested =
        spec.volume_requests().filter_map(|request| state.volume(namespace, &request.name(spec, Slot(0))));
    let own = image_volumes_in_use(state, spec).into_iter().chain(requested);
    check_image_volumes(state, spec, stored.map(|stored| &**stored))?;
    let describe =
        |record: &VolumeRecord| Some((format!("volume {}", record.spec().name), record.home()?.to_owned()));
    let mut ties: Vec<(String, String)> = own.filter_map(describe).collect();
    if stored.is_some_and(|stored| stored.has_engine_volume()) && spec.has_engine_volume() {
        ties.extend(
            current_nodes(state, spec).iter().map(|node| ("the service's data".to_owned(), node.to_string())),
        );
    }
    for location in followed(spec) {
        let Some(home) = locations::overlapping(state, namespace, location).find_map(VolumeRecord::home)
        else {
            continue;
        };
        let node = quorate_state::volume::node(state, home);
        if node.is_some_and(|node| spec.placement.violated_by(node).is_some()) {
            warnings.push(format!(
                "{location} is on {home}, which the constraints exclude, so the service sees another one"
            ));
            continue;
        }
        match ties.iter().find(|(_, node)| node != home) {
            Some((what, node)) if stored.is_some_and(|stored| stored.mounts_location(location)) => {
                warnings.push(format!(
                    "{location} is on {home}, but {what} is on {node}, where the service sees another one"
                ));
            }
            Some((what, node)) => {
                let advice = "if every node has the path, list it in x-quorate.sharedPaths";
                return Err(Invalid::new(
                    "mounts",
                    format!("{location} is on {home}, but {what} is on {node}: {advice}"),
                ));
            }
            None => ties.push((location.clone(), home.to_owned())),
        }
    }
    Ok(())
}
