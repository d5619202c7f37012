//! State shared by a node's handle, gRPC service and background tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use quorate_base::sync::lock;
use quorate_base::time::Mono;
use quorate_base::{Clock, ClusterId, Rounds};
use quorate_storage::{HeaderStore, StorageError, blocking};
use quorate_wire::raft as pb;
use tokio::sync::{Notify, watch};
use tonic::Request;

use crate::config::RaftConfig;
use crate::election::timer::ElectionTimer;
use crate::election::watchdog::StepDown;
use crate::error::{FatalError, ReadError};
use crate::membership::bootstrap::FORMING;
use crate::membership::claims::Claims;
use crate::monitor::clocks::PeerClocks;
use crate::monitor::digests::Digests;
use crate::monitor::idle::Idleness;
use crate::monitor::outcomes::{Impairment, Outcomes};
use crate::monitor::peer_status::PeerStatuses;
use crate::monitor::port_probes::PortProbes;
use crate::monitor::progress::Progress;
use crate::read::confirm::{Confirmed, Probes, Unconfirmed};
use crate::rollback::callers::Callers;
use crate::rollback::history::NodesAhead;
use crate::status::{self, LeaderInfo, Leadership, Metrics};
use crate::store::state_machine::Published;
use crate::timing::Timing;
use crate::transport::peers::Peers;
use crate::types::{LogId, Peer, Raft, StoredMembership, Vote};

/// The shared state of one node.
pub(crate) struct Core {
    pub(crate) raft: Raft,
    pub(crate) published: Arc<Published>,
    pub(crate) header: HeaderStore,
    pub(crate) peers: Arc<Peers>,
    pub(crate) config: RaftConfig,
    pub(crate) timing: Arc<Timing>,
    pub(crate) election: Arc<Mutex<ElectionTimer>>,
    pub(crate) clock: Clock,
    /// This node's Raft id.
    pub(crate) id: u64,
    pub(crate) peer: Peer,
    /// The bootstrap list: names and Raft addresses. Empty when joining an existing cluster.
    pub(crate) listed: BTreeMap<String, String>,
    /// Raft addresses of managers whose cluster it joins.
    pub(crate) join: Vec<String>,
    /// Distinguishes this process from one that runs on a copy of its data directory.
    pub(crate) run: u64,
    /// See [`Advertised::zone`](crate::Advertised::zone).
    pub(crate) zone: Option<String>,
    pub(crate) callers: Mutex<Callers>,
    pub(crate) claims: Mutex<Claims>,
    /// Why the store before this one was found to be rolled back, and when this one started.
    pub(crate) set_aside: Mutex<Option<(String, Mono)>>,
    pub(crate) nodes_ahead: Mutex<NodesAhead>,
    /// Whether the cluster has removed this manager.
    pub(crate) removed: AtomicBool,
    /// Whether the disk was empty at startup and no membership since has included this node. Not persisted: a
    /// node that loses its admission and then restarts must be added by an operator.
    pub(crate) newcomer: AtomicBool,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) fatal: watch::Sender<Option<FatalError>>,
    pub(crate) digests: Digests,
    pub(crate) peer_statuses: Mutex<PeerStatuses>,
    pub(crate) port_probes: Mutex<PortProbes>,
    /// Changes when the ports are to be probed. It counts this node's own reasons; see [`Core::doubt_ports`].
    pub(crate) doubts: watch::Sender<u64>,
    pub(crate) idleness: Idleness,
    /// By member; empty unless this node leads.
    pub(crate) progress: Mutex<BTreeMap<u64, Progress>>,
    pub(crate) outcomes: Mutex<Outcomes>,
    pub(crate) impairment: watch::Sender<Option<Impairment>>,
    pub(crate) peer_clocks: Arc<Mutex<PeerClocks>>,
    /// Managers whose interrupted removal this leader completed, so that a retry reports success.
    pub(crate) completed_removals: Mutex<BTreeSet<String>>,
    /// Serializes membership changes.
    pub(crate) changing: tokio::sync::Mutex<()>,
    confirmations: Rounds<Confirmed>,
    pub(crate) probes: Mutex<Probes>,
    /// The term of the leader that last made contact, and when it did.
    leader_heard: Mutex<Option<(u64, Mono)>>,
    /// Start time and index of the last successful read index round.
    pub(crate) confirmed: Mutex<Option<(Mono, u64)>>,
    /// Start time and term of the last round that confirmed this node's leadership.
    pub(crate) led_at: Mutex<Option<(Mono, u64)>>,
    /// The term that this node led last, and since when.
    leading: Mutex<Option<(u64, Mono)>>,
    /// Triggers a re-evaluation of leadership after a leader appears or is found dead.
    pub(crate) heard_again: Arc<Notify>,
    /// The last time that the watchdog ended this node's leadership.
    pub(crate) step_down: watch::Sender<Option<StepDown>>,
    /// The last liveness signal from the API threads.
    pulse: Mutex<Option<Mono>>,
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core").field("id", &self.id).field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// Arguments of [`Core::new`].
pub(crate) struct Parts {
    pub(crate) raft: Raft,
    pub(crate) published: Arc<Published>,
    pub(crate) header: HeaderStore,
    pub(crate) peers: Arc<Peers>,
    pub(crate) config: RaftConfig,
    pub(crate) timing: Arc<Timing>,
    pub(crate) election: Arc<Mutex<ElectionTimer>>,
    pub(crate) clock: Clock,
    pub(crate) peer_clocks: Arc<Mutex<PeerClocks>>,
    pub(crate) peer: Peer,
    pub(crate) listed: BTreeMap<String, String>,
    pub(crate) join: Vec<String>,
    pub(crate) run: u64,
    pub(crate) zone: Option<String>,
}

