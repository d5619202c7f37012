//! The lifecycle of deployment records.

use std::sync::Arc;

use quorate_model::{
    Job, JobId, JobKind, JobSpec, JobVersion, Task, TaskState,
    recorded::authors,
    task::{MAX_REASON, cut},
    update::OnFailure,
};

use super::{
    find_job, stale_plan, verb,
    version::{self, Cause},
};
use crate::{
    ErrorKind, Receipt, Rejection, Resource, State, Stored,
    apply::{Transaction, job::receipt},
    feature::Feature,
    pb::{
        Deployment, DeploymentProgress, DeploymentStatus as Status, Refresh, RolloutAssessment,
        RolloutControl, RolloutVerb,
    },
};

/// Deployments kept per job.
const KEPT: usize = 10;

/// The key of a [`Deployment`].
#[must_use]
pub fn deployment_key(namespace: &str, job: &str, version: u32) -> String {
    format!("{namespace}/{job}/{version:010}")
}

/// Whether the leader, rather than a user, started this deployment to undo another.
#[must_use]
pub fn is_automatic_rollback(deployment: &Deployment) -> bool {
    deployment.rollback_of > 0 && authors::is_manager(&deployment.author)
}

impl Resource for Deployment {
    const KIND: u32 = 1;
    const WATCHED: bool = true;

    fn key(&self) -> String {
        deployment_key(&self.namespace, &self.job, self.version)
    }
}

impl State {
    /// The latest deployment of a job.
    #[must_use]
    pub fn deployment(&self, job: &Job) -> Option<&Deployment> {
        // This sorts after every version of the job, and finding it takes one search instead of a range's two.
        let end = [job.namespace.as_str(), "/", job.name.as_str(), "/~"].concat();
        let (key, latest) = self.resources.get(&Deployment::KIND)?.get_prev(end.as_str())?;
        latest.downcast().filter(|_| key.starts_with(&end[..end.len() - 1]))
    }

    /// Why a deployment cannot be rolled back. `None` if it can.
    #[must_use]
    pub fn rollback_obstacle(&self, job: &Job, deployment: &Deployment) -> Option<String> {
        rollback_spec(self, job, deployment).err()
    }

    /// The policy for replacing the job's tasks with those of `spec`, which differs during a rollback.
    #[must_use]
    pub fn update_policy(&self, job: &Job, spec: &JobSpec) -> quorate_model::update::UpdatePolicy {
        let differs = spec.job_options.update.as_ref().is_some_and(|update| update.rollback.is_some());
        if differs && self.deployment(job).is_some_and(|latest| latest.rollback_of != 0) {
            return spec.rollback_policy();
        }
        spec.update_policy()
    }
}

fn records<'a>(state: &'a State, job: &Job) -> impl DoubleEndedIterator<Item = &'a Stored> + use<'a> {
    state.scan(Deployment::KIND, &[job.namespace.as_str(), "/", job.name.as_str(), "/"].concat(), None)
}

/// An active job, unless it was edited or its deployment changed after the revision `seen`.
pub(super) fn job_as_seen(state: &State, id: u32, seen: u64) -> Result<Arc<Job>, Rejection> {
    let job = state.job(JobId(id)).filter(|job| job.status.wants_tasks() && job.edited.0 <= seen);
    let job = job.filter(|job| records(state, job).next_back().is_none_or(|last| last.changed.0 <= seen));
    job.cloned().ok_or_else(stale_plan)
}

/// How a deployment begins.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Start {
    pub(super) from: Option<JobVersion>,
    pub(super) initial: bool,
    pub(super) canaries: bool,
    pub(super) rollback_of: u32,
}

impl Start {
    /// The deployment of a new job.
    pub(crate) const INITIAL: Self = Self { from: None, initial: true, canaries: false, rollback_of: 0 };
}

/// Starts the deployment of a job's newest version.
pub(crate) fn start(tx: &mut Transaction<'_>, job: &Job, start: Start) {
    if job.version > JobVersion(1) {
        cancel(tx, job, &format!("superseded by version {}", job.version));
        prune(tx, job, KEPT - 1);
    }
    let deployment = new(tx, job, start);
    // A new service without replicas has nothing to assess, which saves the leader a second write.
    let idle = job.spec().is_some_and(|spec| spec.kind == JobKind::Service { replicas: 0 });
    let status = if idle && job.version == JobVersion(1) { Status::Successful } else { Status::Running };
    write(tx, deployment, status);
}

