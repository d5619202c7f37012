//! The queue of messages to one agent.
//!
//! It holds at most one message with assignments, so that the responses to heartbeats and statuses always have room and
//! little to wait for.

use quorate_wire::agent::{self as pb, session_response::Body};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

/// The capacity of the queue.
pub(super) const CAPACITY: usize = 64;

/// The sending end. Messages are boxed because the queue allocates dozens of slots and is usually empty.
pub(super) type Outbox = mpsc::Sender<Box<Queued>>;

/// A message in the queue.
#[derive(Debug)]
pub(super) struct Queued {
    body: Body,
    /// Keeps the next assignments out of the queue.
    _slot: Option<OwnedSemaphorePermit>,
}

impl Queued {
    /// A message without assignments.
    pub(super) fn control(body: Body) -> Box<Self> {
        Box::new(Self { body, _slot: None })
    }

    /// A message that holds the session's one `slot` for assignments until it leaves the queue.
    pub(super) fn assignments(body: Body, slot: OwnedSemaphorePermit) -> Box<Self> {
        Box::new(Self { body, _slot: Some(slot) })
    }

    pub(super) fn into_response(self) -> pb::SessionResponse {
        pb::SessionResponse { body: Some(self.body) }
    }
}
