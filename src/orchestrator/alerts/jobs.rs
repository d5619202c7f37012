//! The alerts of jobs: failed deployments and failed periodic runs, and their crash loops.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobVersion, Task};
use quorate_state::{
    State,
    notification::{AlertKind, has_failures, last_failure, retries, with_reason},
    pb::{Deployment, DeploymentStatus},
    rollout::{deployment_key, is_automatic_rollback},
};

use super::{
    crashes::{CRASHES, crash_loop},
    survey::{Survey, Verdict},
};

/// How long a user's rollback stays an alert once it has finished. Several passes, so that none misses it.
const ASKED_ROLLBACK: Duration = Duration::from_secs(30);
const STOPPED: Verdict = Verdict::Fine("the job was stopped");

pub(super) fn judge(survey: &mut Survey<'_>, view: &State, now: Timestamp) {
    for job in view.jobs() {
        let Some(spec) = job.spec() else { continue };
        let is_periodic = spec.job_options.periodic.is_some();
        if spec.kind.is_batch() && !is_periodic {
            continue;
        }
        let subject = format!("job {}", job.name);
        let mut judge = |kind, verdict: &dyn Fn() -> Verdict| {
            let verdict = if job.status.wants_tasks() { verdict() } else { STOPPED };
            survey.judge(kind, job.namespace.as_str(), &subject, verdict);
        };
        if is_periodic {
            judge(AlertKind::RunFailed, &|| last_run(view, job));
        } else {
            judge(AlertKind::DeploymentFailed, &|| deployment(view, job, now));
            judge(AlertKind::CrashLoop, &|| crash_loop(view, job, now));
        }
    }
}

/// An automatic rollback does not resolve the alert, because the version that was asked for is still not running.
fn deployment(view: &State, job: &Job, now: Timestamp) -> Verdict {
    let Some(latest) = view.deployment(job) else { return Verdict::Undecided };
    let version = latest.version;
    let spec = |version| job.specs.get(&JobVersion(version));
    let is_restart =
        spec(version).zip(spec(latest.from_version)).is_some_and(|(new, old)| new.runs_like(old));
    let has_settled = now.since(Timestamp::from_millis(latest.finished_ms)) >= ASKED_ROLLBACK;
    match (latest.status(), latest.rollback_of) {
        (DeploymentStatus::Failed, 0) => Verdict::failing_as(
            format!("failed {version}"),
            with_reason(&format!("the deployment of version {version} failed"), &latest.reason),
        ),
        (DeploymentStatus::Failed, undone) => Verdict::failing_as(
            format!("failed {version}"),
            with_reason(&format!("the rollback of version {undone} failed"), &latest.reason),
        ),
        (DeploymentStatus::Successful, 0) if is_restart => {
            Verdict::Fine("the job was restarted with unchanged tasks")
        }
        (DeploymentStatus::Successful, 0) => Verdict::Fine("a deployment has succeeded"),
        (DeploymentStatus::Successful, _) if has_settled && !is_automatic_rollback(latest) => {
            Verdict::Fine("the rollback that a user asked for has finished")
        }
        (_, 0) => Verdict::Undecided,
        (_, undone) => {
            let rolled_back = view.get::<Deployment>(&deployment_key(&latest.namespace, &latest.job, undone));
            let reason = rolled_back.map_or("", |deployment| &deployment.reason);
            Verdict::failing_as(
                format!("rolled back {undone}"),
                with_reason(&format!("the deployment of version {undone} was rolled back"), reason),
            )
        }
    }
}

fn last_run(view: &State, job: &Job) -> Verdict {
    // Failed tasks are retried without limit by default, so a broken run may never end.
    let troubled: Vec<_> =
        view.runs_of(job.id).filter(|run| run.status.wants_tasks() && has_failures(view, run)).collect();
    let is_retrying = |task: &Task| task.is_live() && retries(task) >= CRASHES;
    if let Some(run) = troubled.iter().find(|run| view.tasks_of(run.id).any(|task| is_retrying(task))) {
        let reason = last_failure(view, view.tasks_of(run.id).map(AsRef::as_ref));
        return Verdict::failing(with_reason(&format!("run {} keeps failing", run.name), &reason));
    }
    match view.last_run(job.id) {
        Some(run) if run.failed => Verdict::failing(run.reason.clone()),
        // A task that replaces a failed one counts its retries anew.
        Some(_) if troubled.is_empty() => Verdict::Fine("a run has completed"),
        _ => Verdict::Undecided,
    }
}
