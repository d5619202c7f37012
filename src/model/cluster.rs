//! Managers and cluster-wide settings.

use std::{fmt, time::Duration};

use crate::{InvalidList, Name, RaftId, Revision, Term};

/// How the scheduler ranks feasible nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Strategy {
    /// Prefers nodes with the fewest tasks of this job, then the least loaded.
    #[default]
    Spread,
    /// Fill nodes up: most loaded first.
    Binpack,
}

impl Strategy {
    /// The spelling used in job files.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Spread => "spread",
            Self::Binpack => "binpack",
        }
    }
}

/// A version that all managers support; gates commands, formats and features.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The initial version.
    pub const V1: Self = Self(1);
    /// Adds the shared spec fields and agent capabilities.
    pub const V2: Self = Self(2);
    /// Adds the records that keep serving tasks from being stopped: displaced tasks, refreshes and crash streaks.
    pub const V3: Self = Self(3);
    /// Adds the records with which a cluster survives partial failures, such as a wrong clock or a dead tunnel.
    pub const V4: Self = Self(4);
    /// Adds the records of outcomes: open ports, failing traffic, failed disks and incidents.
    pub const V5: Self = Self(5);
    /// The version of release 0.6.0.
    pub const V6: Self = Self(6);
    /// The oldest version whose managers, agents and clients this binary works with. Stored data may be older.
    pub const FLOOR: Self = Self::V5;
    /// The newest version that this binary supports.
    pub const NEWEST: Self = Self::V6;
}

const _: () = assert!(
    quorate_proto::fields::NEWEST_VERSION <= ClusterVersion::NEWEST.0,
    "a field of options.proto needs a newer ClusterVersion::NEWEST"
);

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::V1
    }
}

/// A member of the control plane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manager {
    /// The id of its data directory.
    pub id: RaftId,
    /// The operator's name for it.
    pub name: Name,
    /// Where clients reach its API, `host:port`.
    pub api_addr: String,
    /// Where agents reach it, `host:port`.
    pub agent_addr: String,
    /// Where the other managers reach it, `host:port`.
    pub raft_addr: String,
    /// Version of its binary.
    pub binary_version: String,
    /// The newest cluster version that its binary supports.
    pub can_follow: ClusterVersion,
    /// Whether it is a voter rather than a learner.
    pub voter: bool,
    /// The last time it stepped down because it could not perform the leader's duties.
    pub gave_up: Option<GaveUp>,
    /// Revision of the last change.
    pub changed: Revision,
}

/// A leader's voluntary step-down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GaveUp {
    /// The term in which it was leader.
    pub term: Term,
    /// A human-readable cause.
    pub reason: String,
}

impl fmt::Display for GaveUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "gave up its leadership in term {}: {}", self.term, self.reason)
    }
}

/// The minimum node lease. An agent looks for a new leader after four fifths of a lease without a response, and must
/// reach it before the lease expires. With a shorter lease, a leader change would reschedule tasks.
const MIN_LEASE: Duration = Duration::from_secs(3);

/// Settings of the whole cluster, replicated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Default placement strategy.
    pub strategy: Strategy,
    /// How long an agent may be silent before its node is marked down.
    pub node_lease: Duration,
    /// How long a node may be down before its tasks are orphaned.
    pub orphan_after: Duration,
    /// Ended tasks kept per slot, as history.
    pub task_history: u32,
    /// The cluster version. The leader raises it automatically; it never decreases.
    pub version: ClusterVersion,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            strategy: Strategy::Spread,
            node_lease: Duration::from_secs(5),
            orphan_after: Duration::from_secs(24 * 3600),
            task_history: 5,
            version: ClusterVersion::V1,
        }
    }
}

impl Settings {
    /// Checks ranges.
    ///
    /// # Errors
    /// All violations.
    pub fn validate(&self) -> Result<(), InvalidList> {
        let mut out = InvalidList::default();
        if !(MIN_LEASE..=Duration::from_secs(600)).contains(&self.node_lease) {
            out.push("nodeLease", "must be 3s to 10m");
        }
        if self.orphan_after < self.node_lease {
            out.push("orphanAfter", "must not be shorter than nodeLease");
        }
        if self.task_history > 100 {
            out.push("taskHistory", "must be at most 100");
        }
        out.into_result()
    }
}