/// Starts a deployment that begins with a refresh. Until that has finished, a rollback restores `from_version`.
pub(super) fn start_refresh(tx: &mut Transaction<'_>, job: &Job, from_version: u32, refresh: Refresh) {
    cancel(tx, job, &format!("superseded by version {}", job.version));
    prune(tx, job, KEPT - 1);
    let start = Start { from: Some(JobVersion(from_version)), initial: false, ..Start::INITIAL };
    let deployment = Deployment { refresh: Some(refresh), ..new(tx, job, start) };
    write(tx, deployment, Status::Running);
}

/// Ends the refresh, and holds the deployment back like the one that it took over from.
fn finish_refresh(tx: &mut Transaction<'_>, deployment: Deployment, refresh: Refresh) {
    let held = Deployment {
        from_version: refresh.from_version,
        reason: refresh.reason.clone(),
        failed_task: refresh.failed_task,
        promoted: refresh.promoted,
        peak_healthy: 0,
        resumed_ms: tx.state.now().as_millis(),
        refresh: Some(Refresh { finished: true, ..Refresh::default() }),
        ..deployment
    };
    write(tx, held, refresh.status());
}

fn new(tx: &Transaction<'_>, job: &Job, start: Start) -> Deployment {
    let now = tx.state.now().as_millis();
    Deployment {
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        job_id: job.id.0,
        version: job.version.0,
        from_version: start.from.map_or(0, |version| version.0),
        status: Status::Running.into(),
        initial: start.initial,
        rollback_of: start.rollback_of,
        promoted: !start.canaries,
        progress: Some(DeploymentProgress { desired: tx.state.desired_count(job), ..Default::default() }),
        author: job.edited_by.to_string(),
        started_ms: now,
        updated_ms: now,
        resumed_ms: now,
        attempt_revision: tx.edit.at.0,
        ..Deployment::default()
    }
}

/// Creates deployments for the rollouts that began at cluster version 1.
pub(crate) fn adopt_rollouts(tx: &mut Transaction<'_>) {
    let view = tx.state.clone();
    let services = view.jobs().filter(|job| job.spec().is_some_and(|spec| !spec.kind.is_batch()));
    for job in services.filter(|job| job.status.wants_tasks()) {
        // A slot that is between two tasks is refilled at its old version, so it needs the deployment too.
        let awaits_refill = |task: &Task| {
            let newest = view.tasks_of_slot(job.id, task.slot).next_back();
            task.desired < TaskState::Remove && newest.is_some_and(|newest| newest.id == task.id)
        };
        let counts = |task: &Task| task.is_live() || (view.has(Feature::Refreshes) && awaits_refill(task));
        let outdated = view.tasks_of(job.id).filter(|task| counts(task) && !job.is_current(task.version));
        if let from @ Some(_) = outdated.map(|task| task.version).min() {
            let start = Start { from, initial: false, ..Start::INITIAL };
            tx.put(Deployment { version: job.same_since.0, ..new(tx, job, start) });
        }
    }
}

/// Cancels the job's deployment, if one is in progress.
pub(crate) fn cancel(tx: &mut Transaction<'_>, job: &Job, reason: &str) {
    if let Some(old) = tx.state.deployment(job).filter(|old| old.in_progress()).cloned() {
        write(tx, Deployment { reason: reason.to_owned(), ..old }, Status::Cancelled);
    }
}

/// Deletes all but the newest `keep` deployments of a job.
pub(crate) fn prune(tx: &mut Transaction<'_>, job: &Job, keep: usize) {
    let keys: Vec<String> = records(tx.state, job).rev().skip(keep).map(Stored::key).collect();
    for key in keys {
        tx.delete::<Deployment>(&key);
    }
}

fn write(tx: &mut Transaction<'_>, mut deployment: Deployment, status: Status) {
    let now = tx.state.now().as_millis();
    if deployment.status() != status {
        deployment.set_status(status);
        deployment.finished_ms = if deployment.in_progress() { 0 } else { now };
        if status == Status::Running {
            deployment.resumed_ms = now;
        }
    }
    if matches!(status, Status::Running | Status::Successful) {
        deployment.reason = String::new();
        deployment.failed_task = None;
    }
    tx.put(Deployment { updated_ms: now, ..deployment });
}

