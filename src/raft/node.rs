//! The public handle of a Raft node.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, RaftError};
use quorate_base::sync::lock;
use quorate_base::{Clock, ClusterId, Opaque, Rng, TaskGroup, TaskKind};
use quorate_model::{ClusterVersion, RaftId, Revision, Term};
use quorate_pki::Security;
use quorate_state::{Envelope, Receipt, Rejection, State};
use quorate_storage::{LogStats, Opened, Storage, blocking};
use quorate_wire::raft::raft_service_server::RaftServiceServer;
use quorate_wire::store::encode_batch;
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use crate::config::{RaftConfig, Timers};
use crate::core::{Core, Parts};
use crate::election::blocked_ports;
use crate::election::campaign;
use crate::election::fast_failover;
use crate::election::leadership;
use crate::election::timer::ElectionTimer;
use crate::election::unanimous;
use crate::election::watchdog::{self, StepDown};
use crate::error::{FatalError, MembershipError, ProposeError, ReadError, StartError};
use crate::membership::bootstrap;
use crate::membership::changes::{ChangeOptions, replace_voters};
use crate::membership::roster::MemberChange;
use crate::monitor::clocks::PeerClocks;
use crate::monitor::digests;
use crate::monitor::peer_status;
use crate::monitor::port_probes;
use crate::monitor::progress;
use crate::monitor::sampler;
use crate::read::batch::{self, Reader};
use crate::recovery::backup::Backup;
use crate::rollback::{self, witness::Witness};
use crate::status::{self, Leadership, PeerCalls, RaftStatus};
use crate::store::log::Log;
use crate::store::retention;
use crate::store::state_machine::{Baseline, StateMachine, Update};
use crate::timing::Timing;
use crate::transport::network::Network;
use crate::transport::peers::{MESSAGE_BYTES, Peers};
use crate::transport::service::{Incoming, Service};
use crate::types::{Commands, DesiredRole, Peer, Raft, seeded};

/// Capacity of the queue of broken replication streams.
const BROKEN_QUEUE: usize = 8;

/// The gRPC service of a node, for the Raft listener.
pub type RaftServer = RaftServiceServer<Service>;

/// Receives the state before the log is replayed.
type Watch<'a> = Box<dyn FnOnce(Baseline) + Send + 'a>;

/// The revision and outcome of one envelope.
pub type Reply = (Revision, Result<Receipt, Rejection>);

/// Details that a manager advertises through the replicated membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Advertised {
    /// `host:port` of its API listener.
    pub api_addr: String,
    /// `host:port` of its agent listener.
    pub agent_addr: String,
    /// Version of its binary.
    pub version: String,
    /// Its configured zone, which counts unless a node of its name has one. It is exchanged, but not stored.
    pub zone: Option<String>,
}

/// Arguments of [`Node::start`].
#[derive(Debug)]
pub struct Setup {
    /// The opened store; its header says the node's name and Raft id.
    pub opened: Opened,
    /// `host:port` under which the other managers reach this one.
    pub addr: String,
    /// Its other addresses and its version.
    pub advertised: Advertised,
    /// The bootstrap list: names and Raft addresses, including this manager, identical on all. Ignored if
    /// `join` is set.
    pub managers: BTreeMap<String, String>,
    /// Raft addresses in the cluster to join. If set, this manager never bootstraps and waits to be added.
    pub join: Vec<String>,
    /// Settings.
    pub config: RaftConfig,
    /// How connections are secured.
    pub security: Security,
    /// Randomness for cluster ids and jitter.
    pub rng: Rng,
}

/// Who this node is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Identity of its disk.
    pub id: RaftId,
    /// Its manager's name.
    pub name: String,
    /// `host:port` of its Raft listener.
    pub addr: String,
    /// Its cluster, once it has one.
    pub cluster: Option<ClusterId>,
    /// The cluster's epoch.
    pub epoch: u64,
}

