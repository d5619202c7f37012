//! Commands on jobs.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{Job, JobId, JobKind, JobSpec, JobStatus, JobVersion, Name, Revision};

use crate::{
    Change, Event, Object, Receipt, Rejection, State,
    apply::{Edit, Transaction},
    feature::Feature,
    network::service,
    rollout::{
        dependencies, deployment, mode,
        version::{self, Cause},
    },
    tables::event,
    volume::backups::targets,
};

/// Specifications kept per job, besides those that tasks still run.
const KEPT_VERSIONS: u32 = 10;

pub(crate) fn apply_job(
    tx: &mut Transaction<'_>,
    spec: &Arc<JobSpec>,
    expect: Option<Revision>,
) -> Result<Receipt, Rejection> {
    let namespace = spec.namespace.as_str();
    let new_target = targets::introduced(tx.state, namespace, spec.job_options.backup.as_deref());
    let receipt = store_job(tx, spec, expect)?;
    if let Some(target) = new_target {
        targets::record(tx, namespace, target);
    }
    Ok(receipt)
}

fn store_job(
    tx: &mut Transaction<'_>,
    spec: &Arc<JobSpec>,
    expect: Option<Revision>,
) -> Result<Receipt, Rejection> {
    spec.validate().map_err(Rejection::JobInvalid)?;
    let old = tx.state.job_named(&spec.namespace, &spec.name).cloned();
    check_etag(&spec.namespace, &spec.name, old.as_deref(), expect)?;
    let spec = &crate::secret::pin(tx.state, spec)?;
    let spec = &crate::volume::resolve(tx.state, spec)?;
    crate::volume::disks::check_paths(tx.state, spec)?;
    let Some(old) = old else {
        tx.state.check_dependencies(spec)?;
        service::check(tx.state, spec)?;
        return crate::quota::guard(tx, spec, |tx| Ok(create(tx, spec)));
    };
    refuse_purging(&old)?;
    crate::batch::refuse_run(tx.state, &old)?;
    let Some(stored) = old.spec().cloned() else {
        return Err(Rejection::Gone { what: "job version", id: u64::from(old.version.0) });
    };
    mode::check(tx.state, &stored, spec)?;
    let ended = matches!(old.status, JobStatus::Complete | JobStatus::Failed);
    // Submitting what a rollback restored acknowledges the rollback, in a version that replaces nothing.
    let restored =
        tx.state.deployment(&old).is_some_and(|d| d.rollback_of != 0 && d.version == old.version.0);
    if spec.written_like(&stored) && !restored && (ended || old.status == JobStatus::Active) {
        return Ok(receipt(&old, false, true));
    }
    if tx.state.has(Feature::Deployments) {
        let spec = version::keep_digests(spec, &stored);
        return version::submit(tx, &old, &spec, Cause::Update);
    }
    let version = old.version.next();
    let alike = spec.runs_like(&stored) && spec.placement.constraints == stored.placement.constraints;
    // Reset the counts of a finished batch that gets new work, and of a stopped batch that is run again.
    let batch = matches!(spec.kind, JobKind::Batch { .. });
    let fresh = ended || (batch && old.status == JobStatus::Stopped) || !alike;
    let mut job = Job { status: JobStatus::Active, ..with_spec(tx.state, &old, version, spec, tx.edit) };
    if fresh {
        job.same_since = version;
        if batch {
            job.succeeded = 0;
            job.failed = 0;
        }
    }
    let job = tx.state.put_job(job);
    tx.events.push(event(tx.edit.at, Change::Updated, Object::Job(job.clone())));
    Ok(receipt(&job, false, false))
}

fn create(tx: &mut Transaction<'_>, spec: &Arc<JobSpec>) -> Receipt {
    let id = JobId(tx.state.meta.next_job);
    tx.state.meta.next_job += 1;
    let version = JobVersion(1);
    let at = tx.edit.at;
    let job = tx.state.put_job(Job {
        id,
        namespace: spec.namespace.clone(),
        name: spec.name.clone(),
        version,
        same_since: version,
        also_current: Vec::new(),
        history: tx
            .state
            .has(Feature::Deployments)
            .then(|| version::info(tx.state, tx.edit, version, "created"))
            .into_iter()
            .collect(),
        specs: [(version, spec.clone())].into(),
        status: JobStatus::Active,
        succeeded: 0,
        failed: 0,
        created: at,
        edited: at,
        edited_by: tx.edit.by.clone(),
        edited_at: tx.state.now(),
        trace: tx.edit.trace,
        created_at: tx.state.now(),
        changed_at: tx.state.now(),
        changed: at,
    });
    tx.events.push(event(at, Change::Created, Object::Job(job.clone())));
    if tx.state.has(Feature::Deployments) && !spec.kind.is_batch() {
        deployment::start(tx, &job, deployment::Start::INITIAL);
    }
    service::create(tx, &job);
    crate::batch::sync(tx.state, None, &job);
    receipt(&job, true, false)
}

