//! Each job version pins the versions of its secrets and configs, so its tasks always get the same values.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{
    InvalidList, JobSpec, JobStatus, JobVersion, Name,
    options::BackupOptions,
    protection,
    secret::{DataKind, MAX_ENV_BYTES, Reference},
};
use quorate_proto::common::VolumePolicy;

use super::DataId;
use crate::{Rejection, State, pb::ServiceRecord};

/// The spec with its references pinned to the latest versions. Submitted pins are ignored.
///
/// # Errors
/// A reference names something that does not exist, or a value cannot be an environment variable.
pub fn pin(state: &State, spec: &Arc<JobSpec>) -> Result<Arc<JobSpec>, Rejection> {
    check_backup_secrets(state, spec)?;
    let mut containers = spec.containers.values();
    if containers.all(|one| one.references().next().is_none() && one.options.pinned_versions.is_empty()) {
        return Ok(spec.clone());
    }
    if let Some(same) = same_batch(state, spec) {
        return Ok(Arc::new(same));
    }
    let mut pinned = (**spec).clone();
    let stored = state.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
    for (name, container) in &mut pinned.containers {
        let before = stored.and_then(|stored| stored.containers.get(name));
        let versions = container.references().filter_map(|reference| {
            let latest = id(spec, &reference).record(state).ok()?.version;
            // A pull takes the latest version anyway, so a new pin would replace the tasks for nothing.
            let keeps_pin = state.keeps_images() && container.only_pulls_with(&reference.key());
            let kept = before.filter(|_| keeps_pin).and_then(|before| before.pinned_version(&reference));
            Some((reference.key(), reference.fixed_version().or(kept).unwrap_or(latest).to_string()))
        });
        container.options.pinned_versions = versions.collect();
    }
    check_pins(state, &pinned)?;
    Ok(Arc::new(pinned))
}

/// They are not pinned, but a mistake must show now, and not at the first backup.
fn check_backup_secrets(state: &State, spec: &JobSpec) -> Result<(), Rejection> {
    let mut out = InvalidList::default();
    for name in spec.job_options.backup.as_deref().into_iter().flat_map(protection::secrets) {
        if let Err(missing) =
            (DataId { kind: DataKind::Secret, namespace: spec.namespace.as_str(), name }).record(state)
        {
            out.push("backup", format!("{missing}: create it with quorate secret create"));
        }
    }
    out.into_result().map_err(Rejection::JobInvalid)
}

/// The spec with the stored pins, if it resubmits a running or completed batch: new pins would run it again.
fn same_batch(state: &State, spec: &JobSpec) -> Option<JobSpec> {
    let job = state.job_named(&spec.namespace, &spec.name)?;
    if !spec.kind.is_batch() || !matches!(job.status, JobStatus::Active | JobStatus::Complete) {
        return None;
    }
    let stored = job.spec()?;
    let mut same = spec.clone();
    for (name, container) in &mut same.containers {
        container.options.pinned_versions.clone_from(&stored.containers.get(name)?.options.pinned_versions);
    }
    (same.runs_like(stored) || same.written_like(stored)).then_some(same)
}

/// Checks that the pinned versions of a spec can be delivered.
///
/// # Errors
/// As [`pin`].
pub fn check_pins(state: &State, spec: &JobSpec) -> Result<(), Rejection> {
    let mut out = InvalidList::default();
    for (name, container) in &spec.containers {
        for reference in container.references() {
            let id = id(spec, &reference);
            let reason = match id.version(state, container.pinned_version(&reference)) {
                Err(missing) if id.record(state).is_err() => {
                    format!("{missing}: create it with quorate {} create", id.kind)
                }
                Err(missing) => missing.to_string(),
                Ok(found)
                    if reference.env().is_some() && !found.content.as_ref().is_some_and(|c| c.fits_env) =>
                {
                    let limit = MAX_ENV_BYTES >> 10;
                    format!("{id} cannot be an environment variable, which needs text of at most {limit} KiB")
                }
                Ok(_) => continue,
            };
            out.push(format!("containers.{name}.{}", reference.field()), reason);
        }
    }
    out.into_result().map_err(Rejection::JobInvalid)
}

fn id<'a>(spec: &'a JobSpec, reference: &Reference<'a>) -> DataId<'a> {
    DataId { kind: reference.kind, namespace: spec.namespace.as_str(), name: reference.name() }
}

/// The names and versions of one kind that a spec pins.
pub(super) fn pinned(spec: &JobSpec, kind: DataKind) -> impl Iterator<Item = (&str, u32)> {
    spec.containers.values().flat_map(move |container| {
        let references = container.references().filter(move |reference| reference.kind == kind);
        references
            .filter_map(move |reference| Some((reference.name(), container.pinned_version(&reference)?)))
    })
}

/// The jobs of a namespace that need each name and version: for their latest spec, an unfinished task or a possible
/// automatic rollback. Routes and backups use the latest version of their secrets.
#[must_use]
pub fn users(state: &State, kind: DataKind, namespace: &Name) -> BTreeMap<(String, u32), BTreeSet<String>> {
    let mut users = BTreeMap::<_, BTreeSet<_>>::new();
    let backup_secrets = |options: &BackupOptions| -> Vec<(String, u32)> {
        let names = protection::secrets(options).filter(|_| kind == DataKind::Secret);
        let latest = |name: &str| {
            let record = DataId { kind, namespace: namespace.as_str(), name }.record(state).ok()?;
            Some((name.to_owned(), record.version))
        };
        names.filter_map(latest).collect()
    };
    for policy in state.list::<VolumePolicy>(&format!("{namespace}/")) {
        for used in policy.backup.iter().flat_map(backup_secrets) {
            users.entry(used).or_default().insert("(volume policy)".to_owned());
        }
    }
    for job in state.jobs_by_name(Some(namespace), None) {
        let backup = job.spec().and_then(|spec| spec.job_options.backup.as_deref());
        for used in backup.filter(|_| job.status != JobStatus::Purging).into_iter().flat_map(backup_secrets) {
            users.entry(used).or_default().insert(job.name.to_string());
        }
        if job.specs.values().all(|spec| pinned(spec, kind).next().is_none()) {
            continue;
        }
        let unfinished = state.tasks_of(job.id).filter(|task| !task.status.state.is_terminal());
        let mut needed: BTreeSet<JobVersion> = unfinished.map(|task| task.version).collect();
        if job.status != JobStatus::Purging {
            needed.insert(job.version);
            let deployment = state.deployment(job).filter(|deployment| deployment.in_progress());
            needed.extend(deployment.map(|deployment| JobVersion(deployment.from_version)));
        }
        let specs = needed.iter().filter_map(|version| job.specs.get(version));
        for (name, version) in specs.flat_map(|spec| pinned(spec, kind)) {
            users.entry((name.to_owned(), version)).or_default().insert(job.name.to_string());
        }
    }
    let services = state.list::<ServiceRecord>("").filter(|service| service.namespace == namespace.as_str());
    for service in services.filter(|_| kind == DataKind::Secret) {
        let routes = service.routes.iter().chain(&service.reserved_routes);
        for name in routes.flat_map(|route| route.user_secrets().chain([route.tls_secret.as_str()])) {
            if let Ok(record) = (DataId { kind, namespace: namespace.as_str(), name }).record(state) {
                users.entry((name.to_owned(), record.version)).or_default().insert(service.name.clone());
            }
        }
    }
    users
}
