//! One agent's session with the leader.

use std::time::Duration;

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use quorate_base::time::Mono;
use quorate_model::{Name, NodeId, NodeStatus, TaskId};
use quorate_telemetry::metrics;
use quorate_wire::{
    agent::{self as pb, session_request, session_response},
    common::duration,
    status::Reason,
};
use tonic::{Status, Streaming};
use tracing::{info, warn};

use crate::{
    core::Leading,
    dispatcher::{
        Dispatcher, Handle, Managers, Outbox, agent_addresses, feed::Feed, managers_of, stalls, statuses,
    },
    proposer::WriteError,
};

/// Changes of a node's tasks within this time go out as one message.
const DEBOUNCE: Duration = Duration::from_millis(1);
/// The maximum number of in-flight status batches per agent.
const REPORTS_IN_FLIGHT: usize = 8;
/// How many leases a live agent may go without reading. It resumes after processing its assignments, which can mean
/// inspecting thousands of containers.
const MAX_BLOCKED_LEASES: u32 = 6;
/// The maximum number of messages drained, for metrics, from a superseded session.
const MAX_LATE: usize = 64;
/// Heartbeats per lease.
const BEATS_PER_LEASE: u32 = 5;
/// Heartbeats per response. With thousands of agents, responses cost more than the heartbeats.
const BEATS_PER_ACK: u32 = 2;

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    /// The agent went silent.
    #[error("agent {0} was silent for a whole lease")]
    Silent(Name),
    /// The stream broke.
    #[error("the stream broke: {0}")]
    Broken(Box<Status>),
    /// The agent does not read.
    #[error("the agent does not read its messages")]
    NotReading,
    /// The log could not be written.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// Another manager may lead by now.
    #[error("cannot send assignments: no quorum confirms this manager's leadership")]
    Deposed,
    /// The agent was refused.
    #[error("the agent was refused: {0}")]
    Refused(String),
}

/// The leader's end of a session.
pub(super) struct Session {
    dispatcher: Dispatcher,
    leading: Leading,
    outbox: Outbox,
    inbound: Streaming<pb::SessionRequest>,
    /// The lease sent to the agent when the session began; fixed for the session.
    lease: Duration,
    deferred: Option<Box<registration::DeferredFacts>>,
    claim: Option<super::duplicates::Claim>,
}

/// The agent at the other end of a session.
struct AgentIdentity {
    node: NodeId,
    name: Name,
    hello: Box<pb::Hello>,
}

/// The protocol state of an open session.
struct SessionState {
    node: NodeId,
    name: Name,
    /// Identity of the agent's data directory.
    agent: String,
    feed: Box<Feed>,
    sequence: u64,
    /// The highest sequence number that the agent has applied.
    acked: u64,
    /// When its next heartbeat is due.
    beat: Mono,
    /// Heartbeats since the last response.
    beats: u32,
    /// The manager list last sent.
    managers: Managers,
    /// When the outbox became full.
    full_since: Option<Mono>,
    /// Statuses that are committed but not yet acknowledged.
    pending_acks: Vec<pb::StatusMark>,
}

impl Session {
    pub(super) fn new(
        dispatcher: Dispatcher,
        leading: Leading,
        outbox: Outbox,
        inbound: Streaming<pb::SessionRequest>,
    ) -> Self {
        let lease = dispatcher.core.node.view().settings().node_lease;
        Self { dispatcher, leading, outbox, inbound, lease, deferred: None, claim: None }
    }

    pub(super) async fn run(mut self, hello: pb::Hello) -> Result<(), SessionError> {
        if !Box::pin(self.claim_identity(&hello)).await? {
            return Ok(());
        }
        let (node, name) = match Box::pin(self.register(&hello)).await {
            Ok(registered) => registered,
            Err(SessionError::Refused(text)) => return Err(SessionError::Refused(text)),
            Err(error) => {
                // Most often: this manager just lost its leadership.
                self.send_body(redirect_body(&self.dispatcher)).await?;
                return Err(error);
            }
        };
        self.leading.liveness.heard(node);
        let handle = self.dispatcher.enter(node, &self.outbox);
        // If the node was marked down since it registered, it must register again.
        // The view must be a temporary, or it would keep this revision of the state alive for the whole session.
        if self.dispatcher.core.node.view().node(node).is_none_or(|n| n.status != NodeStatus::Ready) {
            self.dispatcher.leave(node, &handle);
            return self.send_body(redirect_body(&self.dispatcher)).await;
        }
        info!(node = %name, term = self.leading.fence.term.0, "agent session opened");
        let identity = AgentIdentity { node, name: name.clone(), hello: Box::new(hello) };
        let ended = self.serve(identity, &handle).await;
        self.dispatcher.leave(node, &handle);
        info!(node = %name, "agent session closed");
        ended
    }

