//! Resolves and checks the volumes of a submitted job.

use std::sync::Arc;

use quorate_model::{Invalid, JobSpec, JobStatus, Node, Slot, Volume, VolumeOptions, volume::Request};

use super::{Demand, Trial, placement::conflict};
use crate::{
    Rejection, State,
    pb::{NodeStorage, VolumeRecord},
};

/// Bounds the work of one command. The scheduler explains any later slot that does not fit.
const CHECKED_SLOTS: u32 = 64;

/// The spec with what only the cluster knows: which plain names are cluster volumes, and which volumes are shared.
///
/// # Errors
/// A volume is missing, differs from the request, or fits on no node.
pub fn resolve(state: &State, spec: &Arc<JobSpec>) -> Result<Arc<JobSpec>, Rejection> {
    check_image_volumes(state, spec)?;
    if !spec.volumes.values().any(|volume| matches!(volume, Volume::Named { .. })) {
        return Ok(spec.clone());
    }
    let job = state.job_named(&spec.namespace, &spec.name);
    let stored = job.and_then(|job| job.spec());
    let mut resolved = (**spec).clone();
    for (key, volume) in &mut resolved.volumes {
        // A job that already mounts the engine's volume of this name keeps its data.
        let known = stored.is_some_and(|stored| stored.volumes.values().any(|old| old == volume));
        let Volume::Named { source, options } = volume else { continue };
        let name = if options.per_slot {
            Request { key, source, options }.name(spec, Slot(0))
        } else {
            source.clone()
        };
        let record = state.volume(spec.namespace.as_str(), &name);
        // With a suffix, the name is not that of the cluster volume.
        let suffixed = spec.containers.values().any(|container| {
            let mut suffixed =
                container.options.mount_options.iter().filter(|one| !one.name_suffix.is_empty());
            suffixed.any(|one| {
                container.mounts.iter().any(|mount| mount.target == one.target && mount.volume == *key)
            })
        });
        options.external |= !known && !suffixed && record.is_some() && *options == VolumeOptions::default();
        if options.is_managed()
            && record.is_none()
            && stored.is_some_and(|old| mounts_from_engine(old, source))
        {
            let reason = format!(
                "the job's data is in the engine's volume {source}, and a cluster volume would start empty: give it \
                 another source, and copy the data"
            );
            return Err(Rejection::JobInvalid(Invalid::new(format!("volumes.{key}"), reason).into()));
        }
        if options.is_managed() && options.is_local() {
            options.shared =
                record.map_or_else(|| is_shared_class(state, &options.class), |one| one.spec().shared);
        }
    }
    if resolved.volumes != spec.volumes {
        resolved.validate().map_err(Rejection::JobInvalid)?;
    }
    let same = |old: &Arc<JobSpec>| {
        old.volumes == resolved.volumes
            && old.placement == spec.placement
            && old.kind.width() >= spec.kind.width()
    };
    if !(job.is_some_and(|job| job.status == JobStatus::Active) && stored.is_some_and(same)) {
        check(state, &resolved).map_err(|invalid| Rejection::JobInvalid(invalid.into()))?;
    }
    Ok(Arc::new(resolved))
}

/// Withdrawing the promise must not give the next task empty volumes.
fn check_image_volumes(state: &State, spec: &JobSpec) -> Result<(), Rejection> {
    let stored = state.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
    let has_data =
        |old: &Arc<JobSpec>| old.promises_data() && !super::image_volumes::of_job(state, old).is_empty();
    if spec.job_options.image_volumes.is_empty()
        && !spec.keeps_image_volumes()
        && stored.is_some_and(has_data)
    {
        let reason =
            "is missing: survive has kept the data in the image's volumes, so choose keep or discard";
        return Err(Rejection::JobInvalid(Invalid::new("imageVolumes", reason).into()));
    }
    Ok(())
}

fn mounts_from_engine(spec: &JobSpec, name: &str) -> bool {
    spec.volumes.values().any(|volume| {
        matches!(volume, Volume::Named { source, options } if source == name && !options.is_managed() && !options.has_driver())
    })
}

pub(super) fn is_shared_class(state: &State, class: &str) -> bool {
    !class.is_empty()
        && state.list::<NodeStorage>("").any(|one| one.classes.get(class).is_some_and(|c| c.shared))
}

/// Nodes that are down or cordoned count as candidates, because that may pass.
fn check(state: &State, spec: &JobSpec) -> Result<(), Invalid> {
    let Some(largest) = spec.volume_requests().max_by_key(|one| (one.options.size, one.options.class.len()))
    else {
        return Ok(());
    };
    let nodes = state.nodes().map(|node| &**node).filter(|node| spec.placement.violated_by(node).is_none());
    let nodes: Vec<&Node> = nodes.collect();
    let slots: Vec<(Slot, &[&Node])> = if spec.kind.is_global() {
        nodes.iter().map(|node| (Slot(node.id.0), std::slice::from_ref(node))).collect()
    } else {
        (0..spec.kind.width().min(CHECKED_SLOTS)).map(|slot| (Slot(slot), nodes.as_slice())).collect()
    };
    let mut trial = Trial(state.clone());
    for (slot, nodes) in slots {
        for request in spec.volume_requests() {
            let name = request.name(spec, slot);
            let stored = state.volume(spec.namespace.as_str(), &name).map(VolumeRecord::spec);
            if let Some(why) = conflict(&name, stored, request.options) {
                return Err(Invalid::new(format!("volumes.{}", request.key), why));
            }
        }
        if nodes.iter().all(|node| state.get::<NodeStorage>(node.name.as_str()).is_none()) {
            continue;
        }
        let demand = Demand::of(&trial.0, spec, slot);
        let node = demand.best(&trial.0, nodes).map_err(|why| {
            let reason =
                format!("replica {} fits on no node ({why}): see quorate volume classes and ls", slot.0);
            Invalid::new(format!("volumes.{}", largest.key), reason)
        })?;
        trial.bind(demand, node);
    }
    Ok(())
}
