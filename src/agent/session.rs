//! The session with the leader: discovery by redirect, reconnection with backoff, and fencing of stale leaders.

mod applier;
mod contact;
mod duplicate;
mod exchange;
mod floor;
mod history;
mod link;
mod redial;
mod search;
mod set;
mod silence;
mod standby;
mod target;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_base::sync::lock;
use quorate_base::{Backoff, Mono};
use quorate_model::node::MAX_CONDITION;
use quorate_model::task::cut;
use quorate_model::{BelowFloor, NodeCondition, NodeFacts};
use quorate_pki::{LeaderPath, Profile, Security};
use quorate_runtime::innermost;
use quorate_telemetry::metrics;
use quorate_wire::agent::{Fence, Hello, Redirect, session_response};
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::config::AgentConfig;
use crate::leader::SessionState;
use crate::node::data_dir::Identity;
use crate::node::facts;
use crate::node::machine::Machine;
use crate::relay::Relays;
use crate::task::core::Core;
use crate::task::ledger::Change;
use crate::task::worker::Worker;
use applier::Applier;
use contact::{Contact, PendingHello};
use link::Link;
use redial::Redial;
use search::Search;
use set::Set;
use standby::Standbys;
use target::Targets;

/// A session must last this long to reset the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(2);
/// Backoff after a refusal, which needs an operator to resolve.
const REFUSED: Backoff = Backoff::doubling(Duration::from_secs(5), Duration::from_secs(60));
/// Timeout for connecting and receiving the first message.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before dialling another manager in parallel. It is well below a lease, because a starting or frozen
/// manager accepts connections without responding. A shorter delay would add load while thousands of agents
/// reconnect.
const PARALLEL_DIAL_DELAY: Duration = Duration::from_secs(1);
/// The delay doubles up to this limit, to protect an overloaded cluster.
const MAX_PARALLEL_DIAL_DELAY: Duration = Duration::from_secs(4);
/// Maximum parallel connection attempts.
const MAX_PARALLEL_DIALS: usize = 3;
/// Consecutive redirects followed without backoff. Prevents spinning when managers disagree.
const MAX_REDIRECTS: u32 = 3;
/// Number of failure reasons remembered to deduplicate log messages.
const MAX_REASONS: usize = 32;

/// Why a session, or the attempt at one, ended.
#[derive(Debug, Clone, PartialEq, Eq)]
enum End {
    /// The manager is not the leader. Holds the leader's address, if known.
    Redirected(Option<String>),
    /// The manager refused this agent or belongs to another cluster.
    Refused(String),
    /// The cluster's version is below the floor, but its leader may be about to raise it.
    Starting,
    /// The cluster's version stays below the floor.
    BelowFloor,
    /// The connection failed.
    Broken(String),
    /// An increment did not apply, so the complete set is needed.
    Gap(String),
}

impl End {
    /// The metric label.
    const fn label(&self) -> &'static str {
        match self {
            Self::Redirected(_) | Self::Starting => "redirected",
            Self::Refused(_) | Self::BelowFloor => "refused",
            Self::Broken(_) => "broken",
            Self::Gap(_) => "gap",
        }
    }

    fn reason(&self) -> String {
        match self {
            Self::Redirected(Some(leader)) => format!("redirected to {leader}"),
            Self::Redirected(None) => "no leader is known".to_owned(),
            Self::Starting => "waiting for the leader to raise the cluster version".to_owned(),
            Self::BelowFloor => BelowFloor::Cluster.to_string(),
            Self::Refused(reason) | Self::Broken(reason) | Self::Gap(reason) => reason.clone(),
        }
    }
}

/// Maintains the session.
#[derive(Debug)]
pub(crate) struct Session {
    core: Arc<Core>,
    worker: Arc<Worker>,
    config: AgentConfig,
    identity: Identity,
    machine: Arc<Machine>,
    relays: Arc<Relays>,
    state: watch::Sender<SessionState>,
    channel: watch::Sender<Option<Channel>>,
    contact: watch::Sender<Contact>,
    targets: Mutex<Targets>,
    /// The assignment set, kept across sessions.
    set: Mutex<Set>,
    applier: Applier,
    /// The time over which the agents of a large cluster spread their dials when the session ends.
    spread: Mutex<Duration>,
    /// Since when every welcome has had a cluster version below the floor.
    below_floor_since: Mutex<Option<Mono>>,
}

