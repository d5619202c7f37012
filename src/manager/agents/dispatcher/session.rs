//! One agent's session with the leader.
//!
//! Its parts run concurrently, and the one that reads never waits for another. A slow log, a slow quorum or an agent that
//! reads late therefore delays only what depends on it, and every heartbeat is heard when it arrives.

mod assignments;
mod heartbeat;
mod registration;
#[cfg(test)]
mod tests;

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::FutureExt as _;
use quorate_model::{Name, NodeId, NodeStatus};
use quorate_state::State;
use quorate_telemetry::metrics;
use quorate_wire::{
    agent::{self as pb, session_request, session_response},
    common::duration,
    status::Reason,
};
use tonic::{Status, Streaming};
use tracing::info;

use self::{
    assignments::Sent,
    heartbeat::{Heartbeats, Responses},
    registration::{Admitted, RecordUpdates},
};
use crate::{
    agents::{
        dispatcher::{
            Dispatcher, Handle, agent_addresses,
            feed::Feed,
            inbox::Resync,
            managers_of,
            outbox::{Outbox, Queued},
            statuses::{self, Source},
            urgency::Urgency,
        },
        leading::Leading,
        liveness::BEATS_PER_LEASE,
    },
    core::proposer::WriteError,
};

/// How many leases a live agent may go without reading.
const MAX_BLOCKED_LEASES: u32 = 6;
/// The most statuses whose acknowledgements an agent may leave unread. Far more than it can have tasks.
const MAX_UNREAD_ACKS: usize = 200_000;
/// The maximum number of messages drained, for metrics, from a superseded session.
const MAX_LATE: usize = 64;

type Inbound = Box<Streaming<pb::SessionRequest>>;

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    /// The stream broke.
    #[error("the stream broke: {0}")]
    Broken(Box<Status>),
    /// The agent does not read.
    #[error("the agent does not read its messages")]
    NotReading,
    /// The node's record could not be written.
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
    /// The lease sent to the agent when the session began; fixed for the session.
    lease: Duration,
}

/// What the parts of an open session share.
struct Open {
    node: NodeId,
    handle: Arc<Handle>,
    source: Arc<Source>,
    /// The urgency of bringing the agent's set up to date.
    set_urgency: Urgency,
    sent: Mutex<Sent>,
    responses: Responses,
    record: Mutex<RecordUpdates>,
}

/// Removes a session from the dispatcher when dropped.
struct Entered<'a> {
    dispatcher: &'a Dispatcher,
    open: Box<Open>,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.dispatcher.leave(self.open.node, &self.open.handle);
        info!(node = %self.open.source.name, "agent session closed");
    }
}

impl Session {
    pub(super) fn new(dispatcher: Dispatcher, leading: Leading, outbox: Outbox) -> Self {
        let lease = dispatcher.core.node.view().settings().node_lease;
        Self { dispatcher, leading, outbox, lease }
    }

    pub(super) async fn run(self, hello: Box<pb::Hello>, inbound: Inbound) -> Result<(), SessionError> {
        tokio::select! {
            biased;
            () = self.leading.group.cancelled() => {
                // The end of a term must not block.
                let _full = self.outbox.try_send(Queued::control(self.dispatcher.redirect()));
                Ok(())
            }
            ended = self.serve(hello, inbound) => ended,
        }
    }

    async fn serve(&self, hello: Box<pb::Hello>, mut inbound: Inbound) -> Result<(), SessionError> {
        // Box infrequent futures to keep thousands of idle sessions small.
        let Some(admitted) = Box::pin(self.admit(&hello)).await? else { return Ok(()) };
        let Admitted { node, name, claim, record } = admitted;
        let entered = self.enter(node, name, record);
        let open = &*entered.open;
        // If the node was marked down since it registered, it must register again.
        if !self.is_ready(node) {
            return Box::pin(self.send(self.dispatcher.redirect())).await;
        }
        Box::pin(self.welcome(open)).await?;
        self.dispatcher.allow_relays(&open.handle, &self.outbox);
        let feed = Box::new(Feed::new(node));
        let holds_set = hello.holds_set;
        drop(hello);
        let heartbeats = Heartbeats::new(claim, self.dispatcher.core.clock.monotonic());
        let ended = tokio::select! {
            biased;
            () = open.handle.superseded.cancelled() => Ok(()),
            ended = self.listen(open, &mut inbound, heartbeats) => ended,
            Err(error) = self.grant_leases(open) => Err(error),
            Err(error) = self.acknowledge(open) => Err(error),
            Err(error) = self.assign(open, feed, holds_set) => Err(error),
            Err(error) = self.keep_record(open) => Err(error),
            never = self.resync_periodically(open) => match never {},
        };
        if open.handle.superseded.is_cancelled() {
            discard(&mut inbound);
        }
        ended
    }