pub(super) fn control(tx: &mut Transaction<'_>, control: &RolloutControl) -> Result<Receipt, Rejection> {
    let job = find_job(tx.state, &control.namespace, &control.job)?;
    let Some(mut deployment) = tx.state.deployment(&job).cloned() else {
        return Err(Rejection::new(ErrorKind::NotFound, format!("job {} has no deployment", job.key())));
    };
    let refuse = |why: &str| {
        let message = format!("cannot {} the deployment of job {}: {why}", verb(control.verb()), job.key());
        Rejection::new(ErrorKind::WrongState, message)
    };
    if ![0, deployment.version].contains(&control.version) {
        return Err(refuse(&format!(
            "the latest is of version {}, not {}",
            deployment.version, control.version
        )));
    }
    if !job.status.wants_tasks() {
        return Err(refuse(&format!("the job is {}", job.status.as_str())));
    }
    let is_refreshing = deployment.unfinished_refresh().is_some();
    let status = match (control.verb(), deployment.status()) {
        (RolloutVerb::Promote, _) if is_refreshing => {
            return Err(refuse("its tasks are being replaced for a rotation or restart; retry afterwards"));
        }
        // The refresh is running already, so the user means the deployment that is held back behind it.
        (RolloutVerb::Resume, Status::Running) if is_refreshing => {
            deployment.refresh.iter_mut().for_each(|refresh| refresh.set_status(Status::Running));
            Status::Running
        }
        (RolloutVerb::Rollback, status) => {
            if status != Status::Failed {
                deployment.reason = format!("rolled back by {}", tx.edit.by);
            }
            let spec = rollback_spec(tx.state, &job, &deployment).map_err(|why| refuse(&why))?;
            return Ok(roll_back(tx, &job, deployment, &spec));
        }
        (RolloutVerb::Pause, Status::Paused) | (RolloutVerb::Resume, Status::Running) => {
            return Ok(receipt(&job, false, true));
        }
        (RolloutVerb::Pause, Status::Running | Status::AwaitingPromotion) => {
            deployment.reason = format!("paused by {}", tx.edit.by);
            Status::Paused
        }
        (RolloutVerb::Resume, Status::Paused) => Status::Running,
        (RolloutVerb::Resume, Status::Failed) => {
            deployment.attempt_revision = tx.edit.at.0;
            deployment.peak_healthy = 0;
            Status::Running
        }
        (RolloutVerb::Promote, Status::AwaitingPromotion) => {
            deployment.promoted = true;
            Status::Running
        }
        (RolloutVerb::Promote, Status::Running) if deployment.promoted => {
            return Err(refuse("it has no canaries"));
        }
        (RolloutVerb::Promote, Status::Running) => return Err(refuse("its canaries are not healthy yet")),
        (_, status) => return Err(refuse(&format!("its status is {}", status.as_str()))),
    };
    write(tx, deployment, status);
    Ok(receipt(&job, false, false))
}

/// The spec that a rollback restores, or why there is none.
fn rollback_spec(state: &State, job: &Job, deployment: &Deployment) -> Result<Arc<JobSpec>, String> {
    if deployment.rollback_of != 0 {
        return Err("it is a rollback itself; revert the job to the version you want".to_owned());
    }
    let target = job.specs.get(&JobVersion(deployment.from_version));
    let (target, newest) = target.zip(job.spec()).ok_or("there is no earlier stable version")?;
    let usable = crate::secret::check_pins(state, target).and_then(|()| state.check_dependencies(target));
    usable.map_err(|rejection| match rejection {
        Rejection::Operation { message, .. } => message,
        _ => format!(
            "the secrets, configs or dependencies of version {} are no longer valid",
            deployment.from_version
        ),
    })?;
    crate::network::service::check(state, target).map_err(|rejection| match rejection {
        Rejection::JobInvalid(problems) => problems.0.first().map(ToString::to_string).unwrap_or_default(),
        other => other.to_string(),
    })?;
    // Scaling during or after the deployment was not part of it.
    let scaled = job.specs.get(&JobVersion(deployment.version)).is_none_or(|spec| spec.kind != newest.kind);
    let spec = if scaled {
        Arc::new(JobSpec { kind: newest.kind, ..JobSpec::clone(target) })
    } else {
        target.clone()
    };
    state.check_quota(&spec).map_err(|rejection| rejection.to_string())?;
    Ok(spec)
}

