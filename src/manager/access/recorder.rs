//! Queues the audit events that have no command of their own. `api::audit` sends them to the leader.

use std::{sync::Arc, time::Duration};

use quorate_base::time::Clock;
use quorate_wire::api::{AuditEvent, RecordAuditEventRequest};
use tokio::sync::mpsc;
use tracing::warn;

use super::limits::{Limiter, Rate};

/// Events that can wait for a leader. Refusals may fill only half of the queue.
const QUEUE: usize = 4096;
/// Recorded refusals per credential.
const REFUSALS: Rate = Rate { interval: Duration::from_secs(60), burst: 50 };
/// An upper estimate of an event's encoded size.
pub(crate) const EVENT_BYTES: usize = 1024;

/// A handle to the queue of events.
#[derive(Clone)]
pub(crate) struct Recorder(Arc<Shared>);

struct Shared {
    queue: mpsc::Sender<RecordAuditEventRequest>,
    refusals: Limiter<String>,
    clock: Clock,
}

impl Recorder {
    /// Also returns the receiving end of the queue.
    pub(crate) fn new(clock: Clock) -> (Self, mpsc::Receiver<RecordAuditEventRequest>) {
        let (queue, events) = mpsc::channel(QUEUE);
        (Self(Arc::new(Shared { queue, refusals: Limiter::new(), clock })), events)
    }

    /// Records a call that took effect, or may have.
    pub(crate) fn action(&self, event: AuditEvent) {
        self.enqueue(event, false);
    }

    /// Records a call that had no effect. Beyond the caller's rate, it is only counted in the caller's next refusal.
    pub(crate) fn refusal(&self, event: AuditEvent) {
        let admitted = self.0.refusals.admit(event.credential_id.clone(), REFUSALS, self.0.clock.monotonic());
        if let Ok(suppressed) = admitted {
            self.enqueue(AuditEvent { suppressed, ..event }, true);
        }
    }

    fn enqueue(&self, event: AuditEvent, refusal: bool) {
        let queue = &self.0.queue;
        match queue.try_reserve().ok().filter(|_| !refusal || queue.capacity() > QUEUE / 2) {
            Some(slot) => {
                slot.send(RecordAuditEventRequest { event: Some(event), refusal, request_id: String::new() })
            }
            None => warn!(?event, "cannot queue an audit event"),
        }
    }
}
