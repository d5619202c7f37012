//! Creates, rotates and deletes secrets and configs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{
    Job, JobSpec, JobStatus, Name,
    caps::Usage,
    secret::{DataKind, check_object},
};

use super::{DataId, keyring, pins};
use crate::{
    ErrorKind, Receipt, Rejection, Resource as _, State,
    apply::Transaction,
    feature::Feature,
    pb::{SecretContent, SecretRecord, SecretVersion, SecretWrite, StackRevision},
    rollout::refresh,
};

/// Versions kept per object, besides those that a retained job version pins.
const KEPT_VERSIONS: u32 = 10;
/// The maximum number of jobs that a message names.
const MAX_NAMED: usize = 10;

pub(super) fn create(tx: &mut Transaction<'_>, write: &SecretWrite) -> Result<Receipt, Rejection> {
    let id = DataId::of(write.id.as_ref());
    let namespace = check(tx.state, write, &write.labels)?;
    if id.record(tx.state).is_ok() {
        let message = format!("{id} already exists: change its value with quorate {} rotate", id.kind);
        return Err(Rejection::new(ErrorKind::AlreadyExists, message));
    }
    let created_ms = tx.state.now().as_millis();
    let version = first_version(tx.state, id, &namespace);
    let record = SecretRecord { id: write.id.clone(), labels: write.labels.clone(), created_ms, version };
    let first = new_version(tx, write, version);
    let usage = [record.capped(), first.capped()].into_iter().flatten().map(|(_, usage)| usage);
    tx.check_room(id.namespace, usage.fold(Usage::default(), Usage::plus))?;
    tx.put(record);
    tx.put(first);
    Ok(Receipt::Resource { key: id.key(), version: version.into(), unchanged: false })
}

/// A job version that pins a deleted object must never get the value of its namesake, so numbering continues above every
/// pin.
fn first_version(state: &State, id: DataId<'_>, namespace: &Name) -> u32 {
    if !state.has(Feature::SecretNumbering) {
        return 1;
    }
    pinned_versions(state, id, namespace).last().map_or(1, |newest| newest.saturating_add(1))
}

/// The versions that any retained job version or stack revision pins.
fn pinned_versions(state: &State, id: DataId<'_>, namespace: &Name) -> BTreeSet<u32> {
    let specs = state.jobs_by_name(Some(namespace), None).flat_map(|job| job.specs.values());
    let pinned = specs.flat_map(|spec| pins::pinned(spec, id.kind)).filter(|(name, _)| *name == id.name);
    let revisions = state.list::<StackRevision>(&format!("{namespace}/"));
    let recorded =
        revisions.filter_map(|revision| crate::stack::versions(revision, id.kind).get(id.name).copied());
    pinned.map(|(_, version)| version).chain(recorded).collect()
}

pub(super) fn rotate(tx: &mut Transaction<'_>, write: &SecretWrite) -> Result<Receipt, Rejection> {
    let id = DataId::of(write.id.as_ref());
    let mut record = id.record(tx.state)?.clone();
    record.labels.extend(write.labels.clone());
    let namespace = check(tx.state, write, &record.labels)?;
    let identity = |content: &SecretContent| match id.kind {
        DataKind::Secret => content.fingerprint.clone(),
        DataKind::Config => content.data.clone(),
    };
    let unchanged =
        id.version(tx.state, None)?.content.as_ref().map(identity) == write.content.as_ref().map(identity);
    record.version += u32::from(!unchanged);
    let version = record.version;
    let before = tx.state.clone();
    // Any job may refuse the value.
    tx.atomically(|draft| {
        draft.put(record);
        if !unchanged {
            let added = new_version(draft, write, version);
            draft.put(added.clone());
            let updated_jobs = update_jobs(draft, id, &namespace, version, &write.skip_jobs)?;
            draft.put(SecretVersion { updated_jobs, ..added });
            prune(draft, id, &namespace, version);
        }
        draft.check_growth(id.namespace, id.size_cap(), &before)
    })?;
    Ok(Receipt::Resource { key: id.key(), version: version.into(), unchanged })
}

