//! The newest status of each task, kept until the managers have committed it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Clock, CoalescingQueue, Mono};
use quorate_model::{TaskId, TaskState, TaskStatus};
use quorate_wire::agent::shows_failure;
use tokio::sync::watch;

use crate::config::MAX_TASKS;

/// How long a batch waits for its starting tasks, so that the quick steps of a start share one write to the log.
const LINGER: Duration = Duration::from_millis(25);

/// Statuses on their way to the managers. A newer status of a task replaces an older one; none is lost on a broken
/// session, and none is sent twice in one session.
#[derive(Debug)]
pub(crate) struct Reporter {
    /// Not sent in this session.
    waiting: CoalescingQueue<TaskId, TaskStatus>,
    /// Sent in this session, not acknowledged.
    sent: Mutex<BTreeMap<TaskId, TaskStatus>>,
    /// The tasks whose waiting status is a step of their start. Notifies when it becomes empty.
    starting: watch::Sender<BTreeSet<TaskId>>,
    /// When the next batch stops waiting for them.
    due: Mutex<Option<Mono>>,
    /// The tasks whose readiness the leader waits for.
    expedited: Mutex<BTreeSet<TaskId>>,
    /// The tasks whose waiting status goes ahead of the others. Notifies when it stops being empty.
    urgent: watch::Sender<BTreeSet<TaskId>>,
}

impl Default for Reporter {
    fn default() -> Self {
        // Tasks being removed also need room, hence twice the limit.
        Self {
            waiting: CoalescingQueue::new(2 * MAX_TASKS),
            sent: Mutex::default(),
            starting: watch::Sender::default(),
            due: Mutex::default(),
            expedited: Mutex::default(),
            urgent: watch::Sender::default(),
        }
    }
}

impl Reporter {
    /// Queues a task's newest status.
    pub(crate) fn report(&self, task: TaskId, status: TaskStatus) {
        let starts = status.state < TaskState::Running;
        let has_settled = status.is_ready() || status.state.is_terminal();
        let is_awaited = has_settled && lock(&self.expedited).remove(&task);
        let is_urgent = is_awaited || shows_failure(&status);
        self.starting.send_if_modified(|starting| {
            self.push(task, status);
            let changed = if starts { starting.insert(task) } else { starting.remove(&task) };
            changed && starting.is_empty()
        });
        if is_urgent {
            self.urgent.send_if_modified(|urgent| urgent.insert(task) && urgent.len() == 1);
        }
    }

    /// Treats the status with which these tasks become ready as urgent.
    pub(crate) fn expedite(&self, tasks: impl IntoIterator<Item = TaskId>) {
        lock(&self.expedited).extend(tasks);
    }

    fn push(&self, task: TaskId, status: TaskStatus) {
        if let Err(full) = self.waiting.push(task, status) {
            // Unreachable within the worker's task limit. The next complete set would trigger another report.
            tracing::error!(%task, %full, "a status was dropped");
        }
    }

    /// Waits until a status is to be sent. Safe to cancel.
    pub(crate) async fn ready(&self) {
        self.waiting.ready().await;
        let clock = Clock::system();
        let mut starting = self.starting.subscribe();
        let due = *lock(&self.due).get_or_insert_with(|| clock.monotonic().saturating_add(LINGER));
        let _either = tokio::time::timeout_at(due.instant(), starting.wait_for(BTreeSet::is_empty)).await;
    }

    /// Waits until an urgent status is to be sent. Safe to cancel.
    pub(crate) async fn urgent(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.urgent.subscribe().wait_for(|urgent| !urgent.is_empty()).await;
    }

    /// Takes up to `max` statuses to send, urgent ones first.
    pub(crate) fn take(&self, max: usize) -> Vec<(TaskId, TaskStatus)> {
        self.starting.send_modify(BTreeSet::clear);
        *lock(&self.due) = None;
        let urgent = self.urgent.send_replace(BTreeSet::new());
        if !urgent.is_empty() {
            let mut all = self.waiting.take_batch(usize::MAX);
            all.sort_by_key(|(task, _)| !urgent.contains(task));
            self.waiting.put_back(all);
        }
        let batch = self.waiting.take_batch(max);
        lock(&self.sent).extend(batch.iter().cloned());
        batch
    }

    /// Requeues statuses that were taken but not sent.
    pub(crate) fn put_back(&self, unsent: Vec<(TaskId, TaskStatus)>) {
        let mut sent = lock(&self.sent);
        for (task, _) in &unsent {
            sent.remove(task);
        }
        drop(sent);
        self.waiting.put_back(unsent);
    }

    /// Requeues unacknowledged statuses after a session ends.
    pub(crate) fn rewind(&self) {
        let sent = std::mem::take(&mut *lock(&self.sent));
        self.waiting.put_back(sent.into_iter().collect());
    }

