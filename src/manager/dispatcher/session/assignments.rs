//! What a session tells its agent to run: a check or the complete set first, then chained changes.

use std::time::Duration;

use quorate_base::rand::Rng;
use quorate_state::State;
use quorate_telemetry::metrics;
use quorate_wire::agent::{self as pb, session_response};

use super::{Session, SessionError, Stage};
use crate::dispatcher::{
    set::{self, Told},
    spans,
};

impl Session {
    /// The first order of a session. An agent that comes from another leader most often holds what it should: sending all
    /// tasks of all agents at once would keep the processors of a new leader busy for seconds.
    pub(super) async fn begin(
        &self,
        view: &State,
        stage: &Stage,
        holds_set: bool,
    ) -> Result<(), SessionError> {
        if !holds_set {
            return self.tell(view, stage).await;
        }
        let (fence, results_in, set_hash) = (Some(self.fence()), stage.sequence, stage.hash);
        let check = pb::SetCheck { fence, results_in, set_hash };
        self.order("check", session_response::Body::Check(check)).await
    }

    /// Tells what changed since the last message.
    pub(super) async fn advance(&self, stage: &mut Stage) -> Result<(), SessionError> {
        let view = self.dispatcher.core.node.view();
        let wanted = set::wanted(&view, stage.node);
        let change = set::difference(&view, &stage.told, &wanted);
        if change.is_empty() {
            return Ok(());
        }
        stage.hash = set::hash(&wanted);
        spans::told(&view, &stage.name, &self.dispatcher.core.clock, &change.assignments);
        let message = pb::AssignmentSet {
            fence: Some(self.fence()),
            applies_to: stage.sequence,
            results_in: stage.sequence + 1,
            assignments: change.assignments,
            removals: change.removals,
            set_hash: stage.hash,
        };
        stage.sequence += 1;
        stage.told = wanted;
        self.order("incremental", session_response::Body::Increment(message)).await
    }

    /// The complete set, within a session: what runs as it should is not touched by it.
    pub(super) async fn complete(&self, stage: &mut Stage, reason: &str) -> Result<(), SessionError> {
        metrics::agent_resyncs(reason, 1);
        let view = self.dispatcher.core.node.view();
        stage.told = set::wanted(&view, stage.node);
        stage.hash = set::hash(&stage.told);
        stage.sequence += 1;
        self.tell(&view, stage).await
    }

    /// Sends all of `stage.told` under its number.
    async fn tell(&self, view: &State, stage: &Stage) -> Result<(), SessionError> {
        let complete = {
            // Some milliseconds for a thousand tasks. When a thousand agents want that at once, all else has its turn in
            // between.
            let _waiting = self.leading.liveness.unread(stage.node);
            let _turn = self.dispatcher.sets.acquire().await;
            set::difference(view, &Told::new(), &stage.told)
        };
        spans::told(view, &stage.name, &self.dispatcher.core.clock, &complete.assignments);
        let message = pb::AssignmentSet {
            fence: Some(self.fence()),
            applies_to: 0,
            results_in: stage.sequence,
            assignments: complete.assignments,
            removals: Vec::new(),
            set_hash: stage.hash,
        };
        self.order("complete", session_response::Body::Complete(message)).await
    }

    /// Tells an agent what to do. Agents refuse an older leader's orders; one that was frozen or cut off gives none.
    async fn order(&self, form: &'static str, body: session_response::Body) -> Result<(), SessionError> {
        if !self.dispatcher.core.node.still_leads(self.leading.fence.term).await {
            return Err(SessionError::Deposed);
        }
        metrics::agent_assignments_sent(form, 1);
        self.send_body(body).await
    }

    /// How long until the next complete set: not of all agents at once.
    pub(super) fn until_resync(&self) -> Duration {
        let resync = self.dispatcher.resync;
        Rng::from_entropy().duration_between(resync - resync / 5, resync)
    }
}
