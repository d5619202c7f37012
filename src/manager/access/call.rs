//! The call that the current task serves: its caller and its audit trail.
//!
//! Spawned tasks do not inherit it. In plaintext modes there is none, and these functions allow everything.

use std::sync::{Arc, Mutex};

use futures::future::Either;
use quorate_base::sync::lock;
use quorate_model::{JobSpec, TaskId};
use quorate_state::{
    Actor, State,
    access::{Grants, Permission, audit_log::clip},
    caps::Author,
    pb::AuditContext,
    secret::DataId,
};
use quorate_wire::{
    api::{AuditEvent, AuditResult},
    status::{ApiError, Reason},
};
use tonic::{
    Code,
    metadata::{AsciiMetadataValue, MetadataMap},
};

use super::{
    caller::{ANONYMOUS, CALLER, Caller},
    check::{self, Audit, Rules},
    recorder::Recorder,
};

tokio::task_local! {
    static CALL: Arc<Call>;
}

/// An API call. Dropping it records its outcome, unless a log entry or another manager does.
pub(crate) struct Call {
    pub(crate) caller: Caller,
    trail: Option<Trail>,
}

struct Trail {
    audit: Audit,
    context: Arc<AuditContext>,
    recorder: Recorder,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// It was proposed, replayed or forwarded.
    delegated: bool,
    /// Its start is in the audit log.
    started: bool,
    outcome: Option<(AuditResult, String)>,
}

impl Call {
    pub(crate) fn unaudited(caller: Caller) -> Arc<Self> {
        Arc::new(Self { caller, trail: None })
    }

    pub(crate) fn audited(
        caller: Caller,
        audit: Audit,
        context: AuditContext,
        recorder: Recorder,
    ) -> Arc<Self> {
        let context = Arc::new(AuditContext {
            source: caller.source.to_string(),
            credential_id: caller.credential.parts().1.to_owned(),
            confined: caller.is_confined(),
            ..context
        });
        Arc::new(Self { caller, trail: Some(Trail { audit, context, recorder, progress: Mutex::default() }) })
    }

    /// Runs `handler` as this call.
    pub(crate) fn scope<T>(self: Arc<Self>, handler: impl Future<Output = T>) -> impl Future<Output = T> {
        CALL.scope(self, handler)
    }

    /// Sets the outcome. Only a denial keeps its message, because other errors may quote the request.
    pub(crate) fn finish(&self, outcome: Result<String, &ApiError>) {
        let Some(trail) = &self.trail else { return };
        lock(&trail.progress).outcome = match outcome {
            Ok(message) => Some((AuditResult::Ok, message)),
            Err(error) => match error.reason {
                Reason::PermissionDenied => Some((AuditResult::Denied, clip(&error.message))),
                Reason::CommitTimeout => None,
                // The client tries again. A leadership transfer ends this way even if it succeeds.
                reason if reason.code() == Code::Unavailable => None,
                reason => Some((AuditResult::Failed, reason.as_str().to_owned())),
            },
        };
    }

