//! Checks that all data of a job is on one node, and that the job may run there.

use quorate_model::{Invalid, JobKind, JobSpec, Node, Slot};
use quorate_state::{
    State,
    pb::VolumeRecord,
    volume::{
        image_volumes,
        locations::{self, mounts},
    },
};

use super::{current_nodes, excludes, mount_refusal, resolved, stored, was_mounted};

const IF_NOT_ONE: &str = "if it is shared storage or each node has its own, list it in x-quorate.sharedPaths";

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

/// The job's cluster volumes that have a node, each described and with that node.
pub(super) fn of_volumes(state: &State, spec: &JobSpec) -> Vec<(String, String)> {
    let namespace = spec.namespace.as_str();
    let requested =
        spec.volume_requests().filter_map(|request| state.volume(namespace, &request.name(spec, Slot(0))));
    let describe =
        |record: &VolumeRecord| Some((format!("volume {}", record.spec().name), record.home()?.to_owned()));
    image_volumes_in_use(state, spec).into_iter().chain(requested).filter_map(describe).collect()
}

/// Finds the locations that the job's tasks will not see, because they run elsewhere. That is an error, unless the job has
/// run like that before.
pub(in crate::api::stacks) fn check_nodes(
    state: &State,
    spec: &JobSpec,
    warnings: &mut Vec<String>,
) -> Result<(), Invalid> {
    let spec = &*resolved(state, spec);
    let stored = stored(state, spec);
    check_image_volumes(state, spec, stored)?;
    let mut ties = of_volumes(state, spec);
    if stored.is_some_and(|stored| state.keeps_nodes(stored, spec)) {
        let nodes = current_nodes(state, spec);
        ties.extend(nodes.iter().map(|node| ("the service's data".to_owned(), node.to_string())));
    }
    for mounted in mounts::followed(state, spec) {
        let is_new = !was_mounted(state, spec, &mounted.location);
        for record in locations::overlapping(state, spec.namespace.as_str(), &mounted.location) {
            let location = &record.spec().location;
            let Some(home) = record.home() else {
                check_sharers(state, spec, location)?;
                continue;
            };
            let (obstacle, remedy, is_refused) = if excludes(state, spec, home) {
                let was_excluded = !is_new && stored.is_some_and(|stored| excludes(state, stored, home));
                let remedy = format!("allow that node, or first run `quorate volume move {location} NODE`");
                ("which the constraints exclude".to_owned(), remedy, record.written && !was_excluded)
            } else if let Some((what, node)) = ties.iter().find(|(_, node)| node != home) {
                let remedy = if record.written {
                    format!("first run `quorate volume move {location} {node}`")
                } else {
                    format!("copy it there and run `quorate volume rm {location}`")
                };
                (format!("but {what} is on {node}"), remedy, is_new)
            } else {
                ties.push((location.clone(), home.to_owned()));
                continue;
            };
            if is_refused {
                let reason = format!("{location} is on {home}, {obstacle}: {remedy}; {IF_NOT_ONE}");
                return Err(mount_refusal(spec, location, reason));
            }
            warnings.push(format!("{location} is on {home}, {obstacle}, so the service may see another one"));
        }
    }
    Ok(())
}

/// Refuses a job that shares a location without a node with another job, if their constraints have no node in common.
fn check_sharers(state: &State, spec: &JobSpec, location: &str) -> Result<(), Invalid> {
    let allows = |spec: &JobSpec, node: &Node| spec.placement.violated_by(node).is_none();
    let can_run = |spec: &JobSpec| state.nodes().any(|node| allows(spec, node));
    let jobs = state.jobs_by_name(Some(&spec.namespace), None);
    let others =
        jobs.filter(|job| job.name != spec.name && job.status.wants_tasks()).filter_map(|job| job.spec());
    for other in others.filter(|other| mounts::follows(state, other, location)) {
        let can_meet = state.nodes().any(|node| allows(spec, node) && allows(other, node));
        if !can_meet && can_run(spec) && can_run(other) {
            let name = &other.name;
            let reason = format!(
                "job {name} mounts {location} too, but the constraints keep the two apart: {IF_NOT_ONE}"
            );
            return Err(mount_refusal(spec, location, reason));
        }
    }
    Ok(())
}
