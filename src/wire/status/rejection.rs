//! The state machine's rejections as API errors.

use quorate_model::{Name, Revision, recorded::errors::exceeding_namespace};
use quorate_state::{ErrorKind, Rejection};

use super::{ApiError, Reason};
use crate::api::task_etag;

/// Takes the namespace from the message of a quota or a cap, because a stored rejection has nothing else.
fn quota_exceeded(message: &str) -> ApiError {
    let error = ApiError::new(Reason::QuotaExceeded, message);
    match exceeding_namespace(message) {
        Some(namespace) => error.with("namespace", namespace),
        None => error,
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        let message = rejection.to_string();
        let job = |reason, namespace: &Name, name: &Name| {
            Self::new(reason, message.clone()).with("job", format_args!("{namespace}/{name}"))
        };
        match rejection {
            Rejection::Operation { kind: ErrorKind::QuotaExceeded, .. } => quota_exceeded(&message),
            Rejection::Operation { kind, .. } => Self::new(kind.into(), message),
            Rejection::JobNotFound { namespace, name } => job(Reason::JobNotFound, &namespace, &name),
            Rejection::JobTypeChanged { namespace, name, stored, sent } => {
                job(Reason::JobTypeChanged, &namespace, &name).with("stored", stored).with("sent", sent)
            }
            Rejection::EtagMismatch { namespace, name, stored, sent, by, at } => {
                let reason = if sent == Revision(0) { Reason::JobExists } else { Reason::EtagMismatch };
                let error = job(reason, &namespace, &name).with("stored", stored).with("sent", sent);
                if stored == Revision(0) {
                    return error;
                }
                error.with("changed_by", by).with("changed_at", at)
            }
            Rejection::TaskNotFound { task } => Self::new(Reason::TaskNotFound, message).with("task", task),
            Rejection::TaskNotRunning { task, .. } => {
                Self::new(Reason::TaskNotRunning, message).with("task", task)
            }
            Rejection::TaskMoved { stored, sent, by, at } => Self::new(Reason::EtagMismatch, message)
                .with("task", stored.task)
                .with("stored", task_etag(stored))
                .with("sent", task_etag(sent))
                .with("changed_by", by)
                .with("changed_at", at),
            Rejection::JobPurging { namespace, name } => job(Reason::JobPurging, &namespace, &name),
            Rejection::NotScalable { namespace, name } => job(Reason::NotScalable, &namespace, &name),
            Rejection::JobInvalid(list) => Self::invalid(Reason::JobInvalid, "the job", list),
            Rejection::Invalid(list) => Self::invalid(Reason::ArgumentInvalid, "the request", list),
            Rejection::NodeNameTaken { name } => Self::new(Reason::NodeNameTaken, message).with("node", name),
            Rejection::RequestReused { id } => {
                Self::new(Reason::RequestIdReused, message).with("request_id", id)
            }
            Rejection::NeedsVersion { needs, version } => {
                Self::new(Reason::ClusterTooOld, message).with("needs", needs).with("version", version)
            }
            // Only the leader's own commands can get the last two.
            Rejection::Gone { .. }
            | Rejection::WrongJobStatus { .. }
            | Rejection::StaleFence { .. }
            | Rejection::AlreadyInitialised
            | Rejection::ManagerTooOld { .. } => Self::new(Reason::StateMoved, message),
        }
    }
}

impl From<ErrorKind> for Reason {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::NotFound => Self::ResourceNotFound,
            ErrorKind::AlreadyExists => Self::ResourceExists,
            ErrorKind::InUse => Self::ResourceInUse,
            ErrorKind::WrongState => Self::WrongState,
            ErrorKind::Invalid => Self::ArgumentInvalid,
            ErrorKind::PermissionDenied => Self::PermissionDenied,
            ErrorKind::Unauthenticated => Self::Unauthenticated,
            ErrorKind::NodeNotFound => Self::NodeNotFound,
            ErrorKind::Conflict => Self::StateMoved,
            ErrorKind::QuotaExceeded => Self::QuotaExceeded,
            ErrorKind::Unspecified => Self::Internal,
        }
    }
}
