//! The write of each step, made with the commands of the equivalent single calls.

use std::collections::BTreeSet;

use quorate_model::{Job, JobId, JobStatus, Task, TaskId, TaskState, secret::DataKind};

use super::IntentKind;
use crate::{
    ErrorKind, Rejection, Resource as _, State,
    apply::{Edit, Transaction, job, task},
    caps::Author,
    pb::{
        self, ControlAction, ControlOperation, IntentAction as Action, IntentStep, StackIntent,
        rollout_operation::Kind as Rollout,
    },
    secret::DataId,
};

/// Whether the action deletes a secret, config, network or volume.
#[must_use]
pub fn is_deletion(action: Action) -> bool {
    matches!(
        action,
        Action::DeleteSecret | Action::DeleteConfig | Action::DeleteNetwork | Action::DeleteVolume
    )
}

/// Whether the action ends when its service has started.
#[must_use]
pub fn is_start(action: Action) -> bool {
    use Action::{AwaitStart, Refill, Rerun, Resume, RetryDeployment, Scale};
    matches!(action, AwaitStart | Resume | Rerun | Refill | RetryDeployment | Scale)
}

/// What a step asks of the containers of its job, for the tasks that it would change now. `None` if there are none.
#[must_use]
pub fn control_of(state: &State, intent: &StackIntent, step: &IntentStep) -> Option<ControlOperation> {
    let action = match step.action() {
        Action::Stop | Action::Purge => ControlAction::Stop,
        Action::Pause => ControlAction::Pause,
        Action::Unpause => ControlAction::Unpause,
        action if is_start(action) && intent.kind() == IntentKind::Up => ControlAction::Resume,
        action if is_start(action) => ControlAction::Start,
        _ => return None,
    };
    let mut operation = request(intent, step, action);
    let has_stop_options = !intent.signal.is_empty() || intent.grace_ms.is_some();
    let is_plain_stop = action == ControlAction::Stop && step.containers.is_empty() && !has_stop_options;
    let acts_on_all = matches!(action, ControlAction::Stop | ControlAction::Pause) && !is_plain_stop;
    // A plain stop needs only the job's status, but also ends suspensions, which later tasks would inherit.
    let is_concerned = |task: &Task| acts_on_all || task.control().suspends_any();
    let tasks = state.tasks_of(JobId(step.job?));
    let changed = tasks.filter(|task| is_concerned(task) && state.control_changes(task, &operation));
    // Only what runs can be frozen.
    let changed =
        changed.filter(|task| action != ControlAction::Pause || task.status.state == TaskState::Running);
    operation.tasks = changed.map(|task| task.id.0).collect();
    (!operation.tasks.is_empty()).then_some(operation)
}

/// For a start, the restarts of services that have exited in a task whose other containers run on.
fn revivals_of(state: &State, intent: &StackIntent, step: &IntentStep) -> Vec<ControlOperation> {
    let Some(job) = step.job.filter(|_| is_start(step.action())) else { return Vec::new() };
    let revival = |task: &Task| {
        let has_exited = |name: &String| {
            task.status.containers.iter().any(|one| one.name == *name && one.state == "complete")
        };
        let is_named = |name: &String| step.containers.is_empty() || step.containers.contains(name);
        let guests =
            quorate_model::stack::guests(state.spec_of(task)?).map(|(_, container)| container.to_string());
        let containers: Vec<String> = guests.filter(|name| is_named(name) && has_exited(name)).collect();
        let operation = ControlOperation {
            tasks: vec![task.id.0],
            containers,
            ..request(intent, step, ControlAction::Restart)
        };
        (!operation.containers.is_empty() && state.control_changes(task, &operation)).then_some(operation)
    };
    state
        .tasks_of(JobId(job))
        .filter(|task| !task.status.containers.is_empty())
        .filter_map(|task| revival(task))
        .collect()
}

/// Whether beginning a step would ask anything new of the containers of its job.
#[must_use]
pub fn controls_containers(state: &State, intent: &StackIntent, step: &IntentStep) -> bool {
    control_of(state, intent, step).is_some() || !revivals_of(state, intent, step).is_empty()
}

fn request(intent: &StackIntent, step: &IntentStep, action: ControlAction) -> ControlOperation {
    ControlOperation {
        tasks: Vec::new(),
        containers: step.containers.clone(),
        action: action.into(),
        signal: intent.signal.clone(),
        grace_ms: intent.grace_ms,
    }
}

