//! Serves agent sessions.
//!
//! Agents can connect to any manager. A follower redirects them, or keeps the stream on standby until it becomes
//! leader. The leader first sends the node's complete task set or checks the agent's copy, then sends sequenced
//! increments. It commits reported statuses before acknowledging them.
//!
//! All sessions share one queue for sending assignments (`pace`) and one for writing statuses (`statuses`). Both put
//! repairs first (`urgency`), and heartbeats wait for neither.

mod changes;
mod duplicates;
mod feed;
pub(crate) mod grants;
pub(crate) mod heartbeats;
mod history;
mod inbox;
mod incomplete_sources;
mod orphans;
mod outbox;
mod pace;
pub(crate) mod relay;
mod secrets;
mod session;
mod set;
mod spans;
mod stalls;
mod statuses;
mod unaccepted;
mod urgency;

use std::{
    collections::BTreeMap,
    num::NonZeroUsize,
    pin::Pin,
    sync::{
        Arc, Mutex, OnceLock,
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
use quorate_model::{NodeId, Revision, Term};
use quorate_state::State;
use quorate_telemetry::metrics;
use quorate_wire::agent::{
    self as pb, agent_service_server::AgentService, session_request, session_response,
};
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use tracing::warn;

use self::outbox::{Outbox, Queued};
use crate::{
    access::{certificate::speaks_for, limits::Limiter},
    agents::leading::Leading,
    core::Core,
};

/// How long a connected agent may take to send its hello.
const HELLO_DEADLINE: Duration = Duration::from_secs(5);
/// How many nodes' records are written at once. They cost about what the urgent lane has in flight, so thousands of
/// returning nodes use each commit fully and build no queue there.
const MAX_REGISTRATIONS: usize = 1_024;

/// One agent's session, as the rest of the dispatcher sees it.
#[derive(Default)]
struct Handle {
    inbox: inbox::Inbox,
    /// Signals that the node's record may have to be written again.
    record_outdated: Notify,
    /// A newer session of the node took over.
    superseded: CancellationToken,
    /// Messages to its agent, from the welcome on. An agent ends a session that begins with any other message.
    outbox: OnceLock<mpsc::WeakSender<Box<Queued>>>,
}

/// The sessions of this manager.
#[derive(Clone)]
pub(crate) struct Dispatcher {
    core: Core,
    leading: watch::Receiver<Option<Leading>>,
    sessions: Arc<Mutex<BTreeMap<NodeId, Arc<Handle>>>>,
    /// Signals that an agent was welcomed.
    welcomed: watch::Sender<()>,
    /// Streams that wait for this manager to lead.
    standbys: Arc<AtomicUsize>,
    relays: Arc<relay::Relays>,
    grants: Arc<Mutex<grants::Grants>>,
    heartbeats: Arc<heartbeats::HeartbeatCache>,
    incomplete_sources: Arc<Mutex<incomplete_sources::Cache>>,
    claims: Arc<duplicates::Claims>,
    stalls: Arc<stalls::Stalls>,
    pace: Arc<pace::Pace>,
    statuses: Arc<statuses::Statuses>,
    registrations: Arc<Semaphore>,
    /// Limits the warnings about agents below the version floor, by node name.
    floor_warnings: Arc<Limiter<String>>,
    /// Limits how many complete sets are built concurrently.
    sets: Arc<Semaphore>,
    /// How often an agent gets the complete set within its session, whether it asks for it or not.
    resync: Duration,
}

impl Dispatcher {
    /// Creates a dispatcher, which redirects agents until the leader's duties start.
    #[must_use]
    pub(crate) fn new(core: Core, leading: watch::Receiver<Option<Leading>>, resync: Duration) -> Self {
        let ids = RequestIds::new(core.clock.clone(), Rng::from_entropy());
        let sessions = Arc::default();
        let heartbeats = Arc::default();
        let welcomed = watch::Sender::default();
        let relays = Arc::new(relay::Relays::new(ids));
        let threads = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let sets = Arc::new(Semaphore::new(threads.div_ceil(2)));
        let standbys = Arc::default();
        Self {
            core,
            leading,
            sessions,
            welcomed,
            standbys,
            relays,
            grants: Arc::default(),
            heartbeats,
            incomplete_sources: Arc::default(),
            claims: Arc::default(),
            stalls: Arc::default(),
            pace: Arc::default(),
            statuses: Arc::default(),
            registrations: Arc::new(Semaphore::new(MAX_REGISTRATIONS)),
            floor_warnings: Arc::new(Limiter::new()),
            sets,
            resync,
        }
    }

    /// Spawns the work that all sessions of a term share.
    pub(crate) fn start_term(&self, term: Term, group: &TaskGroup) {
        lock(&self.sessions).clear();
        self.heartbeats.clear();
        self.stalls.clear();
        self.statuses.clear();
        let updates = self.core.node.updates();
        let this = self.clone();
        group.spawn(TaskKind::critical("dispatch"), async move {
            changes::follow(&this.sessions, updates, || this.core.node.view()).await
        });
        let updates = self.core.node.updates();
        let this = self.clone();
        group
            .spawn(TaskKind::critical("unaccepted"), async move { unaccepted::follow(&this, updates).await });
        let this = self.clone();
        group.spawn(TaskKind::critical("pace"), async move { this.pace.run(&this.core.clock).await });
        let this = self.clone();
        group.spawn(
            TaskKind::critical("statuses"),
            async move { this.statuses.write(&this.core, term).await },
        );
    }

    /// Registers a session and cancels the node's previous one.
    fn enter(&self, node: NodeId) -> Arc<Handle> {
        let handle = Arc::<Handle>::default();
        let mut sessions = lock(&self.sessions);
        if let Some(old) = sessions.insert(node, handle.clone()) {
            old.superseded.cancel();
        }
        // After the cancellation, so that the old session adds no more. The agent resends what is still true.
        self.statuses.forget(node);
        metrics::agent_sessions(sessions.len());
        handle
    }

    /// Lets relays use a session whose welcome is in `outbox`.
    fn allow_relays(&self, handle: &Handle, outbox: &Outbox) {
        handle.outbox.get_or_init(|| outbox.downgrade());
        self.welcomed.send_replace(());
    }

    /// Removes a session, unless a newer one has taken its place.
    fn leave(&self, node: NodeId, handle: &Arc<Handle>) {
        let mut sessions = lock(&self.sessions);
        if sessions.get(&node).is_some_and(|h| Arc::ptr_eq(h, handle)) {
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
        let (outbox, responses) = mpsc::channel(outbox::CAPACITY);
        let session = session::Session::new(self.clone(), leading.clone(), outbox);
        let running = Box::pin(session.run(Box::new(hello), Box::new(inbound)));
        leading.group.spawn(TaskKind::best_effort("session").drains(), async move {
            if let Err(error) = running.await {
                warn!(%error, "an agent's session ended");
            }
            Ok::<(), std::convert::Infallible>(())
        });
        Box::pin(ReceiverStream::new(responses).map(|queued| Ok(queued.into_response())))
    }

    /// Keeps the stream on standby and starts the session once this manager leads.
    fn stand_by(&self, hello: pb::Hello, inbound: Streaming<pb::SessionRequest>) -> ResponseStream {
        let dispatcher = self.clone();
        let guard = StandbyGuard::new(&self.standbys);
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

    /// The address of the leader's agent port. Empty if no leader is known.
    pub(crate) fn leader_address(&self) -> String {
        let leader = self.core.node.leadership().borrow().leader.clone().map(|l| l.name).unwrap_or_default();
        self.core.node.view().manager_named(&leader).map(|m| m.agent_addr.clone()).unwrap_or_default()
    }

    fn redirect(&self) -> session_response::Body {
        let view = self.core.node.view();
        let is_outdated = self.core.node.is_removed() || !self.core.node.may_serve();
        session_response::Body::Redirect(pb::Redirect {
            leader_address: self.leader_address(),
            managers: if is_outdated { Vec::new() } else { agent_addresses(&view) },
        })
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

type ResponseStream = Pin<Box<dyn Stream<Item = Result<pb::SessionResponse, Status>> + Send>>;

#[quorate_service_macro::service]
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
        speaks_for(caller.as_ref(), &hello.node)?;
        let leading = self.leading.borrow().clone();
        // A sole voter that has just started should find out before it serves. A leader's session checks for itself.
        if leading.is_none()
            && let Some(refusal) = self.check_history(&hello).await
        {
            let body = Some(session_response::Body::Refusal(refusal));
            return Ok(Response::new(Box::pin(stream::iter([Ok(pb::SessionResponse { body })]))));
        }
        Ok(Response::new(match leading {
            Some(leading) => self.begin(leading, hello, inbound),
            None if hello.standby => self.stand_by(hello, inbound),
            None => Box::pin(stream::iter([Ok(pb::SessionResponse { body: Some(self.redirect()) })])),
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
