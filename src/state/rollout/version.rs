//! New versions of existing jobs: which tasks they replace, and whether they start a deployment.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{
    ImagePull, Job, JobId, JobOptions, JobSpec, JobStatus, JobVersion, Revision, TaskState, VersionInfo,
};

use super::{
    deployment::{self, Start},
    find_job, mode, overlap, refresh, stale_plan,
};
use crate::{
    Change, ErrorKind, Object, Receipt, Rejection, State,
    apply::{Edit, Transaction, job},
    feature::Feature,
    pb::{Deployment, DeploymentStatus, Refresh, RolloutReopen, RolloutRestart, RolloutRevert},
    tables::event,
};

/// What makes a version.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Cause<'a> {
    Update,
    Scale,
    Revert(JobVersion),
    Rollback {
        of: JobVersion,
        to: JobVersion,
    },
    /// Replaces every task, for the given reason.
    Redeploy(&'a str),
}

impl Cause<'_> {
    /// Stored in the replicated state, so a released text cannot be reworded.
    fn describe(self, spec: &JobSpec) -> String {
        match self {
            Self::Update => "updated".to_owned(),
            Self::Scale => format!("scaled to {}", spec.kind.width()),
            Self::Revert(to) => format!("reverted to version {to}"),
            Self::Rollback { to, .. } => format!("rolled back to version {to}"),
            Self::Redeploy(reason) => reason.to_owned(),
        }
    }
}

impl State {
    /// The versions of a job that run, or that can start to without anyone naming them: the newest, those of unfinished
    /// tasks, and the one that a failed update would return to.
    pub fn runnable_specs<'a>(
        &self,
        job: &'a Job,
    ) -> impl Iterator<Item = (JobVersion, &'a JobSpec)> + use<'a> {
        let mut older = BTreeSet::new();
        if job.specs.len() > 1 {
            let unfinished = self.tasks_of(job.id).filter(|task| !task.status.state.is_terminal());
            older.extend(unfinished.map(|task| task.version));
            let unproven = self.deployment(job).filter(|latest| latest.is_open() || !is_stable(self, job));
            older.extend(unproven.map(|latest| JobVersion(latest.from_version)));
        }
        let specs =
            job.specs.iter().filter(move |(version, _)| **version == job.version || older.contains(version));
        specs.map(|(version, spec)| (*version, &**spec))
    }

    /// The newest spec that would not have replaced a task. Changes to its routes, for example, apply up to that one.
    #[must_use]
    pub fn latest_spec_of(&self, task: &quorate_model::Task) -> Option<&JobSpec> {
        let job = self.job(task.job)?;
        let own = job.specs.get(&task.version)?;
        job.specs.values().rev().find(|later| own.satisfies(later)).map(|spec| &**spec)
    }

    /// Replaces the options of a job's newest version in place. Only for dry runs on a copy.
    pub fn set_job_options(&mut self, id: JobId, options: JobOptions) {
        let job = self.jobs.get_mut(&id).map(Arc::make_mut);
        let spec = job.and_then(|job| job.specs.get_mut(&job.version)).map(Arc::make_mut);
        if let Some(spec) = spec {
            spec.job_options = options;
        }
    }
}

pub(crate) fn info(state: &State, edit: &Edit, version: JobVersion, cause: &str) -> VersionInfo {
    VersionInfo { version, author: edit.by.clone(), at: state.now(), stable: false, cause: cause.into() }
}

/// Keeps the stored digests if nothing else about the tasks changes, so that a moved tag does not turn a change of
/// metadata into a rollout.
pub(crate) fn keep_digests(spec: &Arc<JobSpec>, stored: &JobSpec) -> Arc<JobSpec> {
    let mut kept = JobSpec::clone(spec);
    for (name, container) in kept.containers.iter_mut().filter(|(_, c)| c.pull != ImagePull::Always) {
        container.digest =
            stored.containers.get(name).and_then(|old| old.digest.clone()).or(container.digest.take());
    }
    if stored.satisfies(&kept) { Arc::new(kept) } else { spec.clone() }
}

/// Checks a valid spec against the cluster, and makes it the job's newest version.
pub(crate) fn submit(
    tx: &mut Transaction<'_>,
    old: &Job,
    spec: &Arc<JobSpec>,
    cause: Cause<'_>,
) -> Result<Receipt, Rejection> {
    crate::secret::check_pins(tx.state, spec)?;
    if !matches!(cause, Cause::Scale) {
        tx.state.check_dependencies(spec)?;
        crate::network::service::check(tx.state, spec)?;
    }
    let all = matches!(cause, Cause::Redeploy(_));
    if keeps_type(old, spec) && (all || old.spec().is_none_or(|stored| !stored.satisfies(spec))) {
        overlap::check(tx.state, old, spec, all, has_canaries(old, spec, cause))?;
    }
    crate::quota::guard(tx, spec, |tx| Ok(commit(tx, old, spec, cause)))
}

