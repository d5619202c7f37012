//! The commands that wait in one lane, shared by their submitters and the lane's task.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_base::{sync::lock, time::Mono};
use quorate_state::{Actor, Envelope};
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};

use super::{
    Committed, WriteError,
    admission::{Class, Refusal},
    cost::Cost,
    entry::{Edited, Packing},
    fair_queue::FairQueue,
};

/// A command on its way to the log.
pub(super) struct Proposal {
    pub(super) envelope: Envelope,
    pub(super) class: Class,
    pub(super) edited: Option<Edited>,
    pub(super) queued_at: Mono,
    pub(super) responder: Responder,
}

impl Proposal {
    fn is_shed(&self, now: Mono, max_wait: Duration) -> bool {
        match self.class {
            Class::NewWork => now.since(self.queued_at) > max_wait,
            // Kept even if the caller has left: it may be an audit record.
            Class::Call => false,
            // Whoever replaces the submitter sends it again.
            Class::Internal => self.responder.to.is_closed(),
        }
    }
}

/// Receives a command's result.
pub(super) type Response = oneshot::Receiver<Result<Committed, WriteError>>;

/// Delivers a command's result. The command counts as pending until this is dropped.
pub(super) struct Responder {
    to: oneshot::Sender<Result<Committed, WriteError>>,
    _pending: Pending,
    _turn: Option<OwnedSemaphorePermit>,
}

impl Responder {
    pub(super) fn new(pending: &Arc<AtomicUsize>) -> (Self, Response) {
        let (to, response) = oneshot::channel();
        pending.fetch_add(1, Ordering::Relaxed);
        (Self { to, _pending: Pending(pending.clone()), _turn: None }, response)
    }

    /// Keeps `turn` until the command has its result, even if its submitter leaves.
    pub(super) fn holding(self, turn: Option<OwnedSemaphorePermit>) -> Self {
        Self { _turn: turn, ..self }
    }

    pub(super) fn respond(self, result: Result<Committed, WriteError>) {
        // The caller may have timed out, which does not affect the write.
        let _gone = self.to.send(result);
    }
}

/// A guard that counts one pending command.
struct Pending(Arc<AtomicUsize>);

impl Drop for Pending {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The commands of one log entry.
pub(super) struct Entry {
    pub(super) proposals: Vec<Proposal>,
    pub(super) cost: Cost,
    pub(super) longest_wait: Duration,
    /// Whether it emptied the queue.
    pub(super) is_last: bool,
}

#[derive(Default)]
pub(super) struct Queue {
    inner: Mutex<Inner>,
    arrived: Notify,
    holds: Mutex<Holds>,
    last_hold_ended: Notify,
}

/// The [`Hold`]s that have not expired.
#[derive(Default)]
struct Holds {
    count: usize,
    generation: u64,
}

/// Tells the lane that more commands may be about to arrive.
pub(super) struct Hold<'a> {
    queue: &'a Queue,
    generation: u64,
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        let mut holds = lock(&self.queue.holds);
        if holds.generation == self.generation {
            holds.count -= 1;
            if holds.count == 0 {
                self.queue.last_hold_ended.notify_one();
            }
        }
    }
}

#[derive(Default)]
struct Inner {
    waiting: FairQueue<Actor, Proposal>,
    delay: Duration,
    is_closed: bool,
}

impl Queue {
    /// # Errors
    /// [`WriteError::Overloaded`] or [`WriteError::Stopped`].
    pub(super) fn push(&self, cost: Cost, proposal: Proposal) -> Result<(), WriteError> {
        let caller = proposal.envelope.actor.clone();
        let mut inner = lock(&self.inner);
        if inner.is_closed {
            return Err(WriteError::Stopped);
        }
        proposal.class.check_room(inner.waiting.cost_of(&caller), inner.waiting.cost())?;
        inner.waiting.push(caller, cost, proposal);
        drop(inner);
        self.arrived.notify_one();
        Ok(())
    }

    /// Waits until a command has been pushed since the last call.
    pub(super) async fn arrival(&self) {
        self.arrived.notified().await;
    }

    pub(super) fn hold(&self) -> Hold<'_> {
        let mut holds = lock(&self.holds);
        holds.count += 1;
        Hold { queue: self, generation: holds.generation }
    }

    pub(super) fn is_held(&self) -> bool {
        lock(&self.holds).count > 0
    }

    /// Disregards the present holds, so that a thread that stays busy delays only one entry.
    pub(super) fn expire_holds(&self) {
        let mut holds = lock(&self.holds);
        *holds = Holds { count: 0, generation: holds.generation + 1 };
    }

    /// Waits until it has no [`Hold`].
    pub(super) async fn release(&self) {
        while self.is_held() {
            self.last_hold_ended.notified().await;
        }
    }

    /// Takes the commands of the next entry, if any wait.
    pub(super) fn next_entry(&self, now: Mono) -> Option<Entry> {
        let mut packing = Packing::default();
        let mut inner = lock(&self.inner);
        let proposals = inner.waiting.take(|cost, proposal| packing.offer(cost, proposal.edited.as_ref()));
        let is_last = inner.waiting.is_empty();
        if is_last {
            inner.delay = Duration::ZERO;
        }
        drop(inner);
        let longest_wait = proposals.iter().map(|proposal| now.since(proposal.queued_at)).max()?;
        Some(Entry { proposals, cost: packing.cost(), longest_wait, is_last })
    }

    /// Refuses the commands that are no longer worth proposing, and measures [`Self::delay`].
    pub(super) fn shed(&self, now: Mono, max_wait: Duration) {
        let mut inner = lock(&self.inner);
        let shed = inner.waiting.extract(|proposal| proposal.is_shed(now, max_wait));
        let oldest = inner.waiting.heads().map(|proposal| proposal.queued_at).min();
        inner.delay = oldest.map_or(Duration::ZERO, |oldest| now.since(oldest));
        drop(inner);
        for overdue in shed.into_iter().filter(|proposal| proposal.class == Class::NewWork) {
            overdue.responder.respond(Err(Refusal::QueueDelay.record()));
        }
    }

    /// Fails the waiting commands and all later ones.
    pub(super) fn close(&self) {
        let mut inner = lock(&self.inner);
        inner.is_closed = true;
        let left = inner.waiting.extract(|_| true);
        drop(inner);
        for proposal in left {
            proposal.responder.respond(Err(WriteError::Stopped));
        }
    }

    /// The cost of the waiting commands.
    pub(super) fn cost(&self) -> Cost {
        lock(&self.inner).waiting.cost()
    }

    /// How long the oldest command had waited when the lane was last found full.
    pub(super) fn delay(&self) -> Duration {
        lock(&self.inner).delay
    }
}
