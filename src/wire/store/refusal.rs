//! The encoding of cached rejections.

use quorate_model::{Invalid, InvalidList, Name, Revision, TaskId};
use quorate_state::{Halt, Rejection};

use super::{bad, name, pack::moment, required};
use crate::generated::store::{self as pb, refusal::Kind};

/// The types of jobs, as a refusal names them.
const TYPES: [&str; 4] = ["service", "batch", "global", "global-batch"];

fn key(namespace: &Name, name: &Name) -> pb::JobKey {
    pb::JobKey { namespace: namespace.as_str().to_owned(), name: name.as_str().to_owned() }
}

fn violations(list: &InvalidList) -> pb::Violations {
    let one = |one: &Invalid| pb::Violation { path: one.path.clone(), reason: one.reason.clone() };
    pb::Violations { list: list.0.iter().map(one).collect() }
}

impl From<&Rejection> for pb::Refusal {
    fn from(value: &Rejection) -> Self {
        let kind = match value {
            Rejection::JobNotFound { namespace, name } => Some(Kind::JobNotFound(key(namespace, name))),
            Rejection::JobTypeChanged { namespace, name, stored, sent } => {
                Some(Kind::JobTypeChanged(pb::TypeRefusal {
                    job: Some(key(namespace, name)),
                    stored: (*stored).to_owned(),
                    sent: (*sent).to_owned(),
                }))
            }
            Rejection::EtagMismatch { namespace, name, stored, sent, by, at } => {
                Some(Kind::EtagMismatch(pb::EtagRefusal {
                    job: Some(key(namespace, name)),
                    stored: stored.0,
                    sent: sent.0,
                    by: by.to_string(),
                    at_ms: at.as_millis(),
                }))
            }
            Rejection::TaskNotFound { task } => Some(Kind::TaskNotFound(task.0)),
            Rejection::TaskNotRunning { task, why } => {
                Some(Kind::TaskNotRunning(pb::TaskOrderRefusal { task: task.0, why: why.clone() }))
            }
            Rejection::TaskMoved { stored, sent, by, at } => Some(Kind::TaskMoved(pb::TaskRefusal {
                stored: Some((*stored).into()),
                sent: Some((*sent).into()),
                by: by.to_string(),
                at_ms: at.as_millis(),
            })),
            Rejection::JobPurging { namespace, name } => Some(Kind::JobPurging(key(namespace, name))),
            Rejection::NotScalable { namespace, name } => Some(Kind::NotScalable(key(namespace, name))),
            Rejection::JobInvalid(list) => Some(Kind::JobInvalid(violations(list))),
            Rejection::Invalid(list) => Some(Kind::Invalid(violations(list))),
            Rejection::NodeNameTaken { name } => Some(Kind::NodeNameTaken(name.as_str().to_owned())),
            Rejection::AlreadyInitialised => Some(Kind::AlreadyInitialised(pb::Done {})),
            Rejection::Operation { kind, message } => {
                Some(Kind::Operation(pb::OperationRefusal { kind: (*kind).into(), message: message.clone() }))
            }
            // Never cached.
            Rejection::Gone { .. }
            | Rejection::WrongJobStatus { .. }
            | Rejection::StaleFence { .. }
            | Rejection::RequestReused { .. }
            | Rejection::NeedsVersion { .. }
            | Rejection::ManagerTooOld { .. } => None,
        };
        Self { kind }
    }
}

fn job(key: Option<pb::JobKey>) -> Result<(Name, Name), Halt> {
    let key = required("job", key)?;
    Ok((name("namespace", &key.namespace)?, name("name of a job", &key.name)?))
}

fn job_type(text: &str) -> Result<&'static str, Halt> {
    let known = TYPES.into_iter().find(|known| *known == text);
    known.ok_or_else(|| bad("job type", format!("{text:?} is unknown")))
}

fn list(violations: pb::Violations) -> InvalidList {
    InvalidList(violations.list.into_iter().map(|one| Invalid::new(one.path, one.reason)).collect())
}

impl TryFrom<pb::Refusal> for Rejection {
    type Error = Halt;

    fn try_from(value: pb::Refusal) -> Result<Self, Halt> {
        Ok(match required("refusal", value.kind)? {
            Kind::JobNotFound(key) => {
                let (namespace, name) = job(Some(key))?;
                Self::JobNotFound { namespace, name }
            }
            Kind::JobTypeChanged(change) => {
                let (namespace, name) = job(change.job)?;
                let stored = job_type(&change.stored)?;
                let sent = job_type(&change.sent)?;
                Self::JobTypeChanged { namespace, name, stored, sent }
            }
            Kind::EtagMismatch(one) => {
                let (namespace, name) = job(one.job)?;
                let stored = Revision(one.stored);
                let sent = Revision(one.sent);
                Self::EtagMismatch { namespace, name, stored, sent, by: one.by.into(), at: moment(one.at_ms) }
            }
            Kind::TaskNotFound(task) => Self::TaskNotFound { task: TaskId(task) },
            Kind::TaskNotRunning(one) => Self::TaskNotRunning { task: TaskId(one.task), why: one.why },
            Kind::TaskMoved(one) => Self::TaskMoved {
                stored: required("task", one.stored)?.into(),
                sent: required("expected task", one.sent)?.into(),
                by: one.by.into(),
                at: moment(one.at_ms),
            },
            Kind::JobPurging(key) => {
                let (namespace, name) = job(Some(key))?;
                Self::JobPurging { namespace, name }
            }
            Kind::NotScalable(key) => {
                let (namespace, name) = job(Some(key))?;
                Self::NotScalable { namespace, name }
            }
            Kind::Operation(one) => Self::Operation { kind: one.kind(), message: one.message },
            Kind::JobInvalid(violations) => Self::JobInvalid(list(violations)),
            Kind::Invalid(violations) => Self::Invalid(list(violations)),
            Kind::NodeNameTaken(text) => Self::NodeNameTaken { name: name("name of a node", &text)? },
            Kind::AlreadyInitialised(pb::Done {}) => Self::AlreadyInitialised,
        })
    }
}