    async fn serve(&mut self, identity: AgentIdentity, handle: &Handle) -> Result<(), SessionError> {
        // Box infrequent futures to keep thousands of idle sessions small.
        let mut state = Box::pin(self.open(identity)).await?;
        let mut reports = FuturesUnordered::new();
        let silence = tokio::time::sleep(self.lease);
        tokio::pin!(silence);
        let clock = self.dispatcher.core.clock.clone();
        let resync = clock.sleep(self.until_resync());
        tokio::pin!(resync);
        loop {
            self.retry_deferred(&state).await?;
            let writable = Box::pin(self.flush_acks(&mut state)).await?;
            // Apply backpressure when the log or the agent is slow.
            let reading = reports.len() < REPORTS_IN_FLIGHT && state.pending_acks.len() < statuses::MAX_BATCH;
            let _unread = (!reading).then(|| self.leading.liveness.unread(state.node));
            tokio::select! {
                biased;
                () = self.leading.group.cancelled() => {
                    self.try_redirect();
                    return Ok(());
                }
                () = handle.superseded.cancelled() => {
                    discard(&mut self.inbound);
                    return Ok(());
                }
                // While the outbox is full, changes coalesce and inbound messages are still read.
                reserved = self.outbox.reserve().map(|permit| permit.map(drop)), if !writable => {
                    reserved.map_err(|_closed| SessionError::NotReading)?;
                }
                Some(done) = reports.next(), if !reports.is_empty() => {
                    let written: Result<pb::StatusAck, WriteError> = done;
                    silence.as_mut().reset(self.lease_deadline());
                    state.pending_acks.extend(written?.marks);
                }
                message = self.inbound.message(), if reading => {
                    let Some(message) = message.map_err(|s| SessionError::Broken(Box::new(s)))? else { return Ok(()) };
                    self.leading.liveness.heard(state.node);
                    reports.extend(Box::pin(self.receive(&mut state, message)).await?);
                    silence.as_mut().reset(self.lease_deadline());
                }
                () = handle.dirty.notified(), if writable => {
                    tokio::time::sleep(DEBOUNCE).await;
                    Box::pin(self.advance(&mut state)).await?;
                }
                emptied = drained(&self.outbox), if state.feed.has_backlog() => {
                    emptied?;
                    Box::pin(self.advance(&mut state)).await?;
                }
                () = &mut resync, if writable => {
                    Box::pin(self.complete(&mut state, "periodic")).await?;
                    resync.set(clock.sleep(self.until_resync()));
                }
                () = &mut silence, if reading => {
                    self.check_lease(&state)?;
                    silence.as_mut().reset(self.lease_deadline());
                }
            }
        }
    }

