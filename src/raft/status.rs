//! Status types for a node and its cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant, RaftMetrics, ServerState};
use quorate_base::time::Mono;
use quorate_model::{ClusterVersion, RaftId, Revision, Term};

use crate::types::{DesiredRole, LogId, Peer, Raft, TypeConfig};

pub(crate) type Metrics = RaftMetrics<TypeConfig>;

/// Who leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderInfo {
    /// Its Raft id.
    pub id: RaftId,
    /// Its manager's name.
    pub name: String,
    /// `host:port` of its Raft listener.
    pub addr: String,
}

/// Leadership as this node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The term.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<LeaderInfo>,
    /// Whether it is this node.
    pub me: bool,
}

/// A node's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Replicates without a vote.
    Learner,
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
    /// Is being stopped.
    Stopping,
}

/// One member of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its Raft id.
    pub id: RaftId,
    /// Its manager's name.
    pub name: String,
    /// `host:port` of its Raft listener.
    pub addr: String,
    /// `host:port` of its API listener.
    pub api_addr: String,
    /// `host:port` of its agent listener.
    pub agent_addr: String,
    /// Version of its binary.
    pub version: String,
    /// The newest cluster version that its binary supports.
    pub supports: ClusterVersion,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it awaits promotion.
    pub to_vote: bool,
    /// The member whose place it takes once it has caught up.
    pub replaces: Option<RaftId>,
    /// On the leader: the last index that it is known to have.
    pub matched: Option<Revision>,
    /// On the leader: how long ago it last answered; none if it never did.
    pub last_answer: Option<Duration>,
}

/// RPC statistics for a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerCalls {
    /// The round trip of the last heartbeat.
    pub round_trip: Option<Duration>,
    /// Calls that failed since this node started.
    pub failures: u64,
}

/// A node's status, for the API and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftStatus {
    /// This node.
    pub id: RaftId,
    /// Its term.
    pub term: Term,
    /// Whom it voted for in that term, and whether a quorum did too.
    pub vote: (RaftId, bool),
    /// Its role.
    pub role: Role,
    /// Who leads.
    pub leader: Option<LeaderInfo>,
    /// Its last log index.
    pub last_log: Option<Revision>,
    /// The last index that it knows to be committed, and has.
    pub committed: Option<Revision>,
    /// The cluster's commit index as last reported; may be ahead of the local log.
    pub quorum_committed: Option<Revision>,
    /// The last index that its state includes.
    pub applied: Option<Revision>,
    /// The last index that its newest snapshot includes.
    pub snapshot: Option<Revision>,
    /// The last index that is gone from its log.
    pub purged: Option<Revision>,
    /// All members, by id.
    pub members: Vec<MemberStatus>,
    /// Whether a change of members is under way.
    pub changing: bool,
    /// Whether this node was removed, in which case `members` is stale.
    pub removed: bool,
    /// On the leader: how long ago a quorum last confirmed it.
    pub last_quorum_ack: Option<Duration>,
    /// How long ago the leader was last heard; on the leader itself, how long ago a quorum last confirmed it.
    pub last_leader_contact: Option<Duration>,
}

/// The newest metrics.
pub(crate) fn current(raft: &Raft) -> Metrics {
    raft.metrics().borrow_watched().clone()
}

pub(crate) fn leader_info(metrics: &Metrics, id: u64) -> Option<LeaderInfo> {
    let peer = metrics.membership_config.get_node(&id)?;
    Some(LeaderInfo { id: RaftId(id), name: peer.name.clone(), addr: peer.addr.clone() })
}

pub(crate) fn leadership(metrics: &Metrics) -> Leadership {
    Leadership {
        term: Term(metrics.current_term),
        leader: metrics.current_leader.and_then(|id| leader_info(metrics, id)),
        me: metrics.current_leader == Some(metrics.id) && metrics.state == ServerState::Leader,
    }
}

pub(crate) fn status(metrics: &Metrics, now: Mono, leader_heard: Option<Mono>, removed: bool) -> RaftStatus {
    let last_quorum_ack = metrics.last_quorum_acked.as_ref().map(|at| at.elapsed());
    let revision = |id: &Option<LogId>| id.as_ref().map(|id| Revision(id.index));
    let leads = metrics.state == ServerState::Leader;
    RaftStatus {
        id: RaftId(metrics.id),
        term: Term(metrics.current_term),
        vote: (RaftId(metrics.vote.leader_id.voted_for), metrics.vote.committed),
        role: role(metrics.state),
        leader: metrics.current_leader.and_then(|id| leader_info(metrics, id)),
        last_log: metrics.last_log_index.map(Revision),
        committed: revision(&metrics.local_committed),
        quorum_committed: revision(&metrics.cluster_committed),
        applied: revision(&metrics.last_applied),
        snapshot: revision(&metrics.snapshot),
        purged: revision(&metrics.purged),
        members: members(metrics),
        changing: is_changing(metrics),
        removed,
        last_quorum_ack,
        last_leader_contact: if leads { last_quorum_ack } else { leader_heard.map(|at| now.since(at)) },
    }
}

/// Whether the voters are changing. openraft skips the joint configuration if all old and new quorums intersect.
fn is_changing(metrics: &Metrics) -> bool {
    let effective = metrics.membership_config.get_joint_config();
    let committed = metrics.committed_membership_config.get_joint_config();
    let is_joint = effective.len() > 1;
    let is_single_step_pending = committed.len() == 1 && effective != committed;
    is_joint || is_single_step_pending
}

fn members(metrics: &Metrics) -> Vec<MemberStatus> {
    let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
    let matched = metrics.replication.clone().unwrap_or_default();
    let answered = metrics.heartbeat.clone().unwrap_or_default();
    let member = |(id, peer): (&u64, &Peer)| MemberStatus {
        id: RaftId(*id),
        name: peer.name.clone(),
        addr: peer.addr.clone(),
        api_addr: peer.api_addr.clone(),
        agent_addr: peer.agent_addr.clone(),
        version: peer.version.clone(),
        supports: ClusterVersion(peer.supports),
        voter: voters.contains(id),
        to_vote: !voters.contains(id) && peer.desired_role != DesiredRole::Learner,
        replaces: match peer.desired_role {
            DesiredRole::Replace(old) if !voters.contains(id) => Some(RaftId(old)),
            _ => None,
        },
        matched: matched.get(id).and_then(|m| m.as_ref()).map(|id| Revision(id.index)),
        last_answer: answered.get(id).and_then(|a| a.as_ref()).map(|at| at.elapsed()),
    };
    let by_id: BTreeMap<_, _> = metrics.membership_config.nodes().collect();
    by_id.into_iter().map(member).collect()
}

fn role(state: ServerState) -> Role {
    match state {
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopping,
    }
}
