//! The types with which openraft is instantiated.

use std::fmt;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use quorate_model::Revision;
use quorate_state::{Receipt, Rejection};
use quorate_storage::SnapshotFile;

use crate::store::state_machine::StateMachine;

/// openraft's source of tasks, timers and randomness.
#[cfg(not(quorate_sim))]
pub(crate) use openraft::impls::TokioRuntime as Runtime;
/// The simulation's runtime, with seeded randomness; see [`seeded`].
#[cfg(quorate_sim)]
pub(crate) type Runtime = openraft_rt::deterministic_rng::DeterministicRng<openraft::impls::TokioRuntime>;

/// In the simulation, seeds openraft's randomness in `future` and the tasks it spawns. Otherwise just runs
/// it.
pub(crate) async fn seeded<F: Future>(_seed: u64, future: F) -> F::Output {
    #[cfg(quorate_sim)]
    return Runtime::scope(_seed, future).await;
    #[cfg(not(quorate_sim))]
    future.await
}

openraft::declare_raft_types!(
    /// Terms have at most one leader (the standard rule), so that a term alone
    /// is a fence.
    pub(crate) TypeConfig:
        D = Commands,
        R = Replies,
        NodeId = u64,
        Node = Peer,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(crate) type LogId = LogIdOf<TypeConfig>;
pub(crate) type Vote = VoteOf<TypeConfig>;
pub(crate) type Entry = EntryOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, Peer>;
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = SnapshotOf<TypeConfig, SnapshotFile>;

/// What an entry carries: an encoded batch of envelopes, encoded once.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Commands(pub(crate) Bytes);

impl fmt::Debug for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// The revision and outcome of each envelope in an entry.
#[derive(Debug, Clone, Default)]
pub(crate) struct Replies(pub(crate) Vec<(Revision, Result<Receipt, Rejection>)>);

/// A member's record in the replicated membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Peer {
    /// The manager's configured name.
    pub(crate) name: String,
    /// `host:port` of its Raft listener.
    pub(crate) addr: String,
    /// `host:port` of its API listener.
    pub(crate) api_addr: String,
    /// `host:port` of its agent listener.
    pub(crate) agent_addr: String,
    /// Version of its binary.
    pub(crate) version: String,
    /// The role that it should have.
    pub(crate) desired_role: DesiredRole,
    /// The newest cluster version that its binary supports.
    pub(crate) supports: u32,
}

impl Peer {
    /// Whether the records are equal apart from the desired role.
    pub(crate) fn matches_advertised(&self, other: &Peer) -> bool {
        *self == Peer { desired_role: self.desired_role, ..other.clone() }
    }
}

/// A member's target role. It is replicated, so a new leader can continue a pending change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum DesiredRole {
    /// Voter, once it has caught up and the voter count stays odd.
    #[default]
    Voter,
    /// Like `Voter`, for one whose vote went to a spare. It tells a leader that completes the swap to keep the member.
    Spare,
    /// Permanent learner.
    Learner,
    /// Replaces the member with this id once it has caught up.
    Replace(u64),
}

impl DesiredRole {
    /// Whether a member with this role stays in the cluster when it loses its vote.
    pub(crate) fn outlasts_vote(self) -> bool {
        matches!(self, DesiredRole::Learner | DesiredRole::Spare)
    }
}

/// The log id of an entry.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(term.into(), index)
}

/// The term of a log id.
pub(crate) fn term_of(id: &LogId) -> u64 {
    id.committed_leader_id().term
}