    fn enter(&self, node: NodeId, name: Name, record: RecordUpdates) -> Entered<'_> {
        self.leading.liveness.heard(node);
        let handle = self.dispatcher.enter(node);
        info!(node = %name, term = self.leading.fence.term.0, "agent session opened");
        // An earlier session may have written other facts since the node was registered.
        handle.record_outdated.notify_one();
        let view = self.dispatcher.core.node.view();
        let open = Open {
            node,
            source: Source::new(node, name, handle.superseded.clone()),
            handle,
            set_urgency: assignments::set_urgency(&view, node),
            sent: Mutex::default(),
            responses: Responses::new(managers_of(&view)),
            record: Mutex::new(record),
        };
        Entered { dispatcher: &self.dispatcher, open: Box::new(open) }
    }

    fn is_ready(&self, node: NodeId) -> bool {
        self.dispatcher.core.node.view().node(node).is_some_and(|node| node.status == NodeStatus::Ready)
    }

    /// Sends the welcome. It is cheap and starts the heartbeats, so unlike the first set it waits for no turn.
    async fn welcome(&self, open: &Open) -> Result<(), SessionError> {
        let welcome = {
            let view = self.dispatcher.core.node.view();
            pb::Welcome {
                fence: Some(self.fence()),
                cluster_id: view.cluster().map(|c| c.to_string()).unwrap_or_default(),
                leader: self.dispatcher.core.name.to_string(),
                heartbeat: Some(duration(self.lease / BEATS_PER_LEASE)),
                lease: Some(duration(self.lease)),
                managers: agent_addresses(&view),
                node_id: open.node.0,
                cluster_version: view.settings().version.0,
                position: Some(self.position(&view)),
            }
        };
        // An agent that cannot read its first set never sends a heartbeat.
        self.note_no_progress(open);
        self.send(session_response::Body::Welcome(welcome)).await
    }

    /// Reads the agent's messages until it closes the stream.
    async fn listen(
        &self,
        open: &Open,
        inbound: &mut Inbound,
        mut heartbeats: Heartbeats,
    ) -> Result<(), SessionError> {
        loop {
            let message = inbound.message().await.map_err(|status| SessionError::Broken(Box::new(status)))?;
            let Some(message) = message else { return Ok(()) };
            self.leading.liveness.heard(open.node);
            let too_many = match message.body {
                Some(session_request::Body::Status(batch)) if batch.statuses.len() > statuses::MAX_BATCH => {
                    batch.statuses.len()
                }
                Some(body) => {
                    self.receive(open, &mut heartbeats, body)?;
                    continue;
                }
                // A message kind from a newer agent.
                None => continue,
            };
            metrics::agent_statuses_refused("too-many", too_many as u64);
            let text =
                format!("a batch of {too_many} statuses is too large: at most {}", statuses::MAX_BATCH);
            return Box::pin(self.refuse(Reason::BatchTooLarge, text)).await;
        }
    }

    /// Hands a message to the part of the session that deals with it.
    fn receive(
        &self,
        open: &Open,
        heartbeats: &mut Heartbeats,
        body: session_request::Body,
    ) -> Result<(), SessionError> {
        match body {
            session_request::Body::Status(_) if open.source.acks.count() > MAX_UNREAD_ACKS => {
                return Err(SessionError::NotReading);
            }
            session_request::Body::Status(batch) => {
                let core = &self.dispatcher.core;
                self.dispatcher.statuses.receive(
                    &core.node.view(),
                    &open.source,
                    batch,
                    core.clock.monotonic(),
                );
            }
            session_request::Body::Heartbeat(beat) => self.take_heartbeat(open, heartbeats, beat),
            session_request::Body::SetWanted(wanted) => {
                open.handle.inbox.resync(Resync::Asked(wanted.held), open.set_urgency);
            }
            session_request::Body::Facts(facts) => open.update_facts(facts),
            session_request::Body::Hello(_) => {}
        }
        Ok(())
    }

    /// Sends the acknowledgements of statuses.
    async fn acknowledge(&self, open: &Open) -> Result<Infallible, SessionError> {
        loop {
            let ack = open.source.acks.next().await;
            if !ack.marks.is_empty() {
                self.dispatcher.pace.reported(open.node);
            }
            Box::pin(self.send(session_response::Body::Ack(ack))).await?;
        }
    }

    /// Waits for a quorum to confirm this leader.
    async fn confirm_leadership(&self) -> Result<(), SessionError> {
        let leads = self.dispatcher.core.node.still_leads(self.leading.fence.term).await;
        if leads { Ok(()) } else { Err(SessionError::Deposed) }
    }

    fn position(&self, view: &State) -> pb::StatePosition {
        self.dispatcher.core.node.position(view, self.leading.fence.term)
    }

    fn fence(&self) -> pb::Fence {
        let fence = self.leading.fence;
        pb::Fence { epoch: fence.epoch.0, term: fence.term.0 }
    }

    async fn refuse<T>(&self, reason: Reason, message: String) -> Result<T, SessionError> {
        let refusal =
            pb::Refusal { reason: reason.to_string(), message: message.clone(), ..pb::Refusal::default() };
        self.send(session_response::Body::Refusal(refusal)).await?;
        Err(SessionError::Refused(message))
    }

    /// Sends a message without assignments.
    async fn send(&self, body: session_response::Body) -> Result<(), SessionError> {
        self.while_reading(self.outbox.send(Queued::control(body))).await
    }

    /// Waits for room in the outbox, unless the agent is gone or has stopped reading.
    async fn while_reading<T, E>(&self, room: impl Future<Output = Result<T, E>>) -> Result<T, SessionError> {
        let room = tokio::time::timeout(self.lease * MAX_BLOCKED_LEASES, room).await;
        room.ok().and_then(Result::ok).ok_or(SessionError::NotReading)
    }
}

/// Discards a superseded session's remaining messages and counts the statuses among them.
fn discard(inbound: &mut Inbound) {
    for _ in 0..MAX_LATE {
        let Some(Ok(Some(message))) = inbound.message().now_or_never() else { return };
        if let Some(session_request::Body::Status(batch)) = message.body {
            metrics::agent_statuses_refused("superseded", batch.statuses.len() as u64);
        }
    }
}