    /// Handles one message. A batch of statuses results in a write that runs beside the session's other work.
    async fn receive(
        &mut self,
        state: &mut SessionState,
        message: pb::SessionRequest,
    ) -> Result<Option<BoxFuture<'static, Result<pb::StatusAck, WriteError>>>, SessionError> {
        match message.body {
            Some(session_request::Body::Status(batch)) => {
                return Ok(Some(Box::pin(self.report(state, batch)).await?.boxed()));
            }
            Some(session_request::Body::Heartbeat(beat)) => {
                Box::pin(self.take_heartbeat(state, beat)).await?
            }
            Some(session_request::Body::SetWanted(pb::SetWanted {})) => {
                Box::pin(self.complete(state, "asked")).await?
            }
            Some(session_request::Body::Facts(facts)) => Box::pin(self.update_facts(state, facts)).await?,
            // Ignore a repeated hello and message kinds from newer agents.
            Some(session_request::Body::Hello(_)) | None => {}
        }
        Ok(None)
    }

    /// Flushes pending acknowledgements, then returns whether the outbox has capacity.
    async fn flush_acks(&self, state: &mut SessionState) -> Result<bool, SessionError> {
        if self.outbox.capacity() > 0 {
            state.full_since = None;
            if !state.pending_acks.is_empty() {
                let marks = std::mem::take(&mut state.pending_acks);
                self.send_body(session_response::Body::Ack(pb::StatusAck { marks })).await?;
            }
            return Ok(self.outbox.capacity() > 0);
        }
        let now = self.dispatcher.core.clock.monotonic();
        if now.since(*state.full_since.get_or_insert(now)) >= self.lease * MAX_BLOCKED_LEASES {
            return Err(SessionError::NotReading);
        }
        Ok(false)
    }

    /// Sends a final redirect if there is capacity. The end of a term must not block.
    fn try_redirect(&self) {
        let body = Some(redirect_body(&self.dispatcher));
        let _full = self.outbox.try_send(Box::new(pb::SessionResponse { body }));
    }

    /// Checks the lease against the liveness tracker, since a paused or starved leader reads all heartbeats late.
    fn check_lease(&self, state: &SessionState) -> Result<(), SessionError> {
        if self.leading.liveness.quiet(state.node) >= self.lease {
            return Err(SessionError::Silent(state.name.clone()));
        }
        Ok(())
    }

    /// When the lease expires if the agent sends nothing more.
    fn lease_deadline(&self) -> tokio::time::Instant {
        let at = self.dispatcher.core.clock.monotonic().saturating_add(self.lease);
        tokio::time::Instant::from_std(at.instant().into_std())
    }

    /// Sends the welcome and the initial assignments.
    async fn open(&self, identity: AgentIdentity) -> Result<SessionState, SessionError> {
        let AgentIdentity { node, name, hello } = identity;
        let core = &self.dispatcher.core;
        let view = core.node.view();
        let lease = self.lease;
        let welcome = pb::Welcome {
            fence: Some(self.fence()),
            cluster_id: view.cluster().map(|c| c.to_string()).unwrap_or_default(),
            leader: core.name.to_string(),
            heartbeat: Some(duration(lease / BEATS_PER_LEASE)),
            lease: Some(duration(lease)),
            managers: agent_addresses(&view),
            node_id: node.0,
        };
        self.send_body(session_response::Body::Welcome(welcome)).await?;
        let beat = core.clock.monotonic().saturating_add(lease / BEATS_PER_LEASE);
        let managers = managers_of(&view);
        let mut state = SessionState {
            node,
            name,
            agent: hello.agent_id.clone(),
            feed: Box::new(Feed::new(&view, node, &hello)),
            sequence: 1,
            acked: 0,
            beat,
            beats: 0,
            managers,
            full_since: None,
            pending_acks: Vec::new(),
        };
        // An agent that cannot read its first set never sends a heartbeat.
        if self.is_still_waiting(node) {
            self.set_stalled(&state, true).await?;
        }
        self.begin(&view, &mut state, hello.holds_set).await?;
        Ok(state)
    }

    /// Writes statuses to the log, concurrently with the session's other work.
    async fn report(
        &self,
        state: &SessionState,
        batch: pb::StatusBatch,
    ) -> Result<impl Future<Output = Result<pb::StatusAck, WriteError>> + use<>, SessionError> {
        let count = batch.statuses.len();
        if count > statuses::MAX_BATCH {
            metrics::agent_statuses_refused("too-many", count as u64);
            let text = format!("a batch of {count} statuses is too large: at most {}", statuses::MAX_BATCH);
            return self.refuse(Reason::BatchTooLarge, text).await;
        }
        let core = self.dispatcher.core.clone();
        Ok(statuses::write(core, self.leading.clone(), state.node, state.name.clone(), batch))
    }

    /// Responds to a heartbeat. Single-instance tasks run on a granted lease, so only a confirmed leader grants one.
    async fn take_heartbeat(
        &self,
        state: &mut SessionState,
        mut beat: pb::Heartbeat,
    ) -> Result<(), SessionError> {
        let request = beat.lease_request;
        if beat.applied_sequence > state.acked || beat.applied_sequence >= state.sequence {
            self.dispatcher.stalls.progressed(state.node);
            self.set_stalled(state, false).await?;
        } else if self.is_still_waiting(state.node) && !self.set_stalled(state, true).await? {
            beat.warnings.insert(0, stalls::WARNING.to_owned());
        }
        if self.heartbeat(state, beat) {
            self.complete(state, "mismatch").await?;
        }
        if request != 0 {
            self.confirm_leadership(state.node).await?;
            if self.may_grant_lease(state.node) {
                self.ack_heartbeats(state, request);
            }
        }
        Ok(())
    }

    /// Records a contact without progress, and returns whether there has been none for too long.
    fn is_still_waiting(&self, node: NodeId) -> bool {
        self.dispatcher.stalls.waiting(node, self.dispatcher.core.clock.monotonic(), self.lease)
    }

    /// Waits for a quorum to confirm this leader. The node's heartbeats go unread meanwhile.
    async fn confirm_leadership(&self, node: NodeId) -> Result<(), SessionError> {
        let _unread = self.leading.liveness.unread(node);
        let leads = self.dispatcher.core.node.still_leads(self.leading.fence.term).await;
        if leads { Ok(()) } else { Err(SessionError::Deposed) }
    }

    /// The successor of a single instance waits from the time at which its node was proposed as down, so no lease may be
    /// granted after that, however long the commit takes.
    fn may_grant_lease(&self, node: NodeId) -> bool {
        // In this order, because a verdict is settled only once the view shows it.
        !self.leading.liveness.has_verdict(node)
            && self
                .dispatcher
                .core
                .node
                .view()
                .node(node)
                .is_some_and(|node| node.status == NodeStatus::Ready)
    }

    /// Records a heartbeat. Returns whether the agent's set differs from the last one sent.
    fn heartbeat(&self, state: &mut SessionState, mut beat: pb::Heartbeat) -> bool {
        let now = self.dispatcher.core.clock.monotonic();
        metrics::agent_heartbeat_lag(now.since(state.beat));
        state.beat = now.saturating_add(self.lease / BEATS_PER_LEASE);
        let acked = beat.applied_sequence.clamp(state.acked, state.sequence);
        metrics::agent_assignments_acked(acked - std::mem::replace(&mut state.acked, acked));
        let differs = beat.applied_sequence == state.sequence && beat.set_hash != state.feed.hash();
        beat.warnings.extend(self.claim.as_ref().and_then(|claim| claim.beat(now)));
        self.dispatcher.heartbeats.record(state.node, beat, |task| state.feed.contains(TaskId(task)));
        state.beats += 1;
        if state.beats >= BEATS_PER_ACK {
            self.ack_heartbeats(state, 0);
        }
        if differs {
            warn!(node = %state.name, sequence = state.sequence, "the agent's assignment set differs from the one sent");
        }
        differs
    }

    /// Acknowledges heartbeats, including the manager list if it changed.
    fn ack_heartbeats(&self, state: &mut SessionState, lease_granted: u64) {
        let view = self.dispatcher.core.node.view();
        let managers = managers_of(&view);
        let news = if managers == state.managers { Vec::new() } else { agent_addresses(&view) };
        let replaced_orphans = self.dispatcher.heartbeats.replaced_orphans(&view, state.node);
        let heard = session_response::Body::Heard(pb::Heard {
            managers: news,
            lease_granted,
            replaced_orphans,
            cluster_version: view.settings().version.0,
        });
        // Do not block: the next response carries the same information.
        if self.outbox.try_send(Box::new(pb::SessionResponse { body: Some(heard) })).is_ok() {
            (state.managers, state.beats) = (managers, 0);
        }
    }

    fn fence(&self) -> pb::Fence {
        let fence = self.leading.fence;
        pb::Fence { epoch: fence.epoch.0, term: fence.term.0 }
    }

    async fn refuse<T>(&self, reason: Reason, message: String) -> Result<T, SessionError> {
        let refusal =
            pb::Refusal { reason: reason.to_string(), message: message.clone(), ..pb::Refusal::default() };
        self.send_body(session_response::Body::Refusal(refusal)).await?;
        Err(SessionError::Refused(message))
    }

    /// Sends a message. An agent whose outbox stays full for a whole lease is disconnected.
    async fn send_body(&self, body: session_response::Body) -> Result<(), SessionError> {
        let sent =
            self.outbox.send_timeout(Box::new(pb::SessionResponse { body: Some(body) }), self.lease).await;
        sent.map_err(|_| SessionError::NotReading)
    }
}

/// Waits until the outbox is empty.
async fn drained(outbox: &Outbox) -> Result<(), SessionError> {
    let all = Box::pin(outbox.reserve_many(outbox.max_capacity())).await;
    all.map(drop).map_err(|_closed| SessionError::NotReading)
}

/// Discards a superseded session's remaining messages and counts the statuses among them.
fn discard(inbound: &mut Streaming<pb::SessionRequest>) {
    for _ in 0..MAX_LATE {
        let Some(Ok(Some(message))) = inbound.message().now_or_never() else { return };
        if let Some(session_request::Body::Status(batch)) = message.body {
            metrics::agent_statuses_refused("superseded", batch.statuses.len() as u64);
        }
    }
}

fn redirect_body(dispatcher: &Dispatcher) -> session_response::Body {
    dispatcher.redirect().body.unwrap_or(session_response::Body::Redirect(pb::Redirect::default()))
}

mod assignments;
mod registration;
#[cfg(test)]
mod tests;
