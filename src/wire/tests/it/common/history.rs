//! Random events, traces and outcomes.

use proptest::{collection::vec, option, prelude::*};
use quorate_model::{
    Invalid, InvalidList, JobId, JobStatus, JobVersion, NodeId, Revision, TaskEvent, TaskEventKind,
    TraceContext,
};
use quorate_state::{Receipt, Rejection, SeenTask, TaskOrder};

use super::values::{moment, name, of, task_id, text};

pub(crate) fn trace() -> impl Strategy<Value = Option<TraceContext>> {
    option::of((any::<([u8; 16], [u8; 8])>(), any::<u8>()).prop_map(
        |((mut trace_id, mut span_id), flags)| {
            // Never all zero.
            trace_id[0] |= 1;
            span_id[0] |= 1;
            TraceContext { trace_id, span_id, flags }
        },
    ))
}

pub(crate) fn task_event() -> impl Strategy<Value = TaskEvent> {
    let detail = option::of("[a-z]{1,20}".prop_map(Into::into));
    (of(&TaskEventKind::ALL), moment(), option::of(any::<i32>()), detail)
        .prop_map(|(kind, at, code, detail)| TaskEvent { kind, at, code, detail })
}

/// A task as a caller saw it.
pub(crate) fn seen() -> impl Strategy<Value = SeenTask> {
    (task_id(), any::<u64>()).prop_map(|(task, edited)| SeenTask { task, edited: Revision(edited) })
}

pub(crate) fn order() -> impl Strategy<Value = TaskOrder> {
    prop_oneof![Just(TaskOrder::Stop), Just(TaskOrder::Restart), text().prop_map(TaskOrder::Signal)]
}

fn receipt() -> impl Strategy<Value = Receipt> {
    prop_oneof![
        Just(Receipt::Done),
        (any::<(u32, u32, bool, bool, u64)>(), of(&[JobStatus::Active, JobStatus::Stopped])).prop_map(
            |((id, version, created, unchanged, edited), status)| Receipt::Job {
                id: JobId(id),
                version: JobVersion(version),
                created,
                unchanged,
                edited: Revision(edited),
                status,
            }
        ),
        seen().prop_map(|SeenTask { task, edited }| Receipt::Task { id: task, edited }),
        (task_id(), any::<u32>()).prop_map(|(first, count)| Receipt::Tasks { first, count }),
        (any::<u32>(), vec(task_id(), 0..5))
            .prop_map(|(changed, refused)| Receipt::Changed { changed, refused }),
        any::<u32>().prop_map(|id| Receipt::Node { id: NodeId(id) }),
    ]
}

fn refusal() -> impl Strategy<Value = Rejection> {
    let list = || vec((text(), text()), 0..4);
    let list =
        move || list().prop_map(|l| InvalidList(l.into_iter().map(|(p, r)| Invalid::new(p, r)).collect()));
    let types = || of(&["service", "batch"]);
    prop_oneof![
        (name(), name()).prop_map(|(namespace, name)| Rejection::JobNotFound { namespace, name }),
        (name(), name(), types(), types()).prop_map(|(namespace, name, stored, sent)| {
            Rejection::JobTypeChanged { namespace, name, stored, sent }
        }),
        (name(), name(), any::<(u64, u64)>(), text(), moment()).prop_map(
            |(namespace, name, (stored, sent), by, at)| Rejection::EtagMismatch {
                namespace,
                name,
                stored: Revision(stored),
                sent: Revision(sent),
                by: by.into(),
                at,
            }
        ),
        seen().prop_map(|seen| Rejection::TaskNotFound { task: seen.task }),
        (seen(), text()).prop_map(|(seen, why)| Rejection::TaskNotRunning { task: seen.task, why }),
        (seen(), seen(), text(), moment())
            .prop_map(|(stored, sent, by, at)| { Rejection::TaskMoved { stored, sent, by: by.into(), at } }),
        (name(), name()).prop_map(|(namespace, name)| Rejection::JobPurging { namespace, name }),
        (name(), name()).prop_map(|(namespace, name)| Rejection::NotScalable { namespace, name }),
        list().prop_map(Rejection::JobInvalid),
        list().prop_map(Rejection::Invalid),
        name().prop_map(|name| Rejection::NodeNameTaken { name }),
        Just(Rejection::AlreadyInitialised),
    ]
}

/// Any outcome that is cached.
pub(crate) fn answer() -> impl Strategy<Value = Result<Receipt, Rejection>> {
    prop_oneof![receipt().prop_map(Ok), refusal().prop_map(Err)]
}
