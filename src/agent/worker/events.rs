//! Task events that originate outside the runner.

use futures::future::join_all;
use quorate_model::{TaskEvent, TaskEventKind, TaskId, TaskStatus};

use super::Worker;
use crate::runtime::Health;

impl Worker {
    /// Records and reports an event without changing the task's state.
    pub(crate) fn record_event(&self, task: TaskId, kind: TaskEventKind, code: Option<i32>, detail: &str) {
        self.record_event_if(task, kind, code, detail, |_| true);
    }

    /// Records health changes as events until cancelled. They trigger no action.
    pub(crate) async fn watch_health(&self) {
        let all = self.core.runtimes.all().map(|runtime| async {
            loop {
                self.record_health(&runtime.health().await);
            }
        });
        join_all(all.collect::<Vec<_>>()).await;
    }

    fn record_health(&self, Health { unit, healthy, detail }: &Health) {
        let entry = self.find(unit.task);
        if entry.is_none_or(|entry| entry.is_err() || entry.is_ok_and(|(work, _)| work.unit != *unit)) {
            return;
        }
        let kind = if *healthy { TaskEventKind::Healthy } else { TaskEventKind::Unhealthy };
        self.record_event_if(unit.task, kind, None, detail, |status| latest_health(status) != Some(kind));
    }

    fn record_event_if(
        &self,
        task: TaskId,
        kind: TaskEventKind,
        code: Option<i32>,
        detail: &str,
        wanted: impl FnOnce(&TaskStatus) -> bool,
    ) {
        let core = &self.core;
        let at = core.clock.now();
        core.ledger.change_if(|contents| {
            let Some(entry) = contents.tasks.get_mut(&task) else { return ((), false) };
            let status = &mut entry.record.status;
            if status.state.is_terminal() || !wanted(status) {
                return ((), false);
            }
            let detail = Some(detail).filter(|text| !text.is_empty()).map(Into::into);
            *status = status.clone().with_event(TaskEvent { kind, at, code, detail });
            status.seq = core.next_seq(status.seq);
            core.reporter.report(task, status.clone());
            ((), true)
        });
    }
}

/// The latest health or start event.
fn latest_health(status: &TaskStatus) -> Option<TaskEventKind> {
    use TaskEventKind::{Healthy, Restarting, Started, Unhealthy};
    let last = status.events.iter().rev().map(|event| event.kind);
    last.into_iter().find(|kind| matches!(kind, Healthy | Unhealthy | Started | Restarting))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Timestamp;
    use quorate_model::TaskState;

    #[test]
    fn a_restart_resets_health() {
        use TaskEventKind::{Adopted, Exited, Healthy, Restarting, Started, Unhealthy};
        let status = |kinds: &[TaskEventKind]| {
            let status = TaskStatus::by_manager(TaskState::Running, Timestamp::EPOCH);
            kinds.iter().fold(status, |status, kind| {
                status.with_event(TaskEvent { kind: *kind, at: Timestamp::EPOCH, code: None, detail: None })
            })
        };
        assert_eq!(latest_health(&status(&[])), None);
        assert_eq!(latest_health(&status(&[Started, Healthy, Adopted])), Some(Healthy));
        assert_eq!(latest_health(&status(&[Started, Healthy, Unhealthy])), Some(Unhealthy));
        assert_eq!(latest_health(&status(&[Started, Healthy, Exited, Restarting, Started])), Some(Started));
    }
}
