//! The secrets, configs and uploads of a rollback.
//!
//! The stack's own secrets and configs get their earlier values as new versions, as the earlier files would give them.
//! External ones belong to someone else, and keep their latest.

use std::collections::BTreeSet;

use quorate_model::{
    JobSpec,
    image::PREFIX,
    secret::{DataKind, Reference},
    stack::is_labelled,
};
use quorate_state::{
    State,
    access::{Permission, spec::missing},
    pb::{ImageRecord, StackRevision},
    secret::DataId,
    stack::{route_secrets, versions},
};
use quorate_wire::{api as pb, status::ApiError};

use crate::{api::stacks::input::Stack, core::Core, keys};

/// Adds the values that must change to `stack`.
///
/// # Errors
/// Something that its jobs need is gone, or has changed in a way that a privileged job must not get unseen.
pub(super) fn restore(
    core: &Core,
    view: &State,
    revision: &StackRevision,
    stack: &mut Stack,
    warnings: &mut Vec<String>,
) -> Result<(), ApiError> {
    let mut uploads = stack.jobs.iter().flat_map(JobSpec::uploads).filter(|name| name.starts_with(PREFIX));
    if let Some(gone) = uploads.find(|name| view.get::<ImageRecord>(name).is_none()) {
        return Err(stack.cannot_restore(&format!("the uploaded image or files {gone} are gone")));
    }
    for kind in [DataKind::Secret, DataKind::Config] {
        let followed = followed(&stack.jobs, kind);
        for (name, version) in versions(revision, kind).iter().filter(|(name, _)| followed.contains(*name)) {
            let id = DataId { kind, namespace: &revision.namespace, name };
            let record = id.record(view).map_err(|_| stack.cannot_restore(&format!("{id} is gone")))?;
            if record.version == *version {
                continue;
            }
            if !is_labelled(&record.labels, &stack.name) {
                check_external(view, stack, id, record.version)?;
                warnings.push(format!("{id} is external, and keeps its current value"));
                continue;
            }
            id.version(view, Some(*version))
                .map_err(|_| stack.cannot_restore(&format!("version {version} of {id} is gone")))?;
            let value = keys::open(core, view, id, Some(*version), None)?;
            let list =
                if kind == DataKind::Secret { &mut stack.rest.secrets } else { &mut stack.rest.configs };
            list.push(pb::StackData { name: name.clone(), value, labels: record.labels.clone() });
        }
    }
    Ok(())
}

/// The references that take the latest version, each with the version that the spec has pinned.
fn following(spec: &JobSpec, kind: DataKind) -> impl Iterator<Item = (Reference<'_>, Option<u32>)> {
    spec.containers.values().flat_map(move |container| {
        let references =
            container.references().filter(move |one| one.kind == kind && one.fixed_version().is_none());
        references.map(move |reference| {
            let pinned = container.pinned_version(&reference);
            (reference, pinned)
        })
    })
}

fn followed(jobs: &[JobSpec], kind: DataKind) -> BTreeSet<String> {
    let mounted = jobs.iter().flat_map(|spec| following(spec, kind)).map(|(reference, _)| reference.name());
    let routed = jobs.iter().flat_map(route_secrets).filter(|_| kind == DataKind::Secret);
    mounted.chain(routed).map(str::to_owned).collect()
}

/// A value can be a script. While no privileged job used it, someone without that privilege may have written it. So a job
/// gets it only with the root-equivalent permissions with which it has it already.
fn check_external(view: &State, stack: &Stack, id: DataId<'_>, latest: u32) -> Result<(), ApiError> {
    let pin_of =
        |spec: &JobSpec| following(spec, id.kind).find(|(one, _)| one.name() == id.name).map(|(_, pin)| pin);
    let needs = |spec: &JobSpec, permission: Permission| {
        missing(view, spec, |other, _| other != permission).is_some()
    };
    for spec in stack.jobs.iter().filter(|spec| pin_of(spec).is_some()) {
        let current = view.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
        let current = current.filter(|current| pin_of(current) == Some(Some(latest)));
        let mut of_root =
            Permission::ALL.iter().copied().filter(|permission| permission.is_root_equivalent());
        let gained =
            of_root.find(|one| needs(spec, *one) && current.is_none_or(|current| !needs(current, *one)));
        if let Some(permission) = gained {
            let job = &spec.name;
            let why = format!(
                "external {id} has changed since, and job {job} would get it with the permission {permission}"
            );
            return Err(stack.cannot_restore(&why));
        }
    }
    Ok(())
}
