//! Relays: dedicated streams to an agent, separate from its session.
//!
//! Agents accept no RPCs, so the leader sends [`pb::OpenRelay`] over the session and the agent dials back with the
//! relay's id. A relay carries one operation, such as logs, exec or a file transfer.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{id::RequestIds, sync::lock};
use quorate_model::{Name, NodeId, NodeStatus};
use quorate_wire::{
    agent::{self as pb, relay_request, relay_response, session_response},
    status::{ApiError, Reason},
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    access::certificate::speaks_for,
    agents::dispatcher::{Dispatcher, Handle, outbox::Queued},
    request::RETRY_AFTER,
};

/// The maximum number of pending relays.
const MAX_WAITING: usize = 1024;
/// How long to wait for an agent to reconnect.
const SESSION_DEADLINE: Duration = Duration::from_secs(5);
/// How long an agent may take to dial back.
const DIAL_DEADLINE: Duration = Duration::from_secs(5);
/// The capacity of a relay's outbound queue.
const OUTBOX: usize = 16;

/// The leader's end of a relay. Dropping it closes the relay and cancels the agent's operation.
pub(crate) struct Link {
    say: mpsc::Sender<Result<pb::RelayResponse, Status>>,
    hear: Streaming<pb::RelayRequest>,
    node: Name,
}

/// A relay that its agent has not dialled yet.
struct PendingRelay {
    node: Name,
    order: pb::RelayOrder,
    taken: oneshot::Sender<Link>,
}

/// Relays that wait for their agents.
pub(super) struct Relays {
    ids: RequestIds,
    waiting: Mutex<BTreeMap<String, PendingRelay>>,
}

/// Removes a pending relay when dropped.
struct PendingGuard<'a> {
    relays: &'a Relays,
    id: &'a str,
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        lock(&self.relays.waiting).remove(self.id);
    }
}

impl Relays {
    pub(super) fn new(ids: RequestIds) -> Self {
        Self { ids, waiting: Mutex::default() }
    }
}

impl Dispatcher {
    /// Whether a node's agent was welcomed here, and is not silent. A suspected node keeps its session, but is unlikely to
    /// dial back.
    pub(crate) fn has_session(&self, node: NodeId) -> bool {
        let is_suspected =
            self.leading.borrow().as_ref().is_some_and(|leading| leading.liveness.is_suspected(node));
        !is_suspected && lock(&self.sessions).get(&node).is_some_and(|session| session.outbox.get().is_some())
    }

    /// Waits briefly until one of these nodes has a session on this manager.
    pub(crate) async fn wait_for_any(&self, nodes: &[NodeId]) {
        let mut welcomed = self.welcomed.subscribe();
        let session = welcomed.wait_for(|_| nodes.iter().any(|node| self.has_session(*node)));
        let _late = tokio::time::timeout(self.core.at_most(SESSION_DEADLINE), session).await;
    }

    /// Opens a relay to a node's agent and sends `order`. Only the leader has sessions. Agents reconnect after an
    /// election, so this waits for a node that is not marked down.
    ///
    /// # Errors
    /// [`Reason::AgentUnreachable`] when the agent has no session here or does not dial back, [`Reason::Overloaded`]
    /// when too many relays wait, [`Reason::NoLeader`] when the term ends first. The agent never has the order then.
    pub(crate) async fn open_relay(
        &self,
        node: NodeId,
        name: &Name,
        order: pb::relay_order::Order,
    ) -> Result<Link, ApiError> {
        self.require_session(node, name).await?;
        let id = self.relays.ids.generate().to_string();
        let (taken, mut link) = oneshot::channel();
        let order = pb::RelayOrder { order: Some(order) };
        {
            let mut waiting = lock(&self.relays.waiting);
            if waiting.len() >= MAX_WAITING {
                let error = ApiError::new(Reason::Overloaded, "too many pending requests to agents");
                return Err(error.after(RETRY_AFTER));
            }
            waiting.insert(id.clone(), PendingRelay { node: name.clone(), order, taken });
        }
        let _entry = PendingGuard { relays: &self.relays, id: &id };
        let dialled = tokio::select! {
            biased;
            link = &mut link => Some(link),
            never = self.request_relay(node, &id) => match never {},
            () = self.off_duty() => None,
            () = tokio::time::sleep(self.core.at_most(DIAL_DEADLINE)) => None,
        };
        let link = match dialled {
            Some(link) => link.ok(),
            None if lock(&self.relays.waiting).remove(&id).is_some() => None,
            // The agent connected at the last moment and already has the order.
            None => link.await.ok(),
        };
        link.ok_or_else(|| match self.leading() {
            Some(_) => unreachable(name, format!("the agent of node {name} did not dial back in time")),
            None => self.core.no_leader(),
        })
    }