/// A running node. A cheap handle.
#[derive(Clone)]
pub struct Node(Opaque<Shared>);

/// What the handles of a [`Node`] share.
pub struct Shared {
    pub(crate) core: Arc<Core>,
    pub(crate) storage: Storage,
    reads: mpsc::Sender<oneshot::Sender<Result<u64, ReadError>>>,
    incoming: Arc<Incoming>,
    broken: mpsc::Sender<u64>,
}

impl Deref for Node {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("core", &self.core).finish_non_exhaustive()
    }
}

impl Node {
    /// Starts a node on an open store. It bootstraps or joins in the background, so serve [`Node::service`]
    /// immediately. Tasks run in `group`; shut the node down before the group.
    ///
    /// # Errors
    /// [`StartError`]; nothing runs then.
    pub async fn start(setup: Setup, group: &TaskGroup) -> Result<Node, StartError> {
        Node::start_at(setup, group, Box::new(drop), Clock::system()).await
    }

    /// Like [`Node::start`], but calls `watch` before log replay and returns its result. `watch` must not
    /// block.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start_watched<T: Send>(
        setup: Setup,
        group: &TaskGroup,
        watch: impl FnOnce(Baseline) -> T + Send,
    ) -> Result<(Node, T), StartError> {
        let mut watching = None;
        let watch = Box::new(|baseline| watching = Some(watch(baseline)));
        let node = Node::start_at(setup, group, watch, Clock::system()).await?;
        let unwatched = || StartError::Core { reason: "the state was not published".to_owned() };
        Ok((node, watching.ok_or_else(unwatched)?))
    }

    /// Starts with a custom clock. An `async fn` is compiled in the crate that awaits it, so without the box every such
    /// crate would compile all of openraft.
    pub(crate) fn start_at<'a>(
        setup: Setup,
        group: &'a TaskGroup,
        watch: Watch<'a>,
        clock: Clock,
    ) -> BoxFuture<'a, Result<Node, StartError>> {
        Box::pin(Node::assemble(setup, group, watch, clock))
    }

    async fn assemble(
        setup: Setup,
        group: &TaskGroup,
        watch: Watch<'_>,
        clock: Clock,
    ) -> Result<Node, StartError> {
        let Setup { opened, addr, advertised, managers, join, config, security, mut rng } = setup;
        let Opened { storage, recovered, rolled_back, .. } = opened;
        let header = storage.header.get();
        let Advertised { api_addr, agent_addr, version, zone } = advertised;
        let supports = ClusterVersion::NEWEST.0;
        let peer = Peer {
            name: header.node.clone(),
            addr,
            api_addr,
            agent_addr,
            version,
            desired_role: DesiredRole::Voter,
            supports,
        };
        if join.is_empty() && managers.get(&peer.name) != Some(&peer.addr) {
            let list = managers.into_keys().collect();
            return Err(StartError::NotListed { name: peer.name, addr: peer.addr, list });
        }
        let settings = Arc::new(config.build(RaftId(header.raft_id))?);
        let failed = |e: std::io::Error| StartError::Core { reason: e.to_string() };
        let log = Log::new(storage.log.clone(), &recovered, config.batch_bytes).map_err(failed)?;
        let election = Arc::new(Mutex::new(ElectionTimer::new(header.raft_id, clock.monotonic())));
        let run = rng.next_u64();
        let witness = Arc::new(Witness::new(&storage, run));
        let log = log.reporting_to(election.clone(), clock.clone()).witnessed_by(witness.clone());
        let timing = Arc::new(Timing::new(&config));
        let snapshots = storage.snapshots.clone();
        let queue = config.update_queue;
        let machine = blocking("quorate-snap", move || StateMachine::open(snapshots, queue)).await?;
        let machine = machine.reading_from(log.clone());
        let published = machine.published();
        watch(published.baseline());
        let peers = Arc::new(Peers::new(security, storage.header.clone(), peer.addr.clone(), witness));
        let peer_clocks = Arc::<Mutex<PeerClocks>>::default();
        let network = Network {
            peers: peers.clone(),
            me: header.raft_id,
            stall: config.stall_timeout,
            timing: timing.clone(),
            log: storage.log.clone(),
            voters: Arc::default(),
            clock: clock.clone(),
            peer_clocks: peer_clocks.clone(),
        };
        let raft = seeded(rng.next_u64(), Raft::new(header.raft_id, settings, network, log, machine)).await;
        let raft = raft.map_err(|e| StartError::Core { reason: e.to_string() })?;
        let header = storage.header.clone();
        let listed = if join.is_empty() { managers } else { BTreeMap::new() };
        let parts = Parts {
            raft,
            published,
            header,
            peers,
            config,
            timing,
            election,
            clock,
            peer_clocks,
            peer,
            listed,
            join,
            run,
            zone,
        };
        let core = Arc::new(Core::new(parts));
        let (reads, queue) = mpsc::channel(batch::MAX_BATCH);
        let (broken, streams) = mpsc::channel(BROKEN_QUEUE);
        let node = Node(Opaque::new(Shared { core, storage, reads, incoming: Arc::default(), broken }));
        node.spawn_tasks(group, queue, rng);
        group.spawn(TaskKind::critical("raft-failover"), fast_failover::watch(node.core.clone(), streams));
        group.spawn(TaskKind::critical("raft-watchdog"), watchdog::watch(node.clone()));
        group.spawn(TaskKind::best_effort("raft-peer-status"), peer_status::run(node.clone()));
        group.spawn(TaskKind::critical("raft-rollback"), rollback::run(node.core.clone(), rolled_back));
        Ok(node)
    }

    fn spawn_tasks(&self, group: &TaskGroup, queue: mpsc::Receiver<Reader>, mut rng: Rng) {
        group.spawn(TaskKind::critical("raft-sampler"), sampler::run(self.clone()));
        group.spawn(TaskKind::critical("raft-port-probes"), port_probes::run(self.core.clone()));
        group.spawn(TaskKind::critical("raft-blocked-ports"), blocked_ports::watch(self.clone()));
        group.spawn(TaskKind::critical("raft-unanimous"), unanimous::run(self.core.clone()));
        group.spawn(TaskKind::critical("raft-progress"), progress::run(self.core.clone()));
        group.spawn(
            TaskKind::critical("raft-campaign"),
            campaign::run(self.core.clone(), rng.fork("campaign")),
        );
        let core = self.core.clone();
        group.spawn(TaskKind::critical("raft-leadership"), async move { leadership::watch(&core).await });
        let core = self.core.clone();
        group.spawn(TaskKind::critical("raft-reads"), async move {
            let round = || {
                let core = core.clone();
                async move {
                    let begun = core.clock.monotonic();
                    let read = core.read_index().await;
                    if let Ok(index) = read {
                        *lock(&core.confirmed) = Some((begun, index));
                    }
                    read
                }
            };
            batch::serve(&core.clock, queue, round).await;
            Ok::<(), FatalError>(())
        });
        let core = self.core.clone();
        let log = self.storage.log.clone();
        group.spawn(TaskKind::critical("raft-fatal"), async move {
            let error = tokio::select! {
                e = log.failed() => FatalError::Storage(e),
                halt = core.published.halted() => FatalError::Halt(halt),
                by = core.peers.superseded() => core.retire(by).await,
            };
            core.fail(error);
            Ok::<(), FatalError>(())
        });
        let core = self.core.clone();
        let log = self.storage.log.clone();
        let snapshots = self.storage.snapshots.clone();
        group.spawn(TaskKind::critical("raft-retention"), retention::watch(core, log, snapshots));
        group.spawn(TaskKind::best_effort("raft-digests"), digests::run(self.core.clone()));
        let core = self.core.clone();
        group.spawn(TaskKind::critical("raft-bootstrap"), async move {
            let formed = bootstrap::run(core.clone(), rng).await;
            formed.inspect_err(|e| core.fail(e.clone()))
        });
    }

    /// The service that the other managers call.
    pub fn service(&self) -> RaftServer {
        let service = Service {
            core: self.core.clone(),
            header: self.storage.header.clone(),
            snapshots: self.storage.snapshots.clone(),
            log: self.storage.log.clone(),
            stall: self.core.config.stall_timeout,
            incoming: self.incoming.clone(),
            broken: self.broken.clone(),
        };
        RaftServiceServer::new(service)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES)
    }

    /// What this node advertises. The membership has it only once the leader has recorded it.
    pub fn advertised(&self) -> Advertised {
        let Peer { api_addr, agent_addr, version, .. } = self.core.peer.clone();
        Advertised { api_addr, agent_addr, version, zone: self.core.zone.clone() }
    }

    /// Who this node is.
    pub fn identity(&self) -> Identity {
        let header = self.storage.header.get();
        Identity {
            id: RaftId(header.raft_id),
            name: header.node,
            addr: self.core.peer.addr.clone(),
            cluster: header.cluster,
            epoch: header.epoch,
        }
    }

    /// Proposes envelopes as one log entry and waits until it is applied here.
    /// Only the leader can; see [`ProposeError`] for what a failure means.
    /// Dropping the future leaves the outcome unknown.
    pub async fn propose(&self, envelopes: Vec<Envelope>) -> Result<Vec<Reply>, ProposeError> {
        if envelopes.is_empty() {
            return Ok(Vec::new());
        }
        let bytes = encode_batch(&envelopes, self.view().settings().version);
        let limit = self.core.config.proposal_bytes;
        if bytes.len() > limit {
            return Err(ProposeError::TooLarge { bytes: bytes.len(), limit });
        }
        // openraft would accept it long after the quorum is lost, and the outcome would be unknown.
        if !self.core.leadership.borrow().me || !self.may_serve() {
            return Err(ProposeError::NotLeader { leader: self.core.other_leader() });
        }
        let mut write = std::pin::pin!(self.core.raft.client_write(Commands(bytes)));
        let written = loop {
            let written = tokio::time::timeout(self.core.propose_timeout(), &mut write).await;
            // Giving up would only make room for more entries, and for retries of this one, behind the transfer.
            if written.is_ok() || !self.core.is_transferring() {
                break written;
            }
        };
        match written {
            Ok(Ok(response)) => Ok(response.data.0),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                let metrics = self.core.metrics();
                let leader = forward.leader_id.filter(|id| *id != self.core.id);
                Err(ProposeError::NotLeader {
                    leader: leader.and_then(|id| status::leader_info(&metrics, id)),
                })
            }
            Ok(Err(RaftError::Fatal(_))) => Err(ProposeError::Stopped),
            // The other errors arise only from membership changes.
            Ok(Err(RaftError::APIError(_))) | Err(_) => Err(ProposeError::Unknown),
        }
    }

    /// Gets a quorum-confirmed read index and waits until it is applied locally. Concurrent callers share a
    /// round. Works on any node, and serves as a new leader's barrier.
    pub async fn read_index(&self) -> Result<Revision, ReadError> {
        let (reply, response) = oneshot::channel();
        self.reads.send(reply).await.map_err(|_| ReadError::Stopped)?;
        self.reach(response.await.map_err(|_| ReadError::Stopped)??).await
    }

    /// A bounded-staleness barrier: reuses a read index confirmed within `most`. Recent leader contact would
    /// not suffice, as the leader may be partitioned or this node lagging.
    pub async fn read_within(&self, most: Duration) -> Result<Revision, ReadError> {
        let now = self.core.clock.monotonic();
        let confirmed = *lock(&self.core.confirmed);
        match confirmed.filter(|(begun, _)| now.since(*begun) <= most) {
            Some((_, index)) => self.reach(index).await,
            None => self.read_index().await,
        }
    }

    /// Waits until `index` is applied.
    async fn reach(&self, index: u64) -> Result<Revision, ReadError> {
        let revision = Revision(index);
        let applied = self.wait_applied(revision);
        tokio::time::timeout(self.core.read_timeout(), applied).await.map_err(|_| ReadError::Timeout)??;
        Ok(revision)
    }

    /// A view of the state; O(1).
    pub fn view(&self) -> State {
        self.core.published.view()
    }

    /// A backup of the current state and membership; O(1).
    pub fn backup(&self) -> Backup {
        let peer = &self.core.peer;
        let now = self.checked_clock(self.core.clock.clone()).now();
        Backup::of(self.core.published.inner(), now, &peer.name, &peer.version)
    }

    /// Subscribes to the applied revision.
    pub fn applied(&self) -> watch::Receiver<Revision> {
        self.core.published.applied()
    }

    /// Waits until the state includes `revision`.
    pub async fn wait_applied(&self, revision: Revision) -> Result<(), ReadError> {
        let mut applied = self.applied();
        applied.wait_for(|r| *r >= revision).await.map(drop).map_err(|_| ReadError::Stopped)
    }

    /// Subscribes to state changes. A receiver that lags gets an error and must restart from [`Node::view`].
    pub fn updates(&self) -> broadcast::Receiver<Update> {
        self.core.published.updates()
    }

    /// Who leads, as this node sees it.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.core.leadership.subscribe()
    }

    /// Signals that the API threads are running. After the first call, a leader that misses it for
    /// [`RaftConfig::stalled_after`] transfers leadership.
    pub fn beat(&self) {
        self.core.beat();
    }

    /// Subscribes to this node's last watchdog step-down.
    pub fn step_down(&self) -> watch::Receiver<Option<StepDown>> {
        self.core.step_down.subscribe()
    }

    /// Whether a quorum confirmed this node as leader of `term` within
    /// [`ORDERS_WITHIN`](crate::ORDERS_WITHIN). [`Node::leadership`] can be stale by comparison.
    pub async fn still_leads(&self, term: Term) -> bool {
        self.core.still_leads(term.0).await
    }

    /// Everything about the node and its group.
    pub fn status(&self) -> RaftStatus {
        let core = &self.core;
        status::status(&core.metrics(), core.clock.monotonic(), core.leader_heard(), self.is_removed())
    }

    /// The timers in effect, which may exceed the configured ones.
    pub fn timers(&self) -> Timers {
        self.core.timing.timers()
    }

    /// Extends a deadline that suits a healthy cluster by the measured flush times and delays.
    pub fn extend_deadline(&self, deadline: Duration) -> Duration {
        self.core.timing.extend(deadline)
    }

    /// Whether the cluster has removed this node.
    pub fn is_removed(&self) -> bool {
        self.core.removed.load(Ordering::Relaxed)
    }

    /// The revision of the last known membership change; zero if there is none.
    pub fn members_revision(&self) -> Revision {
        let changed =
            self.core.raft.metrics().borrow_watched().membership_config.log_id().as_ref().map(|id| id.index);
        // A cluster is formed by entry 0.
        Revision(changed.map_or(0, |index| index.max(1)))
    }

    /// RPC statistics by peer.
    pub fn peer_calls(&self) -> BTreeMap<RaftId, PeerCalls> {
        self.core.peers.calls().into_iter().map(|(id, calls)| (RaftId(id), calls)).collect()
    }

    /// Counters of the log.
    pub fn log_stats(&self) -> LogStats {
        self.storage.log.stats()
    }

    /// Resolves on a fatal error. The process must report it and exit.
    pub async fn fatal(&self) -> FatalError {
        let mut fatal = self.core.fatal.subscribe();
        loop {
            if let Some(e) = fatal.borrow_and_update().clone() {
                // Prefer the cause to openraft's description of it, which may be reported first.
                let storage = self.storage.log.failed().now_or_never().map(FatalError::Storage);
                let halt = self.core.published.halted().now_or_never().map(FatalError::Halt);
                return storage.or(halt).unwrap_or(e);
            }
            // The sender lives in `core`, which we hold: this can't end early.
            let _ = fatal.changed().await;
        }
    }

    /// Whether the node has failed with [`FatalError::RolledBack`], so that starting it again repairs it.
    pub fn must_rejoin(&self) -> bool {
        matches!(*self.core.fatal.borrow(), Some(FatalError::RolledBack { .. }))
    }

    /// Adds a member without a vote, on the leader.
    pub async fn add_learner(&self, id: RaftId, name: &str, addr: &str) -> Result<(), MembershipError> {
        let peer = Peer { name: name.to_owned(), addr: addr.to_owned(), ..Peer::default() };
        let _one = self.core.changing.lock().await;
        self.core.change_members(ChangeMembers::AddNodes([(id.0, peer)].into()), false).await
    }

    /// Makes exactly these members voters, on the leader; voters that are not
    /// among them leave the group.
    pub async fn change_voters(&self, voters: &[RaftId]) -> Result<(), MembershipError> {
        let _one = self.core.changing.lock().await;
        self.core.change_members(replace_voters(voters), false).await
    }

    /// Adds the manager with Raft address `addr` and returns its name; leader only. Unless `learner` is set,
    /// it is promoted once it has caught up and the voter count stays odd.
    ///
    /// # Errors
    /// [`MembershipError`]; all but `Unknown` mean that nothing was changed.
    pub async fn add_manager(
        &self,
        addr: &str,
        learner: bool,
        options: ChangeOptions,
    ) -> Result<String, MembershipError> {
        self.core.add(addr, learner, options).await
    }

    /// Atomically replaces `old` with `new` (a Raft address or a learner's name) once that has caught up.
    /// Returns its name.
    ///
    /// # Errors
    /// As [`Node::add_manager`].
    pub async fn replace_manager(
        &self,
        old: &str,
        new: &str,
        options: ChangeOptions,
    ) -> Result<String, MembershipError> {
        self.core.replace(old, new, options).await
    }

    /// Atomically promotes, demotes or removes managers. A leader that would lose its vote transfers
    /// leadership and returns `NotLeader`; retry on the next leader.
    ///
    /// # Errors
    /// As [`Node::add_manager`].
    pub async fn change_managers(
        &self,
        change: MemberChange,
        names: &[String],
        options: ChangeOptions,
    ) -> Result<(), MembershipError> {
        self.core.change(change, names, options).await
    }

    /// Transfers leadership to the named or most up-to-date voter. With a name it returns `NotLeader`; a
    /// retry on the next leader succeeds if that is the target.
    ///
    /// # Errors
    /// As [`Node::add_manager`]. After `NoTransferTarget` this node may accept no writes until the next
    /// election.
    pub async fn transfer_leadership(
        &self,
        to: Option<&str>,
        options: ChangeOptions,
    ) -> Result<(), MembershipError> {
        let leads = self.core.leadership.borrow().me;
        if let Some(name) = to.filter(|_| leads) {
            self.core.probe_ports_of(name).await;
        }
        self.core.transfer(to, options).await
    }

    /// Builds a snapshot now, whatever the log's length.
    pub async fn build_snapshot(&self) -> Result<(), FatalError> {
        self.core.raft.trigger().snapshot().await.map_err(|e| FatalError::Core(e.to_string()))
    }

    /// Transfers leadership to the most up-to-date reachable voter. Returns true once this node no longer
    /// leads.
    pub async fn hand_over(&self) -> bool {
        self.core.hand_over(|| self.core.best_voter(|_| true)).await
    }

    /// Hands leadership over if possible, stops, and closes the store.
    pub async fn shutdown(&self) {
        self.hand_over().await;
        if let Err(error) = self.core.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        self.core.peers.witness.save(self.core.published.last_applied()).await;
        self.storage.clone().close().await;
    }
}