/// Adds a version to the job and drops the versions that are no longer needed.
pub(crate) fn with_spec(
    state: &State,
    old: &Job,
    version: JobVersion,
    spec: &Arc<JobSpec>,
    edit: &Edit,
) -> Job {
    let mut used: BTreeSet<JobVersion> = state.tasks_of(old.id).map(|t| t.version).collect();
    used.extend(state.deployment(old).map(|deployment| JobVersion(deployment.from_version)));
    if let Some(refresh) = state.deployment(old).and_then(|deployment| deployment.unfinished_refresh()) {
        used.extend(refresh.successors.values().map(|copy| JobVersion(*copy)));
    }
    let oldest = version.0.saturating_sub(KEPT_VERSIONS);
    let mut specs = old.specs.clone();
    specs.retain(|v, _| v.0 > oldest || used.contains(v));
    specs.insert(version, spec.clone());
    let job = Job { version, specs, changed: edit.at, changed_at: state.now(), ..old.clone() };
    edit.stamp(state, job)
}

pub(crate) fn scale(
    tx: &mut Transaction<'_>,
    (namespace, name): (&Name, &Name),
    replicas: u32,
    expect: Option<Revision>,
) -> Result<Receipt, Rejection> {
    let old = find(tx.state, namespace, name)?;
    check_etag(namespace, name, Some(&old), expect)?;
    refuse_purging(&old)?;
    let Some(stored) = old.spec() else {
        return Err(Rejection::Gone { what: "job version", id: u64::from(old.version.0) });
    };
    if stored.kind.is_global() {
        let message = format!(
            "job {} runs one task per eligible node and cannot be scaled: change its constraints",
            old.key()
        );
        return Err(Rejection::new(crate::ErrorKind::WrongState, message));
    }
    let JobKind::Service { replicas: current } = stored.kind else {
        return Err(Rejection::NotScalable { namespace: namespace.clone(), name: name.clone() });
    };
    if current == replicas && old.status == JobStatus::Active {
        return Ok(receipt(&old, false, true));
    }
    let spec = Arc::new(JobSpec { kind: JobKind::Service { replicas }, ..(**stored).clone() });
    spec.validate().map_err(Rejection::JobInvalid)?;
    if tx.state.has(Feature::Deployments) {
        return version::submit(tx, &old, &spec, Cause::Scale);
    }
    let version = old.version.next();
    let job = Job { status: JobStatus::Active, ..with_spec(tx.state, &old, version, &spec, tx.edit) };
    let job = tx.state.put_job(job);
    tx.events.push(event(tx.edit.at, Change::Updated, Object::Job(job.clone())));
    Ok(receipt(&job, false, false))
}

pub(crate) fn delete(
    tx: &mut Transaction<'_>,
    (namespace, name): (&Name, &Name),
    purge: bool,
    expect: Option<Revision>,
) -> Result<Receipt, Rejection> {
    let old = find(tx.state, namespace, name)?;
    check_etag(namespace, name, Some(&old), expect)?;
    let status =
        if purge || old.status == JobStatus::Purging { JobStatus::Purging } else { JobStatus::Stopped };
    if old.status == status {
        return Ok(receipt(&old, false, true));
    }
    if status == JobStatus::Purging {
        dependencies::record_purge(tx.state, &old);
        crate::image::pins::keep_after_purge(tx.state, &old);
    }
    let edited = tx.edit.stamp(tx.state, (*old).clone());
    let job = put_status(tx.state, tx.edit.at, &edited, status, tx.events);
    deployment::cancel(tx, &job, "the job was stopped");
    crate::batch::end_runs(tx, job.id, purge);
    crate::rollout::rebalance::cancel(tx, job.id, "the job was stopped");
    service::sync(tx, &job);
    Ok(receipt(&job, false, false))
}

