//! Finds the volumes of a stack that only its backups know.

use std::collections::BTreeMap;

use quorate_compose::SOURCE_LABEL;
use quorate_model::{Job, Slot, volume::Request};
use quorate_state::pb::HeldVolume;
use quorate_wire::status::{ApiError, Reason};

use super::{listing::Repository, scope::Scope};
use crate::relay::copies::tags::Saved;

/// Describes the saved volumes that have no record as their jobs ask for them. Paths get their records with the jobs.
pub(super) fn placeholders(
    scope: &Scope,
    repositories: &[Repository],
) -> Result<BTreeMap<String, HeldVolume>, ApiError> {
    let state = &scope.planned;
    let jobs = scope.jobs(state);
    let mut newest: BTreeMap<&str, &Saved> = BTreeMap::new();
    for backup in repositories.iter().flat_map(|repository| &repository.backups) {
        newest.extend(backup.volumes.iter().map(|saved| (saved.name.as_str(), saved)));
    }
    newest.retain(|name, saved| {
        saved.location.is_empty() && state.volume(scope.namespace.as_str(), name).is_none()
    });
    let mut placeholders = BTreeMap::new();
    for (name, saved) in newest {
        let options = if saved.is_of_image {
            jobs.iter().any(|job| has_image_volume(job, name)).then(|| saved.options.clone())
        } else {
            jobs.iter().find_map(|job| request_for(job, name)).map(|request| request.options.clone())
        };
        let Some(options) = options else { continue };
        if saved.is_of_image && saved.image.is_none() {
            if scope.deployment.is_none() {
                continue;
            }
            let text = format!(
                "the backup of volume {name} is from an earlier release, and does not say where its image mounts it: run \
                 quorate compose up, and then restore"
            );
            return Err(ApiError::new(Reason::WrongState, text));
        }
        let is_mounted_as_file =
            || jobs.iter().filter_map(|job| job.spec()).any(|spec| spec.mounts_single_file(name));
        if saved.is_single_file && scope.deployment.is_some() && !is_mounted_as_file() {
            let path = options.labels.get(SOURCE_LABEL).map_or(name, String::as_str);
            let text = format!(
                "{path} was backed up as a single file, but would be mounted as a directory: create an empty file of that \
                 name in the project, restore again, and then delete that file"
            );
            return Err(ApiError::new(Reason::WrongState, text));
        }
        let held = HeldVolume {
            name: name.to_owned(),
            options: Some(options),
            image: saved.image.clone(),
            ..Default::default()
        };
        placeholders.insert(name.to_owned(), held);
    }
    Ok(placeholders)
}

/// The slots of a global job are the IDs of nodes, which mean nothing in another cluster.
fn has_image_volume(job: &Job, name: &str) -> bool {
    let keeps_them = job.spec().is_some_and(|spec| spec.keeps_image_volumes() && !spec.kind.is_global());
    keeps_them && name.starts_with(&format!("{}.image.", job.name))
}

fn request_for<'a>(job: &'a Job, name: &str) -> Option<Request<'a>> {
    let spec = job.spec().filter(|spec| !spec.kind.is_global())?;
    let slot = name.rsplit('.').next().and_then(|number| number.parse().ok()).unwrap_or(0);
    spec.volume_requests().find(|request| request.name(spec, Slot(slot)) == name)
}