    /// Records that statuses of `task` up to `seq` are committed. With `u64::MAX`, the task has left the node.
    pub(crate) fn acknowledge(&self, task: TaskId, seq: u64) {
        if seq == u64::MAX {
            lock(&self.expedited).remove(&task);
        }
        let mut sent = lock(&self.sent);
        if sent.get(&task).is_some_and(|status| status.seq <= seq) {
            sent.remove(&task);
        }
    }

    /// Whether this status was sent in this session and is not acknowledged.
    pub(crate) fn has_sent(&self, task: TaskId, seq: u64) -> bool {
        lock(&self.sent).get(&task).is_some_and(|status| status.seq == seq)
    }

    /// Statuses that were sent in this session and are not acknowledged.
    pub(crate) fn sent(&self) -> usize {
        lock(&self.sent).len()
    }

    /// Statuses that are not acknowledged.
    pub(crate) fn unacknowledged(&self) -> usize {
        self.waiting.len().saturating_add(self.sent())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Timestamp;

    fn status(seq: u64) -> TaskStatus {
        TaskStatus { seq, ..TaskStatus::by_manager(TaskState::Running, Timestamp::EPOCH) }
    }

    fn seqs(batch: &[(TaskId, TaskStatus)]) -> Vec<(u64, u64)> {
        batch.iter().map(|(task, status)| (task.0, status.seq)).collect()
    }

    #[tokio::test]
    async fn the_newest_status_is_kept_until_it_is_acknowledged() {
        let reporter = Reporter::default();
        reporter.report(TaskId(1), status(1));
        reporter.report(TaskId(1), status(2));
        reporter.ready().await;
        assert_eq!(seqs(&reporter.take(9)), [(1, 2)]);
        assert_eq!(seqs(&reporter.take(9)), [], "sent once per session");
        reporter.acknowledge(TaskId(1), 1);
        assert_eq!(reporter.unacknowledged(), 1, "an older one was acknowledged");
        reporter.rewind();
        assert_eq!(seqs(&reporter.take(9)), [(1, 2)], "sent again in the next session");
        reporter.acknowledge(TaskId(1), 2);
        reporter.rewind();
        assert_eq!(reporter.unacknowledged(), 0);
    }

    #[test]
    fn a_rewind_never_hides_a_newer_status() {
        let reporter = Reporter::default();
        reporter.report(TaskId(1), status(1));
        reporter.take(9);
        reporter.report(TaskId(1), status(2));
        reporter.rewind();
        assert_eq!(seqs(&reporter.take(9)), [(1, 2)]);
    }

    #[tokio::test]
    async fn a_batch_waits_for_starting_tasks_until_it_is_due() {
        use futures::FutureExt as _;

        let reporter = Reporter::default();
        let accepted = TaskStatus { state: TaskState::Accepted, ..status(1) };
        *lock(&reporter.due) = Some(Clock::system().monotonic().saturating_add(Duration::from_secs(3600)));
        reporter.report(TaskId(1), accepted.clone());
        assert!(reporter.ready().now_or_never().is_none());
        reporter.report(TaskId(1), status(2));
        assert!(reporter.ready().now_or_never().is_some());
        assert_eq!(seqs(&reporter.take(9)), [(1, 2)]);
        reporter.report(TaskId(2), accepted);
        reporter.ready().await;
        assert_eq!(seqs(&reporter.take(9)), [(2, 1)], "a slow start is reported");
    }

    #[test]
    fn failures_and_awaited_readiness_go_first() {
        use futures::FutureExt as _;

        let reporter = Reporter::default();
        let ready = TaskStatus { running_since: Some(Timestamp::EPOCH), ..status(2) };
        reporter.expedite([TaskId(7)]);
        for task in 0..5 {
            reporter.report(TaskId(task), ready.clone());
        }
        reporter.report(TaskId(7), TaskStatus { state: TaskState::Accepted, ..status(1) });
        assert!(reporter.urgent().now_or_never().is_none());
        reporter.report(TaskId(7), ready);
        reporter.report(TaskId(8), TaskStatus { state: TaskState::Failed, ..status(1) });
        assert!(reporter.urgent().now_or_never().is_some());
        assert_eq!(seqs(&reporter.take(3)), [(7, 2), (8, 1), (0, 2)]);
        assert!(reporter.urgent().now_or_never().is_none());
    }

    #[test]
    fn batches_are_bounded() {
        let reporter = Reporter::default();
        for task in 0..5 {
            reporter.report(TaskId(task), status(1));
        }
        reporter.put_back(reporter.take(4));
        assert_eq!(reporter.sent(), 0);
        assert_eq!(reporter.take(3).len(), 3);
        assert_eq!(reporter.take(3).len(), 2);
    }
}
