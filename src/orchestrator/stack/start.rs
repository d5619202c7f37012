//! How a service is started, and when it has.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_model::{Job, JobKind, JobStatus, Slot, Task, TaskState};
use quorate_state::{
    State,
    pb::{DeploymentStatus, IntentAction, IntentStep},
    stack_intent::{FailureKind, IntentKind, StackFailure, control_of, failure},
};
use quorate_wire::api::{self, ServiceVerdict, StackServiceStatus, lifecycle, start::needs_only_a_start};

use super::{
    selection::Target,
    survey::{CONTROL_PATIENCE, Next, Survey, has_begun, task_failure},
};

/// How long an operation bears with a stalled service. Room may be about to become free.
const STALL_PATIENCE: Duration = Duration::from_secs(5);

/// Whether some replicas have exited for good while others run, so that a start replaces only those.
#[must_use]
pub fn needs_refill(view: &State, job: &Job) -> bool {
    is_refill(action(view, job))
}

/// Whether the job has run to its end or has no replica left, so that a start replaces all its tasks.
#[must_use]
pub fn needs_rerun(view: &State, job: &Job) -> bool {
    action(view, job) == IntentAction::Rerun
}

pub(super) fn is_refill(action: IntentAction) -> bool {
    matches!(action, IntentAction::Refill | IntentAction::RetryDeployment)
}

pub(super) fn action(view: &State, job: &Job) -> IntentAction {
    match job.status {
        JobStatus::Stopped => return IntentAction::Resume,
        JobStatus::Complete | JobStatus::Failed => return IntentAction::Rerun,
        JobStatus::Active | JobStatus::Purging => {}
    }
    let shown = api::job(view, job);
    let counts = shown.counts.unwrap_or_default();
    // With outdated tasks, new ones would also replace the replicas that a failed update has spared.
    if counts.given_up == 0 || counts.outdated > 0 {
        IntentAction::AwaitStart
    } else if lifecycle::is_stopped(&shown) || lifecycle::is_one_shot(&shown) {
        IntentAction::Rerun
    } else if view.deployment(job).is_some_and(|latest| latest.status() == DeploymentStatus::Failed) {
        IntentAction::RetryDeployment
    } else {
        IntentAction::Refill
    }
}

/// The step that starts a target as it was deployed, and a warning if that falls short of its newest version.
pub(super) fn step(view: &State, target: &Target<'_>, stage: u32) -> (IntentStep, Option<String>) {
    let job = target.job;
    let mut step = target.step(action(view, job), stage);
    let service = &step.service;
    let mut warning = None;
    match step.action() {
        IntentAction::Resume => {
            if let Some(version) = version_before_update(view, job) {
                step.version = version;
                // That version may have had another number of replicas.
                step.replicas = replicas(job);
                let why = "because its update had not finished; up tries again";
                warning = Some(format!("service {service} starts with version {version}, {why}"));
            }
        }
        IntentAction::RetryDeployment => {
            step.version = view.deployment(job).map_or(0, |latest| latest.version)
        }
        IntentAction::AwaitStart if api::job(view, job).counts.is_some_and(|counts| counts.given_up > 0) => {
            let remedy = format!("run quorate deployment rollback {}, or resume to try again", job.key());
            warning = Some(format!(
                "service {service} has replicas that failed in its update, and they stay down: {remedy}"
            ));
        }
        _ => {}
    }
    (step, warning)
}

/// The replica count of a replicated service.
pub(super) fn replicas(job: &Job) -> Option<u32> {
    if let JobKind::Service { replicas } = job.spec()?.kind { Some(replicas) } else { None }
}

/// The stable version that was still serving when the job was stopped. Starting the newest one instead would give a
/// paused or failed update to every replica at once.
#[must_use]
pub fn version_before_update(view: &State, job: &Job) -> Option<u32> {
    let update = view.deployment(job).filter(|one| one.from_version > 0 && one.rollback_of == 0)?;
    let is_unfinished = matches!(update.status(), DeploymentStatus::Cancelled | DeploymentStatus::Failed);
    let outlived_stop = |task: &Task| task.changed > job.edited || !task.status.state.is_terminal();
    let was_serving =
        view.tasks_of(job.id).any(|task| task.version.0 < update.version && outlived_stop(task));
    (is_unfinished && was_serving).then_some(update.from_version)
}

/// The last task of each replica that has exited by itself and has no successor.
fn exited_replicas(survey: &Survey<'_>, step: &IntentStep) -> Vec<u64> {
    let filled: BTreeSet<Slot> =
        survey.tasks(step).filter(|task| task.is_live()).map(|task| task.slot).collect();
    let exited =
        survey.tasks(step).filter(|task| !filled.contains(&task.slot) && task.desired <= TaskState::Running);
    let last: BTreeMap<Slot, u64> = exited.map(|task| (task.slot, task.id.0)).collect();
    last.into_values().collect()
}