fn roll_back(tx: &mut Transaction<'_>, job: &Job, deployment: Deployment, spec: &Arc<JobSpec>) -> Receipt {
    let of = JobVersion(deployment.version);
    let to = JobVersion(deployment.from_version);
    write(tx, Deployment { rolled_back_by: job.version.next().0, ..deployment }, Status::RolledBack);
    let receipt =
        version::commit(tx, &version::with_stable(job, of, false), spec, Cause::Rollback { of, to });
    tx.state.update_grant(job.id);
    receipt
}

/// Stores the counts, and the times from which the deadlines run.
fn record_progress(state: &State, deployment: &mut Deployment, progress: DeploymentProgress) {
    let now = state.now().as_millis();
    let old = deployment.progress.take().unwrap_or_default();
    if progress.healthy > deployment.peak_healthy {
        deployment.peak_healthy = progress.healthy;
        deployment.progressed_ms = now;
    }
    if progress.leaving < old.leaving {
        deployment.progressed_ms = now;
    }
    // Before cluster version 3, the wait for a dependency had no deadline.
    let still_waits = progress.blocked && state.has(Feature::DependencyProgress);
    if old.blocked && !still_waits {
        deployment.resumed_ms = now;
    }
    if progress.unplaceable != old.unplaceable {
        deployment.unplaceable_since_ms = if progress.unplaceable { now } else { 0 };
    }
    deployment.progress = Some(progress);
}

/// Records the leader's assessment, and promotes or rolls back if the job asks for that.
pub(super) fn assess(tx: &mut Transaction<'_>, assessment: &RolloutAssessment) -> Result<Receipt, Rejection> {
    let job = job_as_seen(tx.state, assessment.job, assessment.seen)?;
    let policy = tx.state.update_policy(&job, job.spec().ok_or_else(stale_plan)?);
    let mut deployment = tx.state.deployment(&job).filter(|d| d.is_open()).cloned().ok_or_else(stale_plan)?;
    let progress = assessment.progress.clone().unwrap_or_default();
    let desired = progress.desired;
    let failed = progress.failed;
    record_progress(tx.state, &mut deployment, progress);
    let crashed = |task: &Arc<Task>| {
        task.tracking.crashed.0 > assessment.seen
            && job.is_current(task.version)
            && task.desired < TaskState::Shutdown
    };
    let mut status = assessment.status();
    match status {
        _ if status == deployment.status() => {}
        Status::Successful | Status::AwaitingPromotion if tx.state.tasks_of(job.id).any(crashed) => {
            return Err(stale_plan());
        }
        Status::Successful if let Some(refresh) = deployment.unfinished_refresh().cloned() => {
            finish_refresh(tx, deployment, refresh);
            return Ok(Receipt::Done);
        }
        Status::Successful => {
            deployment.promoted = true;
            let stable = desired > 0 && (deployment.initial || policy.tolerates(failed, desired));
            let job = version::with_stable(&job, JobVersion(deployment.version), stable);
            version::put(tx, job);
        }
        Status::AwaitingPromotion if policy.auto_promote => {
            deployment.promoted = true;
            status = Status::Running;
        }
        Status::AwaitingPromotion => {}
        Status::Failed => {
            deployment.reason = cut(&assessment.reason, MAX_REASON).to_owned();
            deployment.failed_task = assessment.failed_task;
            if policy.on_failure == OnFailure::Rollback && deployment.rollback_of == 0 && !deployment.initial
            {
                match rollback_spec(tx.state, &job, &deployment) {
                    Ok(spec) => return Ok(roll_back(tx, &job, deployment, &spec)),
                    Err(why) => deployment.reason = format!("{}; cannot roll back: {why}", deployment.reason),
                }
            }
        }
        _ => return Err(stale_plan()),
    }
    write(tx, deployment, status);
    if status == Status::Successful {
        crate::network::service::sync(tx, &job);
    }
    Ok(Receipt::Done)
}
