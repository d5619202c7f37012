//! Serves agent sessions.
//!
//! Agents can connect to any manager. A follower redirects them, or keeps the stream on standby until it becomes
//! leader. The leader first sends the node's complete task set or checks the agent's copy, then sends sequenced
//! increments. It commits reported statuses before acknowledging them.

mod duplicates;
mod feed;
pub(crate) mod heartbeats;
mod orphans;
pub(crate) mod relay;
mod secrets;
mod session;
mod set;
mod spans;
mod stalls;
mod statuses;

use std::{
    collections::BTreeMap,
    num::NonZeroUsize,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{Stream, StreamExt as _, stream};
use quorate_base::{
    id::RequestIds,
    rand::Rng,
    sync::lock,
    tasks::{TaskGroup, TaskKind},
};
use quorate_model::{NodeId, NodeStatus, Revision};
use quorate_raft::Update;
use quorate_state::{Change, Object, State};
use quorate_telemetry::metrics;
use quorate_wire::agent::{
    self as pb, agent_service_server::AgentService, session_request, session_response,
};
use tokio::sync::{Notify, Semaphore, broadcast, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use tracing::warn;

use crate::core::{Core, Leading};

/// The capacity of a session's outbound queue. An agent that stops reading is disconnected.
const OUTBOX: usize = 64;
/// How long a connected agent may take to send its hello.
const HELLO_DEADLINE: Duration = Duration::from_secs(5);

/// One agent's session, as the rest of the dispatcher sees it.
#[derive(Clone)]
pub(crate) struct Handle {
    /// Its tasks changed.
    dirty: Arc<Notify>,
    /// A newer session of the node took over.
    superseded: CancellationToken,
    /// Messages to its agent, as long as the session lives.
    outbox: mpsc::WeakSender<Box<pb::SessionResponse>>,
}

/// The outbound queue. Messages are boxed because it allocates dozens of slots and is usually empty.
type Outbox = mpsc::Sender<Box<pb::SessionResponse>>;

/// The sessions of this manager.
#[derive(Clone)]
pub struct Dispatcher {
    core: Core,
    leading: watch::Receiver<Option<Leading>>,
    sessions: Arc<Mutex<BTreeMap<NodeId, Handle>>>,
    /// Signals that a session was registered.
    entered: watch::Sender<()>,
    /// Streams that wait for this manager to lead.
    standbys: Arc<AtomicUsize>,
    relays: Arc<relay::Relays>,
    heartbeats: Arc<heartbeats::HeartbeatCache>,
    claims: Arc<duplicates::Claims>,
    stalls: Arc<stalls::Stalls>,
    /// Limits how many complete sets are built concurrently.
    sets: Arc<Semaphore>,
    /// How often an agent gets the complete set within its session, whether it asks for it or not.
    resync: Duration,
}

impl Dispatcher {
    /// Creates a dispatcher, which redirects agents until the leader's duties start.
    #[must_use]
    pub fn new(core: Core, leading: watch::Receiver<Option<Leading>>, resync: Duration) -> Self {
        let ids = RequestIds::new(core.clock.clone(), Rng::from_entropy());
        let (sessions, heartbeats, entered) = (Arc::default(), Arc::default(), watch::Sender::default());
        let relays = Arc::new(relay::Relays::new(ids));
        let threads = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let (sets, standbys) = (Arc::new(Semaphore::new(threads.div_ceil(2))), Arc::default());
        Self {
            core,
            leading,
            sessions,
            entered,
            standbys,
            relays,
            heartbeats,
            claims: Arc::default(),
            stalls: Arc::default(),
            sets,
            resync,
        }
    }

    /// Spawns a task in the term's group that wakes sessions when their tasks change.
    pub(crate) fn start_term(&self, core: &Core, group: &TaskGroup) {
        lock(&self.sessions).clear();
        self.heartbeats.clear();
        self.stalls.clear();
        let (updates, node) = (core.node.updates(), core.node.clone());
        let wake = wake(self.sessions.clone(), updates, move || node.view());
        group.spawn(TaskKind::critical("dispatch"), wake);
    }

    /// Registers a session and cancels the node's previous one.
    fn enter(&self, node: NodeId, outbox: &Outbox) -> Handle {
        let handle = Handle {
            dirty: Arc::default(),
            superseded: CancellationToken::new(),
            outbox: outbox.downgrade(),
        };
        let mut sessions = lock(&self.sessions);
        if let Some(old) = sessions.insert(node, handle.clone()) {
            old.superseded.cancel();
        }
        metrics::agent_sessions(sessions.len());
        drop(sessions);
        self.entered.send_replace(());
        handle
    }

    /// Removes a session, unless a newer one has taken its place.
    fn leave(&self, node: NodeId, handle: &Handle) {
        let mut sessions = lock(&self.sessions);
        if sessions.get(&node).is_some_and(|h| Arc::ptr_eq(&h.dirty, &handle.dirty)) {
            sessions.remove(&node);
            self.heartbeats.forget(node);
        }
        metrics::agent_sessions(sessions.len());
    }

    /// The data from agents' latest heartbeats.
    pub(crate) fn heartbeats(&self) -> &heartbeats::HeartbeatCache {
        &self.heartbeats
    }

    /// The nodes that have a session.
    pub(crate) fn connected(&self) -> Vec<NodeId> {
        lock(&self.sessions).keys().copied().collect()
    }

    /// What the duties of this term share, while this manager leads.
    pub(crate) fn leading(&self) -> Option<Leading> {
        self.leading.borrow().clone()
    }

    /// Waits until this manager leads and its duties run.
    pub(crate) async fn on_duty(&self) {
        // An error means that the manager stops.
        let mut leading = self.leading.clone();
        let _stopped = leading.wait_for(Option::is_some).await;
    }

    /// Starts a session after the agent's hello.
    fn begin(
        &self,
        leading: Leading,
        hello: pb::Hello,
        inbound: Streaming<pb::SessionRequest>,
    ) -> ResponseStream {
        let (outbox, responses) = mpsc::channel(OUTBOX);
        let session = session::Session::new(self.clone(), leading.clone(), outbox, inbound);
        leading.group.spawn(TaskKind::best_effort("session").drains(), async move {
            if let Err(error) = session.run(hello).await {
                warn!(%error, "an agent's session ended");
            }
            Ok::<(), std::convert::Infallible>(())
        });
        Box::pin(ReceiverStream::new(responses).map(|response| Ok(*response)))
    }

    /// Keeps the stream on standby and starts the session once this manager leads.
    fn stand_by(&self, hello: pb::Hello, inbound: Streaming<pb::SessionRequest>) -> ResponseStream {
        let (dispatcher, guard) = (self.clone(), StandbyGuard::new(&self.standbys));
        let begun = async move {
            let mut leading = dispatcher.leading.clone();
            // An error means that the manager stops.
            let leading = leading.wait_for(Option::is_some).await.ok().and_then(|leading| leading.clone());
            drop(guard);
            leading.map_or_else(
                || Box::pin(stream::empty()) as ResponseStream,
                |leading| dispatcher.begin(leading, hello, inbound),
            )
        };
        Box::pin(stream::once(begun).flatten())
    }

    fn redirect(&self) -> pb::SessionResponse {
        let view = self.core.node.view();
        let leader = self.core.node.leadership().borrow().leader.clone().map(|l| l.name).unwrap_or_default();
        let leader_address = view.manager_named(&leader).map(|m| m.agent_addr.clone()).unwrap_or_default();
        let body = session_response::Body::Redirect(pb::Redirect {
            leader_address,
            // A removed manager's list is out of date.
            managers: if self.core.node.is_removed() { Vec::new() } else { agent_addresses(&view) },
        });
        pb::SessionResponse { body: Some(body) }
    }
}

/// Where agents reach the managers.
fn agent_addresses(view: &State) -> Vec<String> {
    view.managers().map(|m| m.agent_addr.clone()).filter(|a| !a.is_empty()).collect()
}

/// The number of managers and the revision of their last change. Cheaper to compare than their addresses.
type Managers = (usize, Revision);

fn managers_of(view: &State) -> Managers {
    view.managers().fold((0, Revision(0)), |(count, newest), m| (count + 1, newest.max(m.changed)))
}

/// Marks the sessions whose assignments changed.
async fn wake(
    sessions: Arc<Mutex<BTreeMap<NodeId, Handle>>>,
    mut updates: broadcast::Receiver<Update>,
    view: impl Fn() -> State,
) -> Result<(), std::convert::Infallible> {
    let mut previous: Option<State> = None;
    loop {
        let before = previous.take();
        match updates.recv().await {
            Ok(Update::Changed { events, state, .. }) => {
                previous = Some(state);
                let sessions = lock(&sessions);
                for event in events.iter() {
                    match &event.object {
                        Object::Task(task) => {
                            if let Some(handle) = task.node.and_then(|node| sessions.get(&node))
                                && (event.change == Change::Deleted
                                    || !before.as_ref().is_some_and(|before| set::is_unchanged(before, task)))
                            {
                                handle.dirty.notify_one();
                            }
                        }
                        // Its lease expired or it was removed, so it must register again.
                        Object::Node(node)
                            if node.status == NodeStatus::Down || event.change == Change::Deleted =>
                        {
                            if let Some(handle) = sessions.get(&node.id) {
                                handle.superseded.cancel();
                            }
                        }
                        // The cluster version may have risen, which lets sessions store deferred facts.
                        Object::Settings(_) => sessions.values().for_each(|handle| handle.dirty.notify_one()),
                        Object::Node(_) | Object::Job(_) | Object::Manager(_) | Object::Resource(_) => {}
                    }
                }
            }
            Ok(Update::Replaced { .. }) | Err(broadcast::error::RecvError::Lagged(_)) => {
                let sessions = lock(&sessions);
                // Nodes are committed before their sessions are added, so a view taken under this lock is recent
                // enough.
                let view = view();
                for (node, handle) in sessions.iter() {
                    if view.node(*node).is_none_or(|node| node.status == NodeStatus::Down) {
                        handle.superseded.cancel();
                    }
                    handle.dirty.notify_one();
                }
            }
            Err(broadcast::error::RecvError::Closed) => return Ok(()),
        }
    }
}

type ResponseStream = Pin<Box<dyn Stream<Item = Result<pb::SessionResponse, Status>> + Send>>;

#[tonic::async_trait]
impl AgentService for Dispatcher {
    type SessionStream = ResponseStream;
    type RelayStream = ReceiverStream<Result<pb::RelayResponse, Status>>;

    async fn relay(
        &self,
        request: Request<Streaming<pb::RelayRequest>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        self.take_relay(request).await
    }

    async fn session(
        &self,
        request: Request<Streaming<pb::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let caller = request.extensions().get::<quorate_pki::Identity>().cloned();
        let mut inbound = request.into_inner();
        let first = tokio::time::timeout(HELLO_DEADLINE, inbound.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no hello within 5s"))??;
        let Some(session_request::Body::Hello(hello)) = first.and_then(|m| m.body) else {
            return Err(Status::invalid_argument("the first message of a session must be a hello"));
        };
        crate::ca::speaks_for(caller.as_ref(), &hello.node)?;
        let leading = self.leading.borrow().clone();
        Ok(Response::new(match leading {
            Some(leading) => self.begin(leading, hello, inbound),
            None if hello.standby => self.stand_by(hello, inbound),
            None => Box::pin(stream::iter([Ok(self.redirect())])),
        }))
    }
}

/// Counts a standby stream for as long as it lives.
struct StandbyGuard(Arc<AtomicUsize>);

impl StandbyGuard {
    fn new(all: &Arc<AtomicUsize>) -> Self {
        metrics::agent_standbys(all.fetch_add(1, Relaxed) + 1);
        Self(all.clone())
    }
}

impl Drop for StandbyGuard {
    fn drop(&mut self) {
        metrics::agent_standbys(self.0.fetch_sub(1, Relaxed) - 1);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_model::Resources;
    use quorate_state::{Command, lab::Lab};

    use super::*;

    #[tokio::test]
    async fn a_lagging_subscriber_still_ends_the_sessions_of_lost_nodes() {
        let mut lab = Lab::new();
        let capacity = Resources { cpu_millis: 1000, memory_bytes: 1 << 30 };
        let (lost, well) = (lab.node(1, capacity).unwrap(), lab.node(2, capacity).unwrap());
        let down = Command::SetNodeStatus { node: lost, status: NodeStatus::Down, reason: "test".to_owned() };
        let events: Arc<[_]> = lab.apply(down).events.into();
        let (outbox, _responses) = mpsc::channel(1);
        let handle = || Handle {
            dirty: Arc::default(),
            superseded: CancellationToken::new(),
            outbox: outbox.downgrade(),
        };
        let sessions = BTreeMap::from([(lost, handle()), (well, handle())]);
        let (sender, updates) = broadcast::channel(1);
        for events in [events, [].into()] {
            sender
                .send(Update::Changed { revision: lab.at.index, events, state: lab.state.clone() })
                .unwrap();
        }
        drop(sender);
        wake(Arc::new(Mutex::new(sessions.clone())), updates, || lab.state.clone()).await.unwrap();
        assert!(sessions[&lost].superseded.is_cancelled() && !sessions[&well].superseded.is_cancelled());
        assert!(sessions[&well].dirty.notified().now_or_never().is_some(), "its tasks may have changed");
    }
}