pub(super) fn set_status(
    state: &mut State,
    at: Revision,
    id: JobId,
    version: JobVersion,
    status: JobStatus,
    events: &mut Vec<Event>,
) -> Result<Receipt, Rejection> {
    let Some(old) = state.job(id).cloned() else {
        return Err(Rejection::Gone { what: "job", id: u64::from(id.0) });
    };
    // A user may have updated the job while this command was in flight.
    if old.version != version {
        let why = "it has a newer version than the one whose end was seen";
        return Err(Rejection::WrongJobStatus { id, status: old.status.as_str(), why });
    }
    let legal = old.status == JobStatus::Active && matches!(status, JobStatus::Complete | JobStatus::Failed);
    if !legal {
        let why = "only an active job becomes complete or failed";
        return Err(Rejection::WrongJobStatus { id, status: old.status.as_str(), why });
    }
    let met_deadline = old.spec().is_some_and(|spec| {
        spec.deadline().is_some()
            && matches!(spec.kind, JobKind::Batch { completions, .. } if old.succeeded >= completions)
    });
    if status == JobStatus::Failed && met_deadline {
        let why = "its last task succeeded before its deadline took effect";
        return Err(Rejection::WrongJobStatus { id, status: old.status.as_str(), why });
    }
    if status == JobStatus::Complete && crate::one_shot::is_repeating(state, &old) {
        let why = "a promotion has lost its writes, so it runs again";
        return Err(Rejection::WrongJobStatus { id, status: old.status.as_str(), why });
    }
    put_status(state, at, &old, status, events);
    Ok(Receipt::Done)
}

pub(super) fn forget(tx: &mut Transaction<'_>, id: JobId) -> Result<Receipt, Rejection> {
    let Some(old) = tx.state.job(id).cloned() else {
        return Err(Rejection::Gone { what: "job", id: u64::from(id.0) });
    };
    if old.status != JobStatus::Purging || tx.state.tasks_of(id).next().is_some() {
        let why = "only a purged job without tasks is forgotten";
        return Err(Rejection::WrongJobStatus { id, status: old.status.as_str(), why });
    }
    deployment::prune(tx, &old, 0);
    crate::rollout::rebalance::forget(tx, old.id);
    crate::stack::succession::forget(tx, &old);
    service::forget(tx, &old);
    crate::batch::forget(tx.state, &old);
    dependencies::forget(tx.state, &old);
    tx.state.drop_job(&old);
    tx.events.push(event(tx.edit.at, Change::Deleted, Object::Job(old)));
    Ok(Receipt::Done)
}

pub(crate) fn put_status(
    state: &mut State,
    at: Revision,
    old: &Job,
    status: JobStatus,
    events: &mut Vec<Event>,
) -> Arc<Job> {
    let job = state.put_job(Job { status, changed: at, changed_at: state.now(), ..old.clone() });
    crate::batch::sync(state, Some(old), &job);
    events.push(event(at, Change::Updated, Object::Job(job.clone())));
    job
}

pub(crate) fn find(state: &State, namespace: &Name, name: &Name) -> Result<Arc<Job>, Rejection> {
    state
        .job_named(namespace, name)
        .cloned()
        .ok_or_else(|| Rejection::JobNotFound { namespace: namespace.clone(), name: name.clone() })
}

pub(crate) fn check_etag(
    namespace: &Name,
    name: &Name,
    old: Option<&Job>,
    expect: Option<Revision>,
) -> Result<(), Rejection> {
    let stored = old.map_or(Revision(0), |job| job.edited);
    match expect {
        Some(sent) if sent != stored => Err(Rejection::EtagMismatch {
            namespace: namespace.clone(),
            name: name.clone(),
            stored,
            sent,
            by: old.map(|job| job.edited_by.clone()).unwrap_or_default(),
            at: old.map(|job| job.edited_at).unwrap_or_default(),
        }),
        Some(_) | None => Ok(()),
    }
}

pub(crate) fn refuse_purging(job: &Job) -> Result<(), Rejection> {
    if job.status == JobStatus::Purging {
        return Err(Rejection::JobPurging { namespace: job.namespace.clone(), name: job.name.clone() });
    }
    Ok(())
}

pub(crate) fn receipt(job: &Job, created: bool, unchanged: bool) -> Receipt {
    let id = job.id;
    let version = job.version;
    let edited = job.edited;
    let status = job.status;
    Receipt::Job { id, version, created, unchanged, edited, status }
}