impl Session {
    pub(crate) fn new(
        core: Arc<Core>,
        worker: Arc<Worker>,
        machine: Arc<Machine>,
        relays: Arc<Relays>,
        config: AgentConfig,
        identity: Identity,
    ) -> Self {
        let targets = Mutex::new(Targets::new(core.fork("targets")));
        let contact = watch::Sender::new(Contact::new(core.clock.monotonic()));
        let state = watch::Sender::new(SessionState::Connecting);
        Self {
            core,
            worker,
            config,
            identity,
            machine,
            relays,
            state,
            channel: watch::Sender::default(),
            contact,
            targets,
            set: Mutex::default(),
            applier: Applier::default(),
            spread: Mutex::default(),
            below_floor_since: Mutex::default(),
        }
    }

    pub(crate) fn state(&self) -> watch::Receiver<SessionState> {
        self.state.subscribe()
    }

    /// The connection to the leader, from just before the session is established until it ends.
    pub(crate) fn channel(&self) -> watch::Receiver<Option<Channel>> {
        self.channel.subscribe()
    }

    /// Applies the assignments that [`Self::maintain`] receives, until cancelled.
    pub(crate) async fn apply_assignments(&self) {
        self.applier.run(&self.core.ledger, &self.worker).await;
    }

    /// Maintains a session until cancelled.
    pub(crate) async fn maintain(&self) {
        if !self.core.clone_marker.is_set() {
            self.reconnect().await;
        }
        self.stay_out().await;
    }

    /// Opens one session after another, unless this agent turns out to be a clone.
    async fn reconnect(&self) {
        let mut retry = Redial::new(self.core.fork("retry"));
        let mut refused = REFUSED.delays(self.core.fork("refused"));
        let mut redirects = 0;
        let mut known = BTreeSet::new();
        let mut standbys = Standbys::new(self);
        let mut search = self.search();
        let mut handover = None;
        let mut wait = Duration::ZERO;
        let mut lost = None;
        loop {
            let (address, opened) = match handover.take() {
                Some((address, opened)) => (address, Ok(opened)),
                None => self.next_session(&mut standbys, &mut search, wait, lost.take(), &mut known).await,
            };
            let (end, welcomed);
            (end, welcomed, handover) = self.run_once(&address, opened, &mut standbys, &mut search).await;
            self.channel.send_replace(None);
            self.contact.send_modify(|contact| contact.session_ended(self.core.clock.monotonic()));
            self.core.reporter.rewind();
            if self.core.clone_marker.is_set() {
                return;
            }
            if let Some(Welcomed { lease, .. }) = welcomed {
                retry.set_lease(lease);
                known.clear();
            }
            self.record_end(&address, &end, &mut known);
            let stable = welcomed
                .is_some_and(|welcomed| self.core.clock.monotonic().since(welcomed.at) >= STABLE_AFTER);
            if stable {
                retry.reset();
                refused.reset();
                redirects = 0;
            }
            redirects = if matches!(end, End::Redirected(Some(_))) { redirects + 1 } else { 0 };
            wait = match end {
                // The new leader's stream is already open.
                End::Redirected(_) if handover.is_some() => Duration::ZERO,
                End::Redirected(Some(leader)) => {
                    let wait = standbys.welcome_wait(Some(&leader));
                    lock(&self.targets).prefer(leader);
                    if redirects <= MAX_REDIRECTS { wait } else { retry.next_delay() }
                }
                End::Refused(_) | End::BelowFloor => {
                    let delay = refused.next_delay();
                    let retry_at = self.core.clock.monotonic().saturating_add(delay + PARALLEL_DIAL_DELAY);
                    self.contact.send_modify(|contact| contact.postpone(retry_at));
                    delay
                }
                End::Gap(_) | End::Starting => {
                    lock(&self.targets).prefer(address);
                    retry.next_delay()
                }
                End::Broken(_) if welcomed.is_some() => {
                    let learned = self.core.ledger.read().managers.clone();
                    lock(&self.targets).lost(address.clone(), &learned, &self.config.managers);
                    lost = Some(address);
                    // After a stable session, wait for a standby stream or redial at once. Back off only on
                    // repeated failure.
                    if stable { standbys.welcome_wait(None) } else { retry.next_delay() }
                }
                End::Broken(_) => retry.after_unreachable(self.managers().len()),
                End::Redirected(None) => retry.next_delay(),
            };
            wait = wait.max(retry.within(std::mem::take(&mut *lock(&self.spread))));
        }
    }