impl Core {
    pub(crate) fn new(parts: Parts) -> Core {
        let Parts {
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
        } = parts;
        let id = header.get().raft_id;
        let leadership = watch::Sender::new(Leadership::default());
        let idleness = Idleness::new(clock.monotonic());
        let heard_again = peers.witness.changed.clone();
        Core {
            raft,
            published,
            header,
            peers,
            config,
            timing,
            election,
            clock,
            id,
            peer,
            listed,
            join,
            run,
            zone,
            callers: Mutex::default(),
            claims: Mutex::default(),
            set_aside: Mutex::default(),
            nodes_ahead: Mutex::default(),
            removed: AtomicBool::new(false),
            newcomer: AtomicBool::new(false),
            leadership,
            fatal: watch::Sender::new(None),
            digests: Digests::default(),
            peer_statuses: Mutex::default(),
            port_probes: Mutex::default(),
            doubts: watch::Sender::new(0),
            idleness,
            progress: Mutex::default(),
            outcomes: Mutex::default(),
            impairment: watch::Sender::new(None),
            peer_clocks,
            completed_removals: Mutex::default(),
            changing: tokio::sync::Mutex::new(()),
            confirmations: Rounds::default(),
            probes: Mutex::default(),
            leader_heard: Mutex::new(None),
            confirmed: Mutex::default(),
            led_at: Mutex::default(),
            leading: Mutex::new(None),
            heard_again,
            step_down: watch::Sender::new(None),
            pulse: Mutex::new(None),
        }
    }

    pub(crate) fn metrics(&self) -> Metrics {
        status::current(&self.raft)
    }