fn keeps_type(old: &Job, spec: &JobSpec) -> bool {
    old.spec().is_none_or(|stored| stored.kind.same_type(spec.kind))
}

/// A version that has proved itself needs no canaries, and one of another type has no slots for them.
fn has_canaries(old: &Job, spec: &JobSpec, cause: Cause<'_>) -> bool {
    let proven = match cause {
        Cause::Rollback { .. } => true,
        Cause::Revert(to) => old.version_info(to).is_some_and(|info| info.stable),
        Cause::Update | Cause::Scale | Cause::Redeploy(_) => false,
    };
    !proven && keeps_type(old, spec) && spec.update_policy().has_canaries()
}

pub(super) fn commit(tx: &mut Transaction<'_>, old: &Job, spec: &Arc<JobSpec>, cause: Cause<'_>) -> Receipt {
    let version = old.version.next();
    let stored = old.spec().unwrap_or(spec);
    let starts_afresh = mode::leave(tx, old, spec);
    let mut job = job::with_spec(tx.state, old, version, spec, tx.edit);
    let batch = spec.kind.is_batch();
    let stopped = old.status == JobStatus::Stopped;
    let ended = matches!(old.status, JobStatus::Complete | JobStatus::Failed);
    let constrained = spec.placement.constraints != stored.placement.constraints
        || spec.required_rules().ne(stored.required_rules());
    let replaces = matches!(cause, Cause::Redeploy(_) | Cause::Rollback { .. })
        || !stored.satisfies(spec)
        || (batch && stopped)
        || spec.restarts_batch(stored)
        || (spec.deadline() != stored.deadline() && tx.state.exceeded_deadline(old.id))
        || (ended && spec.kind != stored.kind)
        || (old.status == JobStatus::Failed && (constrained || spec.reschedule != stored.reschedule));
    if replaces {
        let reusable = !batch && !starts_afresh && !matches!(cause, Cause::Redeploy(_));
        let alike = job.specs.range(..version).filter(|(_, other)| reusable && other.satisfies(spec));
        job.same_since = version;
        job.also_current = alike.map(|(version, _)| *version).collect();
        if batch || starts_afresh {
            job.succeeded = 0;
            job.failed = 0;
        }
    }
    if replaces || !ended {
        job.status = JobStatus::Active;
    }
    let moves = constrained || spec.placement.max_per_node != stored.placement.max_per_node;
    let start = (!batch && (replaces || stopped || moves)).then(|| start(tx.state, old, &job, spec, cause));
    let stable = start.is_none() && !batch && is_stable(tx.state, old);
    job.history.retain(|info| job.specs.contains_key(&info.version));
    job.history.push(VersionInfo { stable, ..info(tx.state, tx.edit, version, &cause.describe(spec)) });
    let job = put(tx, job);
    if let Some(start) = start {
        deployment::start(tx, &job, start);
    }
    if spec.restart_delay_limit() != stored.restart_delay_limit() {
        crate::promise::fences::limit_restart_delays(tx, &job);
    }
    crate::batch::sync(tx.state, Some(old), &job);
    crate::network::service::sync(tx, &job);
    job::receipt(&job, false, false)
}

/// Whether the job's newest version is known to work. If no deployment has tested it, a ready task shows that.
fn is_stable(state: &State, job: &Job) -> bool {
    let info = job.version_info(job.version);
    let deployment = state.deployment(job);
    let untested = deployment.is_none_or(|d| {
        d.status() == DeploymentStatus::Successful && (d.peak_healthy == 0 || info.is_none())
    });
    info.is_some_and(|info| info.stable)
        || (untested && state.tasks_of(job.id).any(|t| job.is_current(t.version) && state.is_ready(t)))
}

fn start(state: &State, old: &Job, new: &Job, spec: &JobSpec, cause: Cause<'_>) -> Start {
    if let Cause::Rollback { of, to } = cause {
        return Start { from: Some(to), initial: false, canaries: false, rollback_of: of.0 };
    }
    // A refresh has replaced the stable version with a copy, even if it has not reached every slot yet.
    let stable_of = |latest: &Deployment| {
        latest.unfinished_refresh().map_or(latest.from_version, |refresh| refresh.from_version)
    };
    let earlier = state.deployment(old).map(stable_of).filter(|version| *version != 0).map(JobVersion);
    let tasks = || state.tasks_of(old.id);
    let serving = || tasks().filter(|t| state.is_available(t, false)).map(|t| t.version).min();
    let was_batch = old.spec().is_some_and(|stored| stored.kind.is_batch());
    let from = (!was_batch && is_stable(state, old)).then_some(old.version).or(earlier).or_else(serving);
    // A stopped job that was started again still has only its stopped tasks while it waits for a dependency.
    let has_yet_to_start = state.has(Feature::Refreshes)
        && state.deployment(old).is_some_and(|latest| latest.initial && latest.is_open())
        && tasks().all(|t| t.desired >= TaskState::Shutdown);
    let idle = old.status == JobStatus::Stopped
        || has_yet_to_start
        || tasks().all(|t| t.desired == TaskState::Remove);
    let initial = from.is_none() || (idle && serving().is_none());
    let outdated = tasks().any(|t| t.is_live() && !new.is_current(t.version));
    Start { from, initial, canaries: !initial && outdated && has_canaries(old, spec, cause), rollback_of: 0 }
}