    /// Asks for the relay in the node's session and in each later one, because a session may be dead without the leader
    /// knowing yet. Only the first dial gets the order.
    async fn request_relay(&self, node: NodeId, id: &str) -> Infallible {
        let mut welcomed = self.welcomed.subscribe();
        let mut asked: Option<Arc<Handle>> = None;
        loop {
            let current = lock(&self.sessions).get(&node).cloned();
            if let Some(session) = current
                && asked.as_ref().is_none_or(|asked| !Arc::ptr_eq(asked, &session))
                && let Some(outbox) = session.outbox.get().and_then(mpsc::WeakSender::upgrade)
            {
                let body = session_response::Body::OpenRelay(pb::OpenRelay { relay_id: id.to_owned() });
                let _ended = session.superseded.run_until_cancelled(outbox.send(Queued::control(body))).await;
                asked = Some(session);
            }
            // It cannot fail, because `self` has the sender.
            let _closed = welcomed.changed().await;
        }
    }

    /// Waits until this manager does not lead.
    async fn off_duty(&self) {
        let mut leading = self.leading.clone();
        let is_final = leading.wait_for(Option::is_none).await.is_err();
        if is_final {
            std::future::pending::<()>().await;
        }
    }

    /// Fails unless the node has a session, waiting briefly for it unless the node is down.
    async fn require_session(&self, node: NodeId, name: &Name) -> Result<(), ApiError> {
        let ready = self.core.node.view().node(node).is_some_and(|node| node.status == NodeStatus::Ready);
        if ready {
            self.wait_for_any(&[node]).await;
        }
        if self.has_session(node) {
            return Ok(());
        }
        if self.leading().is_none() {
            return Err(self.core.no_leader());
        }
        let error = unreachable(name, format!("the agent of node {name} has no session with the leader"));
        Err(if ready { error.after(RETRY_AFTER) } else { error })
    }

    /// Accepts an agent's relay stream and hands it to the waiting caller.
    pub(super) async fn take_relay(
        &self,
        request: Request<Streaming<pb::RelayRequest>>,
    ) -> Result<Response<ReceiverStream<Result<pb::RelayResponse, Status>>>, Status> {
        let caller = request.extensions().get::<quorate_pki::Identity>().cloned();
        let mut hear = request.into_inner();
        let first = tokio::time::timeout(DIAL_DEADLINE, hear.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no hello within 5s"))??;
        let Some(relay_request::Body::Hello(hello)) = first.and_then(|m| m.body) else {
            return Err(Status::invalid_argument("the first message of a relay must be a hello"));
        };
        speaks_for(caller.as_ref(), &hello.node)?;
        let waiting = {
            let mut all = lock(&self.relays.waiting);
            let meant = all.get(&hello.relay_id).is_some_and(|waiting| waiting.node.as_str() == hello.node);
            if meant { all.remove(&hello.relay_id) } else { None }
        };
        let Some(PendingRelay { node, order, taken }) = waiting else {
            return Err(Status::not_found("no such relay is pending on this manager for this node"));
        };
        let (say, responses) = mpsc::channel(OUTBOX);
        let order = pb::RelayResponse { body: Some(relay_response::Body::Order(order)) };
        // A fresh channel has room.
        let _full = say.try_send(Ok(order));
        let _gone = taken.send(Link { say, hear, node });
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}

fn unreachable(node: &Name, text: String) -> ApiError {
    ApiError::new(Reason::AgentUnreachable, text).with("node", node)
}

/// A message from the agent; `None` at the end of the stream.
pub(crate) type AgentMessage = Option<relay_request::Body>;

impl Link {
    /// Receives the agent's next message; `None` at the end of the relay.
    ///
    /// # Errors
    /// The error that the agent reports, or [`Reason::AgentUnreachable`] if the stream breaks.
    pub(crate) async fn hear(&mut self) -> Result<AgentMessage, ApiError> {
        hear(&mut self.hear, &self.node).await
    }

    /// Splits the relay into halves that can be used concurrently.
    pub(crate) fn split(self) -> (Speaker, Listener) {
        (Speaker(self.say), Listener { hear: self.hear, node: self.node })
    }
}

/// The sending half. Dropping it closes the relay.
pub(crate) struct Speaker(mpsc::Sender<Result<pb::RelayResponse, Status>>);

impl Speaker {
    /// Sends a message to the agent. Returns false if the relay is closed.
    pub(crate) async fn say(&self, body: relay_response::Body) -> bool {
        self.0.send(Ok(pb::RelayResponse { body: Some(body) })).await.is_ok()
    }
}

/// The receiving half.
pub(crate) struct Listener {
    hear: Streaming<pb::RelayRequest>,
    node: Name,
}

impl Listener {
    /// As [`Link::hear`].
    ///
    /// # Errors
    /// As [`Link::hear`].
    pub(crate) async fn hear(&mut self) -> Result<AgentMessage, ApiError> {
        hear(&mut self.hear, &self.node).await
    }
}

async fn hear(stream: &mut Streaming<pb::RelayRequest>, node: &Name) -> Result<AgentMessage, ApiError> {
    match stream.message().await {
        Ok(Some(pb::RelayRequest { body: Some(relay_request::Body::Fault(fault)) })) => {
            let reason = Reason::from_word(&fault.reason).unwrap_or(Reason::Internal);
            Err(ApiError::new(reason, fault.message).with("node", node))
        }
        Ok(Some(message)) => Ok(message.body),
        Ok(None) => Ok(None),
        Err(status) => {
            tracing::info!(%node, error = status.message(), "a relay broke");
            Err(unreachable(node, format!("the connection to node {node} was lost")))
        }
    }
}