pub(super) fn delete(tx: &mut Transaction<'_>, id: DataId<'_>) -> Result<Receipt, Rejection> {
    let version = id.record(tx.state)?.version.into();
    let users = pins::users(tx.state, id.kind, &id.parse_namespace()?).into_iter();
    let jobs: BTreeSet<String> =
        users.filter(|((name, _), _)| name == id.name).flat_map(|(_, jobs)| jobs).collect();
    if !jobs.is_empty() {
        let more = if jobs.len() > MAX_NAMED { " and others" } else { "" };
        let jobs = jobs.into_iter().take(MAX_NAMED).collect::<Vec<_>>().join(", ");
        let message = format!(
            "{id} is in use by {jobs}{more}: remove the reference from each job, or run quorate stop --purge JOB"
        );
        return Err(Rejection::new(ErrorKind::InUse, message));
    }
    delete_versions(tx, id, |_| true);
    tx.delete::<SecretRecord>(&id.key());
    Ok(Receipt::Resource { key: id.key(), version, unchanged: false })
}

/// Validates a write and returns its namespace.
fn check(state: &State, write: &SecretWrite, labels: &BTreeMap<String, String>) -> Result<Name, Rejection> {
    let id = DataId::of(write.id.as_ref());
    let size = write.content.as_ref().map_or(0, |content| content.size as usize);
    check_object(id.kind, id.name, labels, size).map_err(Rejection::Invalid)?;
    if id.kind == DataKind::Secret {
        keyring::with_key(state, &write.key_id)?;
    }
    id.parse_namespace()
}

fn new_version(tx: &Transaction<'_>, write: &SecretWrite, version: u32) -> SecretVersion {
    SecretVersion {
        id: write.id.clone(),
        version,
        content: write.content.clone(),
        created_ms: tx.state.now().as_millis(),
        created_by: tx.edit.by.to_string(),
        updated_jobs: BTreeMap::new(),
    }
}

/// Deploys `version` to the running services that follow `id`, and returns their new versions.
fn update_jobs(
    tx: &mut Transaction<'_>,
    id: DataId<'_>,
    namespace: &Name,
    version: u32,
    skip: &[String],
) -> Result<BTreeMap<String, u32>, Rejection> {
    let key = id.kind.pin_key(id.name);
    let mut jobs: Vec<Arc<Job>> = tx.state.jobs_by_name(Some(namespace), None).cloned().collect();
    jobs.retain(|job| !skip.iter().any(|name| name == job.name.as_str()));
    // A spec's other pins stay: they may be the result of a rollback.
    let pulls_take_latest = tx.state.keeps_images();
    let repin = |spec: &JobSpec| {
        let follows = spec.containers.values().any(|one| {
            one.options.pinned_versions.contains_key(&key)
                && !(pulls_take_latest && one.only_pulls_with(&key))
        });
        let mut spec = follows.then(|| spec.clone())?;
        for pin in spec.containers.values_mut().filter_map(|one| one.options.pinned_versions.get_mut(&key)) {
            *pin = version.to_string();
        }
        Some(spec)
    };
    let is_running_service = |job: &&Arc<Job>| {
        job.status == JobStatus::Active && job.spec().is_some_and(|spec| !spec.kind.is_batch())
    };
    let reason = format!("{} {} rotated to version {version}", id.kind, id.name);
    let mut updated = BTreeMap::new();
    for job in jobs.iter().filter(is_running_service) {
        let Some(plan) = refresh::Plan::new(tx.state, job, &repin) else { continue };
        plan.specs().try_for_each(|spec| pins::check_pins(tx.state, spec)).map_err(|rejection| {
            Rejection::new(
                ErrorKind::Invalid,
                format!("job {} cannot take the new value: {rejection}", job.name),
            )
        })?;
        updated.extend(plan.commit(tx, job, &reason).map(|job| (job.name.to_string(), job.version.0)));
    }
    Ok(updated)
}

fn prune(tx: &mut Transaction<'_>, id: DataId<'_>, namespace: &Name, latest: u32) {
    let pinned = pinned_versions(tx.state, id, namespace);
    delete_versions(tx, id, |version| latest - version >= KEPT_VERSIONS && !pinned.contains(&version));
}

fn delete_versions(tx: &mut Transaction<'_>, id: DataId<'_>, obsolete: impl Fn(u32) -> bool) {
    let versions = id.versions(tx.state).into_iter().filter(|one| obsolete(one.version));
    for key in versions.map(SecretVersion::key).collect::<Vec<_>>() {
        tx.delete::<SecretVersion>(&key);
    }
}