    /// Waits for a welcome on a standby stream, and starts dialling after `wait`. Dials immediately if the `lost`
    /// manager is still reachable, since there may then be no election.
    async fn next_session(
        &self,
        standbys: &mut Standbys<'_>,
        search: &mut Search<'_>,
        wait: Duration,
        lost: Option<String>,
        known: &mut BTreeSet<String>,
    ) -> (String, Result<Opened, End>) {
        let dialled = async {
            tokio::select! {
                () = self.core.clock.sleep(wait) => {}
                () = reachable(&self.config.security, lost) => {}
            }
            self.connect(known).await
        };
        tokio::select! {
            biased;
            (address, opened) = standbys.handover() => (address, Ok(opened)),
            Some((address, opened)) = search.next() => (address, Ok(opened)),
            reached = dialled => reached,
        }
    }

    /// Runs a session until it ends or a new leader takes over. Returns the reason, the welcome and
    /// the new leader's stream.
    async fn run_once(
        &self,
        address: &str,
        opened: Result<Opened, End>,
        standbys: &mut Standbys<'_>,
        search: &mut Search<'_>,
    ) -> (End, Option<Welcomed>, Option<Handover>) {
        let mut welcomed = None;
        standbys.session_started(address);
        let ended = {
            let serving = self.serve(address, opened, &mut welcomed);
            tokio::pin!(serving);
            loop {
                tokio::select! {
                    biased;
                    handover = standbys.handover() => if self.is_valid_welcome(&handover.1) {
                        break Ok(handover);
                    },
                    // Before the search, so that it sees every message that has arrived.
                    ended = &mut serving => break ended,
                    Some(handover) = search.next() => if self.is_valid_welcome(&handover.1) {
                        break Ok(handover);
                    },
                }
            }
        };
        standbys.session_ended();
        match ended {
            Ok(handover) => (End::Redirected(Some(handover.0.clone())), welcomed, Some(handover)),
            Err(end) => (end, welcomed, None),
        }
    }

    /// Whether a stream's first message is a welcome of this cluster with an acceptable version and fence.
    fn is_valid_welcome(&self, (_, first): &Opened) -> bool {
        let session_response::Body::Welcome(welcome) = first else { return false };
        let cluster = Arc::clone(&self.core.ledger.read().cluster);
        let is_own_cluster = cluster.is_empty() || *cluster == *welcome.cluster_id;
        is_own_cluster && !floor::is_below_floor(welcome) && self.check_leader(welcome).is_ok()
    }

    /// The learned and the configured addresses of managers.
    fn managers(&self) -> BTreeSet<String> {
        let contents = self.core.ledger.read();
        contents.managers.iter().chain(&self.config.managers).cloned().collect()
    }

    fn next_target(&self) -> String {
        let learned = self.core.ledger.read().managers.clone();
        lock(&self.targets).next(&learned, &self.config.managers)
    }

    /// The next target other than `address`, if any.
    fn next_target_but(&self, address: &str) -> Option<String> {
        let learned = self.core.ledger.read().managers.clone();
        let mut targets = lock(&self.targets);
        let others = learned.len() + self.config.managers.len();
        (0..=others)
            .map(|_| targets.next(&learned, &self.config.managers))
            .find(|other| other != address && !other.is_empty())
    }

    fn record_end(&self, address: &str, end: &End, known: &mut BTreeSet<String>) {
        metrics::agent_reconnects(end.label(), 1);
        let reason = format!("{address}: {}", end.reason());
        self.state.send_replace(SessionState::Lost { reason: reason.clone() });
        if known.len() >= MAX_REASONS {
            known.clear();
        }
        // Warn about each reason only once between sessions.
        let news = known.insert(reason.clone());
        match end {
            End::Refused(_) => tracing::error!(reason, "the manager refused this agent"),
            End::BelowFloor if news => tracing::error!(reason, "no session; tasks keep running"),
            End::Broken(_) | End::Gap(_) if news => tracing::warn!(reason, "no session; tasks keep running"),
            _ => tracing::debug!(reason, "no session"),
        }
    }

