//! The event history in a task's status.

use std::sync::Arc;

use quorate_base::Timestamp;
use quorate_model::task::{MAX_DETAIL, MAX_EVENTS, cut};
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
    *status = append_event(status.clone(), event);
}

/// A full history loses its oldest event, other than a conflict. That stays true for the whole life of the task.
pub(crate) fn append_event(mut status: TaskStatus, event: TaskEvent) -> TaskStatus {
    let oldest = status.events.iter().position(|event| event.kind != TaskEventKind::Conflict);
    if let Some(oldest) = oldest.filter(|_| status.events.len() >= MAX_EVENTS) {
        let mut events = status.events.to_vec();
        events.remove(oldest);
        status.events = events.into();
    }
    status.with_event(event)
}

/// The event kind for an exit, with the exit code or signal number.
pub(super) fn of_exit(exit: &Exit) -> (TaskEventKind, Option<i32>) {
    match exit.cause {
        Cause::Itself | Cause::OutsideStop => (TaskEventKind::Exited, exit.code),
        Cause::Signal(signal) => (TaskEventKind::Killed, Some(signal)),
        Cause::OutOfMemory => (TaskEventKind::OutOfMemory, exit.code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_outlasts_any_number_of_restarts() {
        let mut status = TaskStatus::by_manager(quorate_model::TaskState::Running, Timestamp::EPOCH);
        with_event(&mut status, TaskEventKind::Conflict, Timestamp::EPOCH, None, "./config/app.yml");
        for code in 0..20 {
            with_event(&mut status, TaskEventKind::Exited, Timestamp::EPOCH, Some(code), "");
        }
        assert_eq!((status.events.len(), status.events[0].kind), (MAX_EVENTS, TaskEventKind::Conflict));
        assert_eq!(status.events[MAX_EVENTS - 1].code, Some(19));
    }
}
