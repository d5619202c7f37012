//! The event history in a task's status.

use std::sync::Arc;

use quorate_base::Timestamp;
use quorate_model::task::{MAX_DETAIL, cut};
use quorate_model::{TaskEvent, TaskEventKind, TaskStatus};

use super::{Cause, Exit};

/// Whether `new` needs a report. Events alone do not; they are sent with the next report.
pub(crate) fn needs_report(old: &TaskStatus, new: &TaskStatus) -> bool {
    TaskStatus { events: Arc::clone(&old.events), ..new.clone() } != *old
}

/// Appends an event. Consecutive duplicates and adoptions are collapsed, so that engine outages and agent restarts
/// do not evict useful events.
pub(super) fn with_event(
    status: &mut TaskStatus,
    kind: TaskEventKind,
    at: Timestamp,
    code: Option<i32>,
    detail: &str,
) {
    let detail = Some(cut(detail, MAX_DETAIL)).filter(|text| !text.is_empty());
    if let Some(last) = status.events.last()
        && last.kind == kind
    {
        if kind == TaskEventKind::Adopted {
            // The new adoption replaces the last one.
            let before = status.events.len() - 1;
            status.events = status.events.iter().take(before).cloned().collect();
        } else if last.code == code && last.detail.as_deref() == detail {
            return;
        }
    }
    let event = TaskEvent { kind, at, code, detail: detail.map(Into::into) };
    *status = status.clone().with_event(event);
}

/// The event kind for an exit, with the exit code or signal number.
pub(super) fn of_exit(exit: &Exit) -> (TaskEventKind, Option<i32>) {
    match exit.cause {
        Cause::Itself | Cause::OutsideStop => (TaskEventKind::Exited, exit.code),
        Cause::Signal(signal) => (TaskEventKind::Killed, Some(signal)),
        Cause::OutOfMemory => (TaskEventKind::OutOfMemory, exit.code),
    }
}