pub(super) fn next(survey: &mut Survey<'_>, step: &IntentStep) -> Next {
    let Some(job) = survey.job(step).filter(|job| job.status != JobStatus::Purging) else {
        return Next::fail(failure(
            step,
            FailureKind::Failed,
            &format!("job {} was removed while waiting", step.name),
        ));
    };
    if !has_begun(step) && is_refill(step.action()) {
        return await_dependencies(survey, step, job)
            .unwrap_or_else(|| Next::begin(exited_replicas(survey, step)));
    }
    // A replacement task inherits the stopped containers of its predecessor.
    if !has_begun(step) || control_of(survey.view, survey.intent, step).is_some() {
        return Next::begin(Vec::new());
    }
    let verb = if step.action() == IntentAction::Scale { "scale" } else { "start" };
    let wait = Next::Wait(format!("{} to {verb}", step.service));
    let is_waking = |task: &Task| task.status.state == TaskState::Running && task.is_control_pending();
    // A container that keeps crashing never confirms, and its status then tells why.
    if survey.age() < CONTROL_PATIENCE
        && survey.tasks(step).any(|task| is_waking(task) && !survey.view.is_lost(task))
    {
        return wait;
    }
    if let Some(task) = survey.tasks(step).find(|task| is_waking(task) && task.status.is_suspended()) {
        let kind = if survey.view.is_lost(task) { FailureKind::NodeDown } else { FailureKind::Failed };
        let what = format!("has not resumed on node {}", survey.node_name(task));
        return Next::fail(task_failure(step, task, kind, &what));
    }
    let is_patient = survey.age().min(survey.now.since(job.edited_at)) < STALL_PATIENCE;
    let is_follow_up = survey.intent.kind() == IntentKind::Up;
    let statuses = survey.statuses(step.begun_revision);
    let Some(status) = statuses.iter().find(|status| is_covered(job, step, status) && !has_started(status))
    else {
        return Next::done();
    };
    let key = job.key();
    let (kind, message) = match status.verdict() {
        _ if !status.start_error.is_empty() => {
            (FailureKind::Failed, format!("job {key} did not start: {}", status.start_error))
        }
        ServiceVerdict::Failed | ServiceVerdict::Stopped => {
            (FailureKind::Failed, format!("job {key} did not start: {}", status.message))
        }
        ServiceVerdict::Stalled if !is_patient => {
            (FailureKind::Stalled, format!("job {key} has not started yet: {}", status.message))
        }
        _ => return wait,
    };
    // The caller of `up` judges all its services alike, by the stack's status.
    if is_follow_up {
        Next::done()
    } else {
        Next::fail(StackFailure { task: status.task.clone(), ..failure(step, kind, &message) })
    }
}

fn has_started(status: &StackServiceStatus) -> bool {
    status.started || status.verdict() == ServiceVerdict::Paused
}

fn is_covered(job: &Job, step: &IntentStep, status: &StackServiceStatus) -> bool {
    let main = job.spec().and_then(|spec| quorate_model::group::main(&spec.containers));
    let container = if status.container.is_empty() {
        main.map_or("", |(name, _)| name.as_str())
    } else {
        &status.container
    };
    status.job == step.name
        && (step.containers.is_empty() || step.containers.iter().any(|one| one == container))
}

/// The reconcilers of jobs wait for dependencies only before a new version. `None` once they are met.
fn await_dependencies(survey: &mut Survey<'_>, step: &IntentStep, job: &Job) -> Option<Next> {
    use ServiceVerdict::{Completed, Failed, Healthy, Paused, Stalled, Stopped};
    let is_patient = survey.age() < STALL_PATIENCE;
    let recorded = survey.intent.recorded_revision;
    let unfinished = super::open_steps(survey.intent).filter(|(_, other)| is_refill(other.action()));
    let refilling: Vec<&String> = unfinished.map(|(_, other)| &other.name).collect();
    let statuses = survey.statuses(recorded);
    let mut dependencies =
        job.spec()?.job_options.depends_on.iter().filter(|one| !step.skipped_dependencies.contains(&one.job));
    dependencies.find_map(|dependency| {
        let status =
            statuses.iter().find(|status| status.job == dependency.job && status.container.is_empty())?;
        let wait = Next::Wait(format!("{}, which {} depends on", status.name, step.service));
        let kind = match status.verdict() {
            _ if refilling.contains(&&dependency.job) => return Some(wait),
            Healthy | Completed => return None,
            Stopped => FailureKind::Stalled,
            _ if needs_only_a_start(dependency) && has_started(status) => return None,
            Failed => FailureKind::Failed,
            Stalled | Paused if !is_patient => FailureKind::Stalled,
            _ => return Some(wait),
        };
        let message =
            format!("job {} did not start: it waits for {} ({})", job.key(), dependency.job, status.message);
        (!dependency.optional).then(|| Next::fail(failure(step, kind, &message)))
    })
}