/// Makes all of `writes` or none, in the name and within the caps of the intent's author.
pub(super) fn as_author(
    tx: &mut Transaction<'_>,
    intent: &StackIntent,
    writes: impl FnOnce(&mut Transaction<'_>) -> Result<(), Rejection>,
) -> Result<(), Rejection> {
    let edit =
        &Edit { by: intent.author.as_str().into(), author: Author::of(intent.confined), ..tx.edit.clone() };
    tx.with_edit(edit).atomically(writes)
}

pub(super) fn begin(
    tx: &mut Transaction<'_>,
    intent: &StackIntent,
    step: &mut IntentStep,
) -> Result<(), Rejection> {
    step.begun_revision = tx.edit.at.0;
    let Some(id) = step.job else { return delete(tx, intent, step) };
    // The leader decides what a missing job means for the step.
    let Some(job) = tx.state.job(JobId(id)).cloned() else { return Ok(()) };
    let namespace = job.namespace.to_string();
    let name = job.name.to_string();
    match step.action() {
        Action::Stop | Action::Purge => stop(tx, &job, step)?,
        Action::Resume | Action::Scale => resume(tx, &job, step)?,
        Action::Rerun => {
            roll_out(tx, Rollout::Restart(pb::RolloutRestart { namespace, job: name, ..Default::default() }))?
        }
        Action::Refill => {
            // The leader fills a slot again once its ended task is no longer wanted.
            let exited: Vec<TaskId> = step.tasks.iter().copied().map(TaskId).collect();
            task::set_desired(tx.state, tx.edit, TaskState::Shutdown, &exited, tx.events)?;
        }
        Action::RetryDeployment if has_failed_deployment(tx.state, &job, step.version) => {
            control_deployment(tx, &job, step, pb::RolloutVerb::Resume)?;
        }
        // Otherwise the rollback has begun already.
        Action::RollBack if tx.state.deployment(&job).is_some_and(|one| one.version == step.version) => {
            control_deployment(tx, &job, step, pb::RolloutVerb::Rollback)?;
        }
        _ => {}
    }
    if let Some(job) = tx.state.job(job.id).filter(|_| !step.skipped_dependencies.is_empty()).cloned() {
        crate::rollout::dependencies::skip(tx.state, &job, &step.skipped_dependencies);
    }
    for revival in revivals_of(tx.state, intent, step) {
        crate::control::apply(tx, &revival)?;
    }
    control(tx, intent, step)
}

pub(super) fn control(
    tx: &mut Transaction<'_>,
    intent: &StackIntent,
    step: &IntentStep,
) -> Result<(), Rejection> {
    control_of(tx.state, intent, step)
        .map_or(Ok(()), |operation| crate::control::apply(tx, &operation).map(drop))
}

pub(super) fn restart_first_task(
    tx: &mut Transaction<'_>,
    intent: &StackIntent,
    step: &IntentStep,
) -> Result<(), Rejection> {
    let Some(first) = step.tasks.first().copied() else { return Ok(()) };
    if step.baseline.is_some_and(|baseline| baseline.controlled) {
        let operation =
            ControlOperation { tasks: vec![first], ..request(intent, step, ControlAction::Restart) };
        crate::control::apply(tx, &operation)?;
    } else {
        task::restart(tx.state, tx.edit, &[TaskId(first)], tx.events);
    }
    Ok(())
}

/// Whether the job may still start a task, so that stopping it takes a write. A one-shot job that has finished keeps its
/// result, unless it would also run on a node that joins.
#[must_use]
pub fn needs_stop(job: &Job) -> bool {
    match job.status {
        JobStatus::Active => true,
        JobStatus::Complete | JobStatus::Failed => job.spec().is_some_and(|spec| spec.kind.is_global()),
        JobStatus::Stopped | JobStatus::Purging => false,
    }
}

fn stop(tx: &mut Transaction<'_>, job: &Job, step: &mut IntentStep) -> Result<(), Rejection> {
    let purge = step.action() == Action::Purge;
    if purge {
        let placed = tx.state.tasks_of(job.id).filter(|task| task.holds_resources());
        let nodes: BTreeSet<u32> = placed.filter_map(|task| Some(task.node?.0)).collect();
        step.nodes = nodes.into_iter().collect();
    }
    if purge || (step.containers.is_empty() && needs_stop(job)) {
        job::delete(tx, (&job.namespace, &job.name), purge, None)?;
    }
    Ok(())
}

fn resume(tx: &mut Transaction<'_>, job: &Job, step: &IntentStep) -> Result<(), Rejection> {
    let is_stopped = job.status == JobStatus::Stopped;
    let is_scale = step.action() == Action::Scale;
    // Scaling starts the newest version by itself.
    if is_stopped && (step.version != 0 || !is_scale) {
        let version = if step.version == 0 { job.version.0 } else { step.version };
        let namespace = job.namespace.to_string();
        roll_out(
            tx,
            Rollout::Revert(pb::RolloutRevert {
                namespace,
                job: job.name.to_string(),
                version,
                expect: None,
            }),
        )?;
    }
    if let Some(replicas) = step.replicas.filter(|_| is_stopped || is_scale) {
        job::scale(tx, (&job.namespace, &job.name), replicas, None)?;
    }
    Ok(())
}

fn has_failed_deployment(state: &State, job: &Job, version: u32) -> bool {
    state
        .deployment(job)
        .is_some_and(|one| one.version == version && one.status() == pb::DeploymentStatus::Failed)
}

fn control_deployment(
    tx: &mut Transaction<'_>,
    job: &Job,
    step: &IntentStep,
    verb: pb::RolloutVerb,
) -> Result<(), Rejection> {
    let control = pb::RolloutControl {
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        version: step.version,
        verb: verb.into(),
    };
    roll_out(tx, Rollout::Control(control))
}

fn roll_out(tx: &mut Transaction<'_>, kind: Rollout) -> Result<(), Rejection> {
    crate::rollout::apply(tx, &pb::RolloutOperation { kind: Some(kind) }).map(drop)
}

/// Deletes the object that was planned on, and never one that has taken its name since.
fn delete(tx: &mut Transaction<'_>, intent: &StackIntent, step: &IntentStep) -> Result<(), Rejection> {
    let namespace = intent.namespace.clone();
    let name = step.name.clone();
    let is_newer = |kind, key: &str| {
        tx.state.stored(kind, key).is_some_and(|one| one.changed.0 > intent.recorded_revision)
    };
    let kept = || {
        Err(Rejection::new(
            ErrorKind::InUse,
            format!("{} is kept: it was written after the request", step.name),
        ))
    };
    let deleted = match step.action() {
        Action::DeleteVolume => {
            if tx
                .state
                .volume(&namespace, &name)
                .is_some_and(|volume| volume.created_ms != step.volume_created_ms)
            {
                return kept();
            }
            let action = Some(pb::volume_operation::Action::Delete(pb::VolumeDelete {
                namespace,
                name,
                force: false,
            }));
            crate::volume::apply(tx, &pb::VolumeOperation { action })
        }
        Action::DeleteNetwork => {
            if is_newer(pb::NetworkRecord::KIND, &format!("{namespace}/{name}")) {
                return kept();
            }
            let action = Some(pb::network_operation::Action::Delete(pb::NetworkName { namespace, name }));
            crate::network::apply(tx, &pb::NetworkOperation { action })
        }
        Action::DeleteSecret | Action::DeleteConfig => {
            let kind =
                if step.action() == Action::DeleteSecret { DataKind::Secret } else { DataKind::Config };
            let id = DataId { kind, namespace: &namespace, name: &name };
            if is_newer(pb::SecretRecord::KIND, &id.key()) {
                return kept();
            }
            crate::secret::apply(
                tx,
                &pb::SecretOperation { action: Some(pb::secret_operation::Action::Delete(id.stored())) },
            )
        }
        _ => return Ok(()),
    };
    match deleted {
        Ok(_) => audit_deletion(tx, intent, step),
        Err(Rejection::Operation { kind: ErrorKind::NotFound, .. }) => {}
        Err(rejection) => return Err(rejection),
    }
    Ok(())
}

/// Whoever misses an object looks for its name, which the event of the request lacks.
fn audit_deletion(tx: &mut Transaction<'_>, intent: &StackIntent, step: &IntentStep) {
    // A cluster in plain text keeps no audit log. Any other has at least the event of the request.
    if tx.state.count::<pb::AuditRecord>() == 0 {
        return;
    }
    let action = match step.action() {
        Action::DeleteSecret => "DeleteSecret",
        Action::DeleteConfig => "DeleteConfig",
        Action::DeleteNetwork => "DeleteNetwork",
        _ => "DeleteVolume",
    };
    let context = pb::AuditContext {
        action: action.to_owned(),
        namespace: intent.namespace.clone(),
        target: step.name.clone(),
        detail: format!("stack {}, operation {}", intent.stack, intent.id),
        ..Default::default()
    };
    crate::access::audit_log::record_outcome(tx, &context, None, &Ok(crate::Receipt::Done));
}