/// The job with its versions from `first` on marked as stable or not.
pub(super) fn with_stable(job: &Job, first: JobVersion, stable: bool) -> Job {
    let mut job = job.clone();
    job.history.iter_mut().filter(|info| info.version >= first).for_each(|info| info.stable = stable);
    job
}

pub(super) fn put(tx: &mut Transaction<'_>, job: Job) -> Arc<Job> {
    let job = tx.state.put_job(Job { changed: tx.edit.at, ..job });
    tx.events.push(event(tx.edit.at, Change::Updated, Object::Job(job.clone())));
    job
}

fn editable(state: &State, namespace: &str, name: &str, expect: Option<u64>) -> Result<Arc<Job>, Rejection> {
    let old = find_job(state, namespace, name)?;
    job::check_etag(&old.namespace, &old.name, Some(&old), expect.map(Revision))?;
    job::refuse_purging(&old)?;
    Ok(old)
}

pub(super) fn revert(tx: &mut Transaction<'_>, revert: &RolloutRevert) -> Result<Receipt, Rejection> {
    let old = editable(tx.state, &revert.namespace, &revert.job, revert.expect)?;
    let version = JobVersion(revert.version);
    let Some(spec) = old.specs.get(&version) else {
        let kept = old.specs.keys().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let message = format!("job {} has no version {version}: its history has {kept}", old.key());
        return Err(Rejection::new(ErrorKind::NotFound, message));
    };
    if old.spec() == Some(spec) && old.status != JobStatus::Stopped {
        return Ok(job::receipt(&old, false, true));
    }
    submit(tx, &old, spec, Cause::Revert(version))
}

pub(super) fn restart(tx: &mut Transaction<'_>, restart: &RolloutRestart) -> Result<Receipt, Rejection> {
    let old = editable(tx.state, &restart.namespace, &restart.job, restart.expect)?;
    // A restart is the usual way to retry a failed version, and new digests are a new version.
    let has_failed = tx.state.deployment(&old).is_some_and(|latest| {
        // If only a refresh has failed, the version behind it is still held back.
        let held = latest.unfinished_refresh().map_or(latest.status(), Refresh::status);
        latest.status() == DeploymentStatus::Failed && held == DeploymentStatus::Failed
    });
    if !has_failed
        && restart.digests.is_empty()
        && let Some(plan) = refresh::Plan::new(tx.state, &old, &|spec| Some(spec.clone()))
        && plan.keeps_versions()
    {
        let job = plan.commit(tx, &old, "restarted").ok_or_else(stale_plan)?;
        return Ok(job::receipt(&job, false, false));
    }
    let mut spec = JobSpec::clone(old.spec().ok_or_else(stale_plan)?);
    for (name, digest) in &restart.digests {
        let Some(container) = spec.containers.get_mut(name.as_str()) else {
            return Err(Rejection::new(
                ErrorKind::NotFound,
                format!("job {} has no container {name}", old.key()),
            ));
        };
        container.digest = Some(digest.clone()).filter(|digest| !digest.is_empty());
    }
    spec.validate().map_err(Rejection::JobInvalid)?;
    let spec = Arc::new(spec);
    let receipt = submit(tx, &old, &spec, Cause::Redeploy("restarted"))?;
    if !restart.digests.is_empty() {
        crate::image::pins::follow_pull(tx.state, &spec);
    }
    Ok(receipt)
}

pub(super) fn reopen(tx: &mut Transaction<'_>, reopen: &RolloutReopen) -> Result<Receipt, Rejection> {
    let old = tx.state.job(JobId(reopen.job)).filter(|job| job.version.0 == reopen.version).cloned();
    let old = old.filter(|job| matches!(job.status, JobStatus::Complete | JobStatus::Failed));
    let granted = |job: &Job| !tx.state.granted_nodes(job).is_empty();
    let old = old.filter(|job| tx.state.quota(job.namespace.as_str()).is_none() || granted(job));
    job::put_status(tx.state, tx.edit.at, &*old.ok_or_else(stale_plan)?, JobStatus::Active, tx.events);
    Ok(Receipt::Done)
}