    /// Dials managers until one responds or all attempts have failed.
    async fn connect(&self, known: &mut BTreeSet<String>) -> (String, Result<Opened, End>) {
        let mut tries = FuturesUnordered::new();
        let mut dialled = BTreeSet::new();
        let mut timeout = PARALLEL_DIAL_DELAY;
        loop {
            let address = self.next_target();
            if dialled.insert(address.clone()) {
                tries.push(async {
                    let opened = self.open(&address).await;
                    (address, opened)
                });
            }
            loop {
                let next = tokio::select! {
                    biased;
                    next = tries.next() => next,
                    () = self.core.clock.sleep(timeout), if tries.len() < MAX_PARALLEL_DIALS => {
                        timeout = (timeout * 2).min(MAX_PARALLEL_DIAL_DELAY);
                        break;
                    }
                };
                match next {
                    Some((address, Err(end))) if !tries.is_empty() => {
                        self.record_end(&address, &end, known);
                        dialled.remove(&address);
                    }
                    // The redirect points to a manager already being dialled, so keep waiting for it.
                    Some((address, Ok((_, session_response::Body::Redirect(redirect)))))
                        if !tries.is_empty() && dialled.contains(&redirect.leader_address) =>
                    {
                        self.learn(redirect.managers);
                        dialled.remove(&address);
                    }
                    Some(ended) => return ended,
                    None => break,
                }
            }
        }
    }

    /// Completes the handshake and runs the session.
    async fn serve(
        &self,
        address: &str,
        opened: Result<Opened, End>,
        welcomed: &mut Option<Welcomed>,
    ) -> Result<Handover, End> {
        let (link, first) = opened?;
        let welcome = self.welcome(address, first).await?;
        *welcomed = Some(Welcomed { at: self.core.clock.monotonic(), lease: welcome.lease });
        self.exchange(address, link, welcome).await
    }

    async fn open(&self, address: &str) -> Result<Opened, End> {
        let open = async {
            let mut link = self.dial(address, self.hello()).await?;
            let _pending = PendingHello::new(&self.contact);
            let first = link.next().await?;
            Ok((link, first))
        };
        let late = |_| End::Broken("timed out waiting for a response".to_owned());
        tokio::time::timeout(HANDSHAKE_TIMEOUT, open).await.map_err(late)?
    }

    /// Opens a stream.
    async fn dial(&self, address: &str, hello: Hello) -> Result<Link, End> {
        let broken = |what: &str, error: &dyn std::fmt::Display| End::Broken(format!("{what}: {error}"));
        let endpoint = self.config.security.dialer(Profile::Agent, address);
        let endpoint = endpoint.map_err(|error| broken("cannot dial", &error))?;
        let channel =
            endpoint.connect().await.map_err(|error| broken("cannot connect", &innermost(&error)))?;
        self.link(channel, LeaderPath::Direct, hello).await
    }

    /// Opens a stream over a connection.
    async fn link(&self, channel: Channel, path: LeaderPath, hello: Hello) -> Result<Link, End> {
        self.check_release(&channel).await?;
        Link::open(channel, path, hello).await.map_err(|status| End::Broken(status.message().to_owned()))
    }

    /// The current node facts.
    fn facts(&self) -> NodeFacts {
        let offer = self.core.runtimes.offer();
        let shape = self.machine.shape();
        let mut facts = facts::gather(&self.config, offer.borrow().clone(), shape.borrow().clone());
        if let Some(problem) = self.core.runtimes.problem(|kind| self.worker.uses(kind)) {
            facts
                .conditions
                .insert(NodeCondition::RuntimeUnavailable, cut(&problem, MAX_CONDITION).to_owned());
        }
        if self.core.runtimes.all().any(|runtime| runtime.discards_memory_limits()) {
            facts.capabilities.insert(quorate_model::capability::NO_MEMORY_LIMITS.to_owned());
        }
        if self.worker.halting().borrow().is_some() {
            facts.conditions.insert(NodeCondition::ShuttingDown, "its machine is shutting down".to_owned());
        }
        facts
    }

    fn hello(&self) -> Hello {
        let facts = self.facts();
        let contents = self.core.ledger.read();
        Hello {
            node: self.config.node.to_string(),
            agent_id: self.identity.agent_id.clone(),
            incarnation: self.identity.incarnation,
            facts: Some((&facts).into()),
            cluster_id: contents.cluster.to_string(),
            fence: Some(contents.fence),
            position: contents.position,
            caches_specs: true,
            boot_id: crate::task::lease::boot_id().to_owned(),
            holds_set: lock(&self.set).is_whole(),
            ..Hello::default()
        }
    }

