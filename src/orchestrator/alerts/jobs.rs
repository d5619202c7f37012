//! Failed deployments, crash loops and failed periodic runs.

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{Job, Task, TaskState, update::MIN_HEALTHY};
use quorate_state::{
    State,
    notification::{AlertKind, last_failure, retries},
    pb::{Deployment, DeploymentStatus},
    rollout::{SlotHeads, deployment_key},
};

use super::survey::{Survey, Verdict, with_reason};

/// Consecutive crashes that raise an alert. A service that starts before its database often has two.
const CRASHES: u32 = 3;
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
            judge(AlertKind::DeploymentFailed, &|| deployment(view, job));
            judge(AlertKind::CrashLoop, &|| crash_loop(view, job, now));
        }
    }
}

/// A rollback does not resolve the alert, because the version that was asked for is still not running.
fn deployment(view: &State, job: &Job) -> Verdict {
    let Some(latest) = view.deployment(job) else { return Verdict::Undecided };
    let version = latest.version;
    match (latest.status(), latest.rollback_of) {
        (DeploymentStatus::Failed, 0) => Verdict::failing_as(
            format!("failed {version}"),
            with_reason(&format!("the deployment of version {version} failed"), &latest.reason),
        ),
        (DeploymentStatus::Failed, undone) => Verdict::failing_as(
            format!("failed {version}"),
            with_reason(&format!("the rollback of version {undone} failed"), &latest.reason),
        ),
        (DeploymentStatus::Successful, 0) => Verdict::Fine("a deployment has succeeded"),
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

fn crash_loop(view: &State, job: &Job, now: Timestamp) -> Verdict {
    let crashes = |task: &Task| task.tracking.crash_streak().map_or(0, |streak| streak.count);
    let crashed_slots: BTreeSet<_> =
        view.tasks_of(job.id).filter(|task| crashes(task) > 0).map(|task| task.slot).collect();
    let mut worst: Option<(&Task, Vec<&Task>)> = None;
    for slot in crashed_slots {
        let tasks: Vec<&Task> = view.tasks_of_slot(job.id, slot).map(AsRef::as_ref).collect();
        let Some(heads) = SlotHeads::of(&tasks) else { continue };
        // A replica that has given up is still wanted, and is the worst case.
        let primary = Some(heads.primary).filter(|task| task.desired < TaskState::Remove);
        let surge = heads.surge.filter(|task| task.desired <= TaskState::Running);
        let head = primary.into_iter().chain(surge).max_by_key(|task| crashes(task));
        let most = worst.as_ref().map_or(0, |(task, _)| crashes(task));
        if let Some(head) = head.filter(|head| crashes(head) > most) {
            worst = Some((head, tasks));
        }
    }
    match worst {
        Some((head, tasks)) if crashes(head) >= CRASHES => {
            let text = format!("replica {} has crashed {} times in a row", head.slot.0, crashes(head));
            Verdict::failing(with_reason(&text, &last_failure(tasks.into_iter())))
        }
        Some(_) => Verdict::Undecided,
        None if view.desired_count(job) == 0 => Verdict::Fine("the job has no replicas"),
        // The tasks of a new version have no crashes yet, but have proved nothing either.
        None if has_stayed_ready(view, job, now) => Verdict::Fine("its replicas are stable again"),
        None => Verdict::Undecided,
    }
}

fn has_stayed_ready(view: &State, job: &Job, now: Timestamp) -> bool {
    let mut live = view.tasks_of(job.id).filter(|task| task.is_live()).peekable();
    live.peek().is_some()
        && live.all(|task| task.ready_since().is_some_and(|since| now.since(since) >= MIN_HEALTHY))
}

fn last_run(view: &State, job: &Job) -> Verdict {
    // Failed tasks are retried without limit by default, so a broken run may never end.
    let mut active = view.runs_of(job.id).filter(|run| run.status.wants_tasks());
    let is_retrying = |task: &Task| task.is_live() && retries(task) >= CRASHES;
    if let Some(run) = active.find(|run| view.tasks_of(run.id).any(|task| is_retrying(task))) {
        let reason = last_failure(view.tasks_of(run.id).map(AsRef::as_ref));
        return Verdict::failing(with_reason(&format!("run {} keeps failing", run.name), &reason));
    }
    match view.last_run(job.id) {
        Some(run) if run.failed => {
            Verdict::failing(with_reason(&format!("run {} failed", run.name), &run.reason))
        }
        Some(_) => Verdict::Fine("a run has completed"),
        None => Verdict::Undecided,
    }
}