    fn event(&self, trail: &Trail, result: AuditResult, message: String) -> AuditEvent {
        let AuditContext { source, credential_id, action, namespace, target, detail, confined: _ } =
            (*trail.context).clone();
        let user = self.caller.name.to_string();
        let result = result.into();
        AuditEvent {
            user,
            credential_id,
            source,
            action,
            namespace,
            target,
            detail,
            result,
            message,
            ..Default::default()
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let Some(trail) = &self.trail else { return };
        let Progress { delegated, started, outcome } = std::mem::take(&mut *lock(&trail.progress));
        let (result, message) = match outcome {
            None if started => (AuditResult::Unknown, "interrupted".to_owned()),
            Some(outcome) if started || !delegated => outcome,
            _ => return,
        };
        let event = self.event(trail, result, message);
        if started || result == AuditResult::Ok {
            trail.recorder.action(event);
        } else {
            trail.recorder.refusal(event);
        }
    }
}

/// The current call, for reporting an outcome from another task.
pub(crate) fn current() -> Option<Arc<Call>> {
    CALL.try_with(Arc::clone).ok()
}

/// Makes `work` a part of the current call, whichever task runs it.
pub(crate) fn as_current_call<T, F: Future<Output = T>>(work: F) -> impl Future<Output = T> + use<T, F> {
    match current() {
        Some(call) => Either::Left(call.scope(work)),
        None => Either::Right(work),
    }
}

/// The author of the current call's writes.
pub(crate) fn principal() -> Actor {
    Actor::User(CALL.try_with(|call| call.caller.name.clone()).unwrap_or_else(|_| ANONYMOUS.into()))
}

/// Checks that the caller may submit `spec`: its root-equivalent fields, ports, secrets, configs and volumes.
///
/// # Errors
/// `PERMISSION_DENIED`, naming the field.
pub(crate) fn check_spec(view: &State, spec: &JobSpec) -> Result<(), ApiError> {
    CALL.try_with(|call| check::check_submission(view, &call.caller, spec)).unwrap_or(Ok(()))
}

/// Checks that the caller may give the jobs that use a secret or config a new value.
///
/// # Errors
/// `PERMISSION_DENIED`, naming the job and the field.
pub(crate) fn check_users_of(view: &State, id: DataId<'_>) -> Result<(), ApiError> {
    CALL.try_with(|call| check::check_users_of(view, &call.caller, id, Rules::Inputs)).unwrap_or(Ok(()))
}

/// Authorizes one step of a larger call as a request for `method`, such as `JobService/ApplyJob`. Returns its audit
/// context, if the call is audited.
///
/// # Errors
/// The error of that method's rule.
pub(crate) fn authorize_step(
    view: &State,
    method: &str,
    request: Vec<u8>,
    detail: &str,
) -> Result<Option<AuditContext>, ApiError> {
    let rule = super::rules::rule(&format!("/quorate.api.v1.{method}"))
        .ok_or_else(|| ApiError::new(Reason::Internal, format!("{method} has no access rule")))?;
    let Some(call) = current() else { return Ok(None) };
    let verdict = rule.evaluate(view, &call.caller, &request.into());
    verdict.error.map_or(Ok(()), Err)?;
    let action = rule.method.to_owned();
    let target = verdict.context.target;
    let detail = clip(detail);
    Ok(call.trail.as_ref().map(|trail| AuditContext { action, target, detail, ..(*trail.context).clone() }))
}

/// Whether the caller has a permission in a namespace, or in all of them for `None`.
pub(crate) fn allows(permission: Permission, namespace: Option<&str>) -> bool {
    CALL.try_with(|call| call.caller.grants.allows(permission, namespace)).unwrap_or(true)
}

/// The caller's permissions, for work that outlives the handler.
pub(crate) fn grants() -> Grants {
    CALL.try_with(|call| call.caller.grants.clone()).unwrap_or(Grants::ADMIN)
}

/// Whether the caller may write jobs in some namespaces at most.
pub(crate) fn is_confined() -> bool {
    CALL.try_with(|call| call.caller.is_confined()).unwrap_or(false)
}

/// Whether all default caps apply to the current call.
pub(crate) fn author() -> Author {
    Author::of(is_confined())
}

/// Identifies the credential of a caller who gets only a share of a manager's resources.
pub(crate) fn caller_key() -> Option<Arc<str>> {
    CALL.try_with(|call| (!call.caller.grants.is_admin()).then(|| call.caller.key())).ok().flatten()
}

/// Whether the caller may read a task, for responses that span namespaces.
pub(crate) fn can_see_task(view: &State, task: TaskId) -> bool {
    let allowed = CALL.try_with(|call| {
        let job = view.task(task).and_then(|task| view.job(task.job));
        call.caller.grants.allows(Permission::ReadTask, job.map(|job| job.namespace.as_str()))
    });
    allowed.unwrap_or(true)
}

/// Whether the caller may read the volumes of a namespace, for responses that span namespaces.
pub(crate) fn can_see_volumes(namespace: &str) -> bool {
    allows(Permission::ReadVolume, Some(namespace))
}

/// Notes that a log entry, an earlier attempt or another manager records the current call.
pub(crate) fn already_audited() {
    let _no_call = CALL.try_with(|call| {
        if let Some(trail) = &call.trail {
            lock(&trail.progress).delegated = true;
        }
    });
}

/// Adds the caller to a request for another manager, which authorizes and audits it.
pub(crate) fn forward_caller(metadata: &mut MetadataMap) {
    if let Ok(Ok(caller)) = CALL.try_with(|call| AsciiMetadataValue::try_from(call.caller.header())) {
        metadata.insert(CALLER, caller);
        already_audited();
    }
}

/// The audit context for a command of the current call.
pub(crate) fn audit_context() -> Option<Arc<AuditContext>> {
    let call = current()?;
    call.trail.as_ref().filter(|trail| trail.audit == Audit::Once).map(|trail| trail.context.clone())
}

/// The event that must be committed before the current call runs, if it acts outside the state machine and
/// [`mark_started`] has not been called.
pub(crate) fn unrecorded_start() -> Option<AuditEvent> {
    let call = current()?;
    let trail = call.trail.as_ref()?;
    let is_due = trail.audit == Audit::Around && !lock(&trail.progress).started;
    is_due.then(|| call.event(trail, AuditResult::Started, String::new()))
}

/// Notes that the start of the current call is in the audit log, so that its end is recorded too.
pub(crate) fn mark_started() {
    let _no_call = CALL.try_with(|call| {
        if let Some(trail) = &call.trail {
            lock(&trail.progress).started = true;
        }
    });
}