    /// The effective membership. Cheaper than all metrics.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        self.raft.server_metrics().borrow_watched().membership_config.clone()
    }

    /// The last log id; `None` once Raft has stopped.
    pub(crate) async fn last_log(&self) -> Option<Option<LogId>> {
        self.raft.with_raft_state(|state| state.log_ids.last().copied()).await.ok()
    }

    /// The current vote and the last log id; `None` once Raft has stopped.
    pub(crate) async fn vote_and_last_log(&self) -> Option<(Vote, Option<LogId>)> {
        self.raft.with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied())).await.ok()
    }

    /// How long a read, or another call that needs no flush of its own, may take.
    pub(crate) fn read_timeout(&self) -> Duration {
        self.timing.extend(self.config.read_timeout)
    }

    /// How long a commit may take.
    pub(crate) fn propose_timeout(&self) -> Duration {
        self.timing.extend(self.config.propose_timeout)
    }

    /// Records whether this manager was removed and returns true if that changed. A removed manager starts no
    /// elections, which would disrupt the cluster.
    pub(crate) fn set_removed(&self, removed: bool) -> bool {
        let news = self.removed.swap(removed, Ordering::Relaxed) != removed;
        if news {
            self.raft.runtime_config().elect(!removed);
        }
        news
    }

    /// Persists this manager's cluster and epoch.
    pub(crate) async fn adopt(&self, cluster: ClusterId, epoch: u64) -> Result<(), StorageError> {
        let header = self.header.clone();
        blocking("quorate-header", move || header.join_cluster(cluster, epoch)).await?;
        // It may lead from now on.
        self.heard_again.notify_one();
        Ok(())
    }

    /// Persists that a later epoch has superseded this manager's data.
    pub(crate) async fn retire(&self, by: u64) -> FatalError {
        let header = self.header.clone();
        let epoch = self.header.epoch();
        match blocking("quorate-header", move || header.retire(by)).await {
            Ok(()) => FatalError::Superseded { epoch, by },
            Err(e) => FatalError::Storage(e),
        }
    }

    /// Whether bootstrap is incomplete. Losing the log now would bootstrap another cluster, so the node must
    /// not lead or acknowledge writes yet.
    fn is_forming(&self) -> bool {
        let header = self.header.get();
        header.cluster.is_some() && header.epoch == FORMING
    }

    /// Records contact with the leader of `term`.
    pub(crate) fn record_leader_contact(&self, term: u64, now: Mono) {
        let before = lock(&self.leader_heard).replace((term, now));
        let is_new = before.is_none_or(|(known, _)| known != term);
        if is_new || self.leadership.borrow().leader.is_none() {
            self.heard_again.notify_one();
        }
    }

    /// Forgets a leader that was found dead.
    pub(crate) fn forget_leader(&self) {
        *lock(&self.leader_heard) = None;
        lock(&self.election).forget_leader(self.clock.monotonic());
        self.heard_again.notify_one();
    }

    pub(crate) fn leader_heard(&self) -> Option<Mono> {
        lock(&self.leader_heard).map(|(_, at)| at)
    }

    /// Records that the API threads are running.
    pub(crate) fn beat(&self) {
        *lock(&self.pulse) = Some(self.clock.monotonic());
    }

    pub(crate) fn pulse(&self) -> Option<Mono> {
        *lock(&self.pulse)
    }

    /// Records a fatal error. The first one wins.
    pub(crate) fn fail(&self, error: FatalError) {
        self.fatal.send_if_modified(|fatal| {
            let first = fatal.is_none();
            fatal.get_or_insert(error);
            first
        });
    }

    /// Confirms leadership with a quorum. Concurrent local and forwarded reads share the round.
    pub(crate) async fn confirm_leadership(&self) -> Confirmed {
        self.confirmations.join(self.ask_quorum()).await
    }

    /// Gets the read index locally or from the leader. Retries as soon as the leader changes, so a frozen or
    /// partitioned leader does not block the read.
    pub(crate) async fn read_index(&self) -> Result<u64, ReadError> {
        loop {
            if !self.peers.witness.may_serve() {
                return Err(ReadError::NoLeader);
            }
            let leadership = self.leadership.subscribe();
            let leader = match self.confirm_leadership().await {
                Ok(led) => return Ok(led.index),
                Err(Unconfirmed::NoQuorum) => return Err(ReadError::Timeout),
                Err(Unconfirmed::Stopped) => return Err(ReadError::Stopped),
                Err(Unconfirmed::NotLeader(leader)) => leader,
            };
            let (id, peer) = *leader.ok_or(ReadError::NoLeader)?;
            tokio::select! {
                biased;
                response = self.ask_read_index(id, &peer) => return response,
                () = another_leads(leadership, id) => {}
            }
        }
    }

    /// Asks leader `id`, and asks again after a failure for as long as that leader makes contact. After a
    /// partition, its heartbeats can arrive before this node notices that its own connection is dead.
    async fn ask_read_index(&self, id: u64, peer: &Peer) -> Result<u64, ReadError> {
        let mut client = self.peers.member(id, &peer.addr).map_err(|_| ReadError::NoLeader)?;
        let attempts = async {
            loop {
                match client.read_index(Request::new(pb::ReadIndexRequest {})).await {
                    Ok(response) => return Ok(response.into_inner().index),
                    Err(status) => tracing::debug!(%status, leader = peer.name, "read index refused"),
                }
                if self.other_leader().is_none_or(|leader| leader.id.0 != id) {
                    return Err(ReadError::NoLeader);
                }
                tokio::time::sleep(self.config.timers.heartbeat).await;
            }
        };
        tokio::time::timeout(self.read_timeout(), attempts).await.unwrap_or(Err(ReadError::Timeout))
    }

    /// The leader, unless that is this node.
    pub(crate) fn other_leader(&self) -> Option<LeaderInfo> {
        self.leadership.borrow().leader.clone().filter(|leader| leader.id.0 != self.id)
    }

    /// The current leadership and the time until it expires. A stored vote may name a long-gone leader, so
    /// only one with recent contact is reported.
    pub(crate) fn evaluate_leadership(&self, metrics: &Metrics) -> (Leadership, Option<Duration>) {
        let mut leadership = status::leadership(metrics);
        let quiet = if leadership.me {
            if self.is_forming() || !self.peers.witness.may_serve() {
                leadership.leader = None;
                leadership.me = false;
                return (leadership, None);
            }
            if metrics.membership_config.voter_ids().count() < 2 {
                return (leadership, None);
            }
            Some(self.unconfirmed(metrics))
        } else if leadership.leader.is_some() {
            let now = self.clock.monotonic();
            // While a newer leader's vote is being stored, the metrics still name the previous one.
            let heard = lock(&self.leader_heard).filter(|(term, _)| *term == metrics.current_term);
            heard.map(|(_, at)| now.since(at))
        } else {
            return (leadership, None);
        };
        let left = quiet.and_then(|quiet| self.silence().checked_sub(quiet)).filter(|left| !left.is_zero());
        if left.is_none() {
            leadership.leader = None;
            leadership.me = false;
        }
        (leadership, left)
    }

    /// Time since a quorum last responded. openraft keeps an isolated leader in office indefinitely, but
    /// agents and clients must not treat it as one.
    pub(crate) fn unconfirmed(&self, metrics: &Metrics) -> Duration {
        if metrics.membership_config.voter_ids().all(|id| id == self.id) {
            return Duration::ZERO;
        }
        let leading_for = self.leading_for(metrics.current_term);
        metrics.last_quorum_acked.as_ref().map_or(leading_for, |at| at.elapsed().min(leading_for))
    }

    /// How long this node has led `term`, which it leads now.
    fn leading_for(&self, term: u64) -> Duration {
        let now = self.clock.monotonic();
        let mut leading = lock(&self.leading);
        let since = leading.filter(|(led, _)| *led == term).map_or(now, |(_, since)| since);
        *leading = Some((term, since));
        now.since(since)
    }

    /// Gives the voters time to respond to a newly elected leader.
    pub(crate) async fn hear_voters(&self) {
        let led = self.leading_for(self.metrics().current_term);
        let heard = |metrics: &Metrics| {
            let known = |id: &u64| {
                let heartbeat =
                    metrics.heartbeat.as_ref().and_then(|all| all.get(id)).is_some_and(Option::is_some);
                let log =
                    metrics.replication.as_ref().and_then(|all| all.get(id)).is_some_and(Option::is_some);
                heartbeat && log
            };
            metrics.state != ServerState::Leader
                || metrics.membership_config.voter_ids().all(|id| id == self.id || known(&id))
        };
        if let Some(left) = self.silence().checked_sub(led).filter(|left| !left.is_zero()) {
            // After the timeout, the remaining voters count as unreachable.
            let _silent = self.raft.wait(Some(left)).metrics(heard, "answers of the voters").await;
        }
    }

    /// How long a member may be silent before it counts as gone.
    pub(crate) fn silence(&self) -> Duration {
        self.timing.timers().election_max * 3
    }
}

