//! Sends assignments: first a hash check or the complete set, then sequenced increments.

use std::{convert::Infallible, sync::Arc, time::Duration};

use quorate_base::{rand::Rng, sync::lock};
use quorate_model::{NodeId, TaskState};
use quorate_state::State;
use quorate_telemetry::metrics;
use quorate_wire::agent::{self as pb, session_response::Body};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Open, Session, SessionError};
use crate::agents::{
    dispatcher::{
        feed::Feed,
        inbox::{Resync, Work},
        outbox::Queued,
        spans,
        urgency::Urgency,
    },
    liveness,
};

/// Changes of a node's tasks within this time go out as one message.
const DEBOUNCE: Duration = Duration::from_millis(1);

/// The set after the last message.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sent {
    /// 0 before the first.
    pub(super) sequence: u64,
    pub(super) hash: u64,
}

/// A message, and its label in the metrics.
type Message = (&'static str, Body);

/// An agent asks for the lease of its single-instance tasks only once it has the leader's set, so it cannot wait for that.
pub(super) fn set_urgency(view: &State, node: NodeId) -> Urgency {
    let mut tasks = view.tasks_on(node).filter(|task| task.holds_resources());
    if tasks.any(|task| view.needs_lease(task)) { Urgency::HIGHEST } else { Urgency::SESSION }
}

impl Session {
    /// Sends the node's assignments and their changes.
    pub(super) async fn assign(
        &self,
        open: &Open,
        mut feed: Box<Feed>,
        holds_set: bool,
    ) -> Result<Infallible, SessionError> {
        let inbox = &open.handle.inbox;
        let slots = Arc::new(Semaphore::new(1));
        inbox.request(open.set_urgency);
        loop {
            // Changes accumulate until the previous message has left the queue, and then until this one's turn.
            let slot = Box::pin(self.while_reading(slots.clone().acquire_owned())).await?;
            inbox.turn(&self.dispatcher.pace).await;
            Box::pin(self.send_next(open, &mut feed, holds_set, slot)).await?;
        }
    }

    async fn send_next(
        &self,
        open: &Open,
        feed: &mut Feed,
        holds_set: bool,
        slot: OwnedSemaphorePermit,
    ) -> Result<(), SessionError> {
        let is_first = lock(&open.sent).sequence == 0;
        if !is_first {
            tokio::time::sleep(DEBOUNCE).await;
        }
        let work = open.handle.inbox.take();
        let urgency = work.urgency.unwrap_or(Urgency::LOWEST);
        let message = match (is_first, holds_set) {
            (true, true) => Some(self.check(open, feed)),
            (true, false) => Some(self.complete(open, feed).await),
            (false, _) => self.update(open, feed, work).await,
        };
        if feed.has_backlog() {
            open.handle.inbox.request(urgency);
        }
        let Some((form, body)) = message else { return Ok(()) };
        let room = self.while_reading(self.outbox.reserve()).await?;
        // Last, so that a paused or partitioned leader sends no assignments. Agents also reject those of an older leader.
        self.confirm_leadership().await?;
        metrics::agent_assignments_sent(form, 1);
        room.send(Queued::assignments(body, slot));
        Ok(())
    }

    /// Asks the agent to compare its set. After a leader change most agents already have the right one, and resending
    /// all of them would keep the new leader's CPUs busy for seconds.
    fn check(&self, open: &Open, feed: &mut Feed) -> Message {
        feed.assume_current(&self.dispatcher.core.node.view());
        let Sent { sequence, hash } = open.advance(feed);
        (
            "check",
            Body::Check(pb::SetCheck { fence: Some(self.fence()), results_in: sequence, set_hash: hash }),
        )
    }

    /// The message that does `work`, unless the agent needs none.
    async fn update(&self, open: &Open, feed: &mut Feed, work: Work) -> Option<Message> {
        let Some(resync) = work.resync else {
            let view = self.dispatcher.core.node.view();
            let changed = if work.rescan { feed.all_tasks(&view) } else { work.tasks };
            let increment = feed.increment(&view, changed)?;
            return Some(("incremental", Body::Increment(self.chained(&view, open, feed, increment))));
        };
        if let Resync::Asked(Some(held)) = &resync {
            let view = self.dispatcher.core.node.view();
            if let Some(differences) = feed.resume(&view, held) {
                return Some(("resumed", Body::Increment(self.chained(&view, open, feed, differences))));
            }
        }
        metrics::agent_resyncs(resync.label(), 1);
        Some(self.complete(open, feed).await)
    }

    /// The complete set. Tasks that are already correct are unaffected by it.
    async fn complete(&self, open: &Open, feed: &mut Feed) -> Message {
        // This takes milliseconds per thousand tasks. Limit concurrency so that many agents cannot starve other work.
        let _permit = self.dispatcher.sets.acquire().await;
        // Only now, because a view keeps replaced tasks in memory.
        let view = self.dispatcher.core.node.view();
        let complete = feed.complete(&view);
        (
            "complete",
            Body::Complete(pb::AssignmentSet { applies_to: 0, ..self.chained(&view, open, feed, complete) }),
        )
    }

    /// Makes `set` the session's next message.
    fn chained(&self, view: &State, open: &Open, feed: &Feed, set: pb::AssignmentSet) -> pb::AssignmentSet {
        let clock = &self.dispatcher.core.clock;
        spans::record_dispatch(view, &open.source.name, clock, &set.assignments);
        let unreported = u32::from(TaskState::Assigned.number());
        let new_tasks = set.assignments.iter().filter(|task| task.observed_state == unreported).count();
        self.dispatcher.pace.sent(open.node, new_tasks, clock.monotonic());
        let sequence = open.advance(feed).sequence;
        pb::AssignmentSet {
            fence: Some(self.fence()),
            applies_to: sequence - 1,
            results_in: sequence,
            position: Some(self.position(view)),
            ..set
        }
    }

    /// Has the complete set sent from time to time, when no other work waits.
    pub(super) async fn resync_periodically(&self, open: &Open) -> Infallible {
        loop {
            self.dispatcher.core.clock.sleep(self.until_resync()).await;
            Box::pin(self.dispatcher.pace.turn(Urgency::LOWEST)).await;
            open.handle.inbox.resync(Resync::Periodic, Urgency::SESSION);
        }
    }

    /// The delay until the next complete set, with jitter to spread agents out.
    fn until_resync(&self) -> Duration {
        let resync = self.dispatcher.resync * liveness::stretch(&self.dispatcher.core.node.view());
        Rng::from_entropy().duration_between(resync - resync / 5, resync)
    }
}

impl Open {
    /// Numbers the feed's current set.
    fn advance(&self, feed: &Feed) -> Sent {
        let mut sent = lock(&self.sent);
        *sent = Sent { sequence: sent.sequence + 1, hash: feed.hash() };
        *sent
    }
}
