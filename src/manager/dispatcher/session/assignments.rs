//! Sends assignments: first a hash check or the complete set, then sequenced increments.

use std::time::Duration;

use quorate_base::rand::Rng;
use quorate_model::NodeId;
use quorate_state::State;
use quorate_telemetry::metrics;
use quorate_wire::agent::{self as pb, session_response};

use super::{Session, SessionError, SessionState};
use crate::dispatcher::spans;

impl Session {
    /// Sends the initial check or set. After a leader change most agents already have the right set, and resending all
    /// of them would keep the new leader's CPUs busy for seconds.
    pub(super) async fn begin(
        &self,
        view: &State,
        state: &mut SessionState,
        holds_set: bool,
    ) -> Result<(), SessionError> {
        if !holds_set {
            return self.send_complete_set(view, state).await;
        }
        let check = pb::SetCheck {
            fence: Some(self.fence()),
            results_in: state.sequence,
            set_hash: state.feed.hash(),
        };
        self.send_as_leader(state.node, "check", session_response::Body::Check(check)).await
    }

    /// Sends the changes since the last message, as far as they fit.
    pub(super) async fn advance(&self, state: &mut SessionState) -> Result<(), SessionError> {
        let view = self.dispatcher.core.node.view();
        self.note_drained(state);
        let Some(change) = state.feed.increment(&view) else { return Ok(()) };
        spans::record_dispatch(&view, &state.name, &self.dispatcher.core.clock, &change.assignments);
        let message = pb::AssignmentSet {
            fence: Some(self.fence()),
            applies_to: state.sequence,
            results_in: state.sequence + 1,
            ..change
        };
        state.sequence += 1;
        // Sending can wait, and a view keeps replaced tasks in memory.
        drop(view);
        self.send_as_leader(state.node, "incremental", session_response::Body::Increment(message)).await
    }

    /// Resends the complete set. Tasks that are already correct are unaffected.
    pub(super) async fn complete(&self, state: &mut SessionState, reason: &str) -> Result<(), SessionError> {
        metrics::agent_resyncs(reason, 1);
        let view = self.dispatcher.core.node.view();
        state.sequence += 1;
        self.send_complete_set(&view, state).await
    }

    /// Sends the complete set with the current sequence number.
    async fn send_complete_set(&self, view: &State, state: &mut SessionState) -> Result<(), SessionError> {
        let complete = {
            // This takes milliseconds per thousand tasks. Limit concurrency so that many agents cannot starve other
            // work.
            let _waiting = self.leading.liveness.unread(state.node);
            let _turn = self.dispatcher.sets.acquire().await;
            self.note_drained(state);
            state.feed.complete(view)
        };
        spans::record_dispatch(view, &state.name, &self.dispatcher.core.clock, &complete.assignments);
        let message = pb::AssignmentSet { fence: Some(self.fence()), results_in: state.sequence, ..complete };
        self.send_as_leader(state.node, "complete", session_response::Body::Complete(message)).await
    }

    fn note_drained(&self, state: &mut SessionState) {
        if self.outbox.capacity() == self.outbox.max_capacity() {
            state.feed.drained();
        }
    }

    /// Sends assignments after confirming leadership, so that a paused or partitioned leader sends none. Agents also
    /// reject those of an older leader.
    async fn send_as_leader(
        &self,
        node: NodeId,
        form: &'static str,
        body: session_response::Body,
    ) -> Result<(), SessionError> {
        self.confirm_leadership(node).await?;
        metrics::agent_assignments_sent(form, 1);
        self.send_body(body).await
    }

    /// The delay until the next complete set, with jitter to spread agents out.
    pub(super) fn until_resync(&self) -> Duration {
        let resync = self.dispatcher.resync;
        Rng::from_entropy().duration_between(resync - resync / 5, resync)
    }
}
