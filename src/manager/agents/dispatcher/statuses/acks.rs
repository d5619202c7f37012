//! The acknowledgements that a session owes its agent.

use std::sync::Mutex;

use quorate_base::sync::lock;
use quorate_state::Report;
use quorate_wire::agent as pb;
use tokio::sync::Notify;

/// Collects acknowledgements until the session can send them.
#[derive(Debug, Default)]
pub(in crate::agents::dispatcher) struct Acks {
    owed: Mutex<Option<pb::StatusAck>>,
    added: Notify,
}

impl Acks {
    /// Acknowledges statuses that need no write.
    pub(super) fn ignored(&self, marks: Vec<pb::StatusMark>) {
        if !marks.is_empty() {
            self.add(marks);
        }
    }

    /// Acknowledges committed statuses.
    pub(super) fn written(&self, reports: &[Report]) {
        let mark = |report: &Report| pb::StatusMark { task_id: report.task.0, seq: report.status.seq };
        self.add(reports.iter().map(mark));
    }

    fn add(&self, marks: impl IntoIterator<Item = pb::StatusMark>) {
        lock(&self.owed).get_or_insert_default().marks.extend(marks);
        self.added.notify_one();
    }

    /// How many statuses the next message acknowledges.
    pub(in crate::agents::dispatcher) fn count(&self) -> usize {
        lock(&self.owed).as_ref().map_or(0, |ack| ack.marks.len())
    }

    /// Waits for the next message. Cancel safe.
    pub(in crate::agents::dispatcher) async fn next(&self) -> pb::StatusAck {
        loop {
            let next = lock(&self.owed).take();
            match next {
                Some(ack) => return ack,
                None => self.added.notified().await,
            }
        }
    }
}
