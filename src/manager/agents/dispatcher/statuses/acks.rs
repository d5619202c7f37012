//! The acknowledgements that a session owes its agent.

use std::sync::Mutex;

use quorate_base::sync::lock;
use quorate_state::Report;
use quorate_wire::agent as pb;
use tokio::sync::Notify;

/// Collects acknowledgements until the session can send them.
#[derive(Debug, Default)]
pub(in crate::agents::dispatcher) struct Acks {
    owed: Mutex<Owed>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Owed {
    next: Option<pb::StatusAck>,
    /// Statuses that wait to be committed.
    unwritten: usize,
    /// Whether some waited at the last reminder, and none has been committed since.
    is_stuck: bool,
}

impl Acks {
    /// Acknowledges statuses that need no write.
    pub(super) fn ignored(&self, marks: Vec<pb::StatusMark>) {
        if !marks.is_empty() {
            self.add(&mut lock(&self.owed), marks);
        }
    }

    /// Counts statuses that have joined the backlog.
    pub(super) fn queued(&self, count: usize) {
        lock(&self.owed).unwritten += count;
    }

    /// Acknowledges committed statuses.
    pub(super) fn written(&self, reports: &[Report]) {
        let mut owed = lock(&self.owed);
        owed.unwritten = owed.unwritten.saturating_sub(reports.len());
        owed.is_stuck = false;
        let mark = |report: &Report| pb::StatusMark { task_id: report.task.0, seq: report.status.seq };
        self.add(&mut owed, reports.iter().map(mark));
    }

    /// Acknowledges nothing if statuses have waited since the last call. An agent of 0.2.0 or earlier leaves a leader
    /// that sends it no acknowledgement for six leases.
    pub(in crate::agents::dispatcher) fn remind(&self) {
        let mut owed = lock(&self.owed);
        if owed.is_stuck {
            self.add(&mut owed, []);
        }
        owed.is_stuck = owed.unwritten > 0;
    }

    fn add(&self, owed: &mut Owed, marks: impl IntoIterator<Item = pb::StatusMark>) {
        owed.next.get_or_insert_default().marks.extend(marks);
        self.added.notify_one();
    }

    /// How many statuses the next message acknowledges.
    pub(in crate::agents::dispatcher) fn count(&self) -> usize {
        lock(&self.owed).next.as_ref().map_or(0, |ack| ack.marks.len())
    }

    /// Waits for the next message. Cancel safe.
    pub(in crate::agents::dispatcher) async fn next(&self) -> pb::StatusAck {
        loop {
            let next = lock(&self.owed).next.take();
            match next {
                Some(ack) => return ack,
                None => self.added.notified().await,
            }
        }
    }
}
