//! Authorizes each step of an intent as the single call that it stands for.

use std::collections::BTreeMap;

use prost::Message;
use quorate_model::{Job, JobId, JobVersion};
use quorate_state::{
    State,
    pb::{IntentAction as Action, IntentStep, StackIntent},
    stack_intent::controls_containers,
};
use quorate_wire::{api as pb, status::ApiError};

use crate::{
    access::{authorize_step, check_spec},
    api::JobApi,
};

/// Authorizes a request that has only a namespace and a name.
macro_rules! as_call {
    ($view:expr, $method:literal, $request:ident, $intent:expr, $step:expr) => {{
        let namespace = $intent.namespace.clone();
        authorize($view, $method, &pb::$request { namespace, name: $step.name.clone(), ..Default::default() })
    }};
}

pub(super) fn check(api: &JobApi, view: &State, intent: &StackIntent) -> Result<(), ApiError> {
    for step in &intent.steps {
        if let Some(job) = step.job.and_then(|id| view.job(JobId(id))) {
            check_job(api, view, intent, step, job)?;
        }
    }
    check_deletions(view, intent)
}

pub(super) fn check_deletions(view: &State, intent: &StackIntent) -> Result<(), ApiError> {
    intent.steps.iter().try_for_each(|step| match step.action() {
        Action::DeleteSecret => {
            as_call!(view, "SecretService/DeleteSecret", DeleteSecretRequest, intent, step)
        }
        Action::DeleteConfig => {
            as_call!(view, "ConfigService/DeleteConfig", DeleteConfigRequest, intent, step)
        }
        Action::DeleteNetwork => {
            as_call!(view, "NetworkService/DeleteNetwork", DeleteNetworkRequest, intent, step)
        }
        Action::DeleteVolume => {
            as_call!(view, "VolumeService/DeleteVolume", DeleteVolumeRequest, intent, step)
        }
        _ => Ok(()),
    })
}

fn check_job(
    api: &JobApi,
    view: &State,
    intent: &StackIntent,
    step: &IntentStep,
    job: &Job,
) -> Result<(), ApiError> {
    match step.action() {
        Action::Stop | Action::Purge => {
            as_call!(view, "JobService/DeleteJob", DeleteJobRequest, intent, step)?
        }
        Action::Resume => as_call!(view, "JobService/RevertJob", RevertJobRequest, intent, step)?,
        Action::Rerun => as_call!(view, "JobService/RestartJob", RestartJobRequest, intent, step)?,
        Action::Scale => as_call!(view, "JobService/ScaleJob", ScaleJobRequest, intent, step)?,
        Action::RetryDeployment | Action::RollBack => {
            let namespace = intent.namespace.clone();
            let request =
                pb::ControlDeploymentRequest { namespace, job: step.name.clone(), ..Default::default() };
            authorize(view, "DeploymentService/ControlDeployment", &request)?;
        }
        _ => {}
    }
    let restored = match (step.action(), step.version) {
        (Action::Resume, 0) => job.spec(),
        (Action::Resume | Action::Scale, version) => job.specs.get(&JobVersion(version)),
        _ => None,
    };
    restored.map_or(Ok(()), |spec| api.admit(view, spec))?;
    let undone =
        view.deployment(job).filter(|one| step.action() == Action::RollBack && one.version == step.version);
    if let Some(spec) = undone.and_then(|update| job.specs.get(&JobVersion(update.from_version))) {
        check_spec(view, spec)?;
    }
    let orders_tasks = match step.action() {
        Action::Refill | Action::Restart | Action::Signal | Action::Pause | Action::Unpause => true,
        Action::Stop | Action::Purge => !intent.signal.is_empty() || intent.grace_ms.is_some(),
        _ => controls_containers(view, intent, step),
    };
    if orders_tasks { check_tasks(view, step, job) } else { Ok(()) }
}

/// Stopping, restarting and signalling a task have the same rule, which depends only on the task's version.
fn check_tasks(view: &State, step: &IntentStep, job: &Job) -> Result<(), ApiError> {
    let includes_ended = matches!(step.action(), Action::Refill | Action::Restart);
    let tasks = view.tasks_of(job.id);
    let tasks = tasks
        .filter(|task| !task.status.state.is_terminal() || (includes_ended && job.is_current(task.version)));
    let by_version: BTreeMap<_, _> = tasks.map(|task| (task.version, task.id)).collect();
    by_version.values().try_for_each(|id| {
        authorize(
            view,
            "TaskService/RestartTask",
            &pb::RestartTaskRequest { id: id.to_string(), ..Default::default() },
        )
    })
}

fn authorize(view: &State, method: &str, request: &impl Message) -> Result<(), ApiError> {
    authorize_step(view, method, request.encode_to_vec(), "").map(drop)
}