/// Waits for a leader other than `id`. Having no known leader does not end the wait.
async fn another_leads(mut leadership: watch::Receiver<Leadership>, id: u64) {
    while leadership.changed().await.is_ok() {
        let now = leadership.borrow_and_update();
        if now.me || now.leader.as_ref().is_some_and(|leader| leader.id.0 != id) {
            return;
        }
    }
    // The node is stopping; callers are notified elsewhere.
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use std::future::Future as _;
    use std::task::{Context, Waker};

    use quorate_model::RaftId;

    use super::*;

    #[test]
    fn only_another_leader_ends_the_wait_for_a_silent_one() {
        let led_by = |leader: Option<u64>, me| {
            let info = |id| LeaderInfo { id: RaftId(id), name: String::new(), addr: String::new() };
            Leadership { leader: leader.map(info), me, ..Leadership::default() }
        };
        for (last, ends) in [((Some(2), false), true), ((Some(3), true), true), ((Some(1), false), false)] {
            let (sender, leadership) = watch::channel(led_by(Some(1), false));
            let mut wait = std::pin::pin!(another_leads(leadership, 1));
            let mut ended = || wait.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
            assert!(!ended());
            sender.send_replace(led_by(None, false));
            assert!(!ended(), "it may be heard again");
            sender.send_replace(led_by(last.0, last.1));
            assert_eq!(ended(), ends, "{last:?}");
        }
    }
}