    /// Validates a manager's first message and records its cluster information.
    async fn welcome(&self, address: &str, first: session_response::Body) -> Result<Welcome, End> {
        let welcome = match first {
            session_response::Body::Welcome(welcome) => welcome,
            session_response::Body::Redirect(redirect) => return Err(self.redirected(address, redirect)),
            // Unlike other refusals it calls for no long wait, since another manager may have the newer state.
            session_response::Body::Refusal(refusal) if refusal.older_state => {
                return Err(End::Broken(refusal.message));
            }
            session_response::Body::Refusal(refusal) => {
                if refusal.duplicate {
                    self.give_way(refusal.same_machine).await;
                }
                return Err(End::Refused(format!("{}: {}", refusal.reason, refusal.message)));
            }
            _ => {
                return Err(End::Broken(
                    "expected a welcome, redirect or refusal as the first message".to_owned(),
                ));
            }
        };
        let fence = welcome.fence.unwrap_or_default();
        let cluster = Arc::clone(&self.core.ledger.read().cluster);
        if welcome.cluster_id.is_empty() {
            return Err(End::Broken("the welcome has no cluster ID".to_owned()));
        }
        if !cluster.is_empty() && *cluster != *welcome.cluster_id {
            return Err(End::Refused(format!(
                "it belongs to cluster {}, but this agent's data directory belongs to cluster {cluster}: \
                 correct the managers in the agent's configuration, or give it an empty data directory to \
                 join the other cluster",
                welcome.cluster_id
            )));
        }
        let heartbeat =
            welcome.heartbeat.map(|sent| link::span(sent.seconds, sent.nanos)).filter(|span| !span.is_zero());
        let heartbeat =
            heartbeat.ok_or_else(|| End::Broken("the welcome has no heartbeat interval".to_owned()))?;
        let lease =
            welcome.lease.map(|sent| link::span(sent.seconds, sent.nanos)).unwrap_or_default().max(heartbeat);
        self.check_version(&welcome, lease)?;
        self.check_leader(&welcome)?;
        self.follow_leader(&welcome).await;
        let ((), change) = self.core.ledger.change(|contents| {
            contents.cluster = welcome.cluster_id.into();
            contents.fence = contents.fence.max(fence);
            if !welcome.managers.is_empty() {
                contents.managers = welcome.managers;
            }
        });
        Ok(Welcome { leader: welcome.leader, heartbeat, lease, recorded: change })
    }

    /// Rejects a fence older than the newest accepted one.
    fn check_fence(&self, fence: Fence) -> Result<(), End> {
        let newest = self.core.ledger.read().fence;
        if fence >= newest {
            return Ok(());
        }
        Err(End::Broken(format!(
            "stale leader at epoch {} term {}: this agent has accepted epoch {} term {}",
            fence.epoch, fence.term, newest.epoch, newest.term
        )))
    }

    fn redirected(&self, address: &str, redirect: Redirect) -> End {
        self.learn(redirect.managers);
        End::Redirected(
            Some(redirect.leader_address).filter(|leader| !leader.is_empty() && leader != address),
        )
    }

    fn learn(&self, managers: Vec<String>) {
        self.core.ledger.change_if(|contents| {
            let news = !managers.is_empty() && contents.managers != managers;
            if news {
                contents.managers = managers;
            }
            ((), news)
        });
    }
}

/// A stream and the manager's first message.
type Opened = (Link, session_response::Body);
/// The address and open stream of the next session's manager.
type Handover = (String, Opened);

/// A validated welcome.
#[derive(Debug)]
struct Welcome {
    leader: String,
    heartbeat: Duration,
    lease: Duration,
    /// The ledger change with its cluster and fence.
    recorded: Change,
}

/// The start of a session.
#[derive(Debug, Clone, Copy)]
struct Welcomed {
    at: Mono,
    lease: Duration,
}

/// Completes only if the manager at `address` accepts a connection on the first attempt.
async fn reachable(security: &Security, address: Option<String>) {
    let dialer = address.and_then(|address| security.dialer(Profile::Agent, &address).ok());
    let taken = match dialer {
        Some(dialer) => Box::pin(dialer.tcp()).await.is_ok(),
        None => false,
    };
    if !taken {
        std::future::pending::<()>().await;
    }
}
