//! Error types.

use quorate_base::ClusterId;
use quorate_state::Halt;
use quorate_storage::StorageError;

use crate::monitor::clocks::ClockOffset;
use crate::status::LeaderInfo;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting is out of range or contradicts another.
    #[error("invalid Raft configuration: {reason}")]
    Config {
        /// The setting and the problem.
        reason: String,
    },
    /// This manager is not among the initial managers, or its address differs from theirs.
    #[error(
        "the list of managers {list:?} does not include this one, {name} at {addr}; add it and use the \
         same list on every manager"
    )]
    NotListed {
        /// This manager's name.
        name: String,
        /// Its Raft address.
        addr: String,
        /// The names in the list.
        list: Vec<String>,
    },
    /// The store failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// openraft rejected the stored data.
    #[error("consensus cannot start on this store: {reason}")]
    Core {
        /// The cause.
        reason: String,
    },
}

/// A fault after which the node's responses cannot be trusted. The process must report it and exit.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FatalError {
    /// The store failed.
    #[error("storage failed: {0}")]
    Storage(#[from] StorageError),
    /// An entry can't be applied.
    #[error(transparent)]
    Halt(#[from] Halt),
    /// The Raft core stopped.
    #[error("consensus stopped: {0}")]
    Core(String),
    /// A listed address belongs to a manager of another cluster.
    #[error(
        "manager {peer} at {addr} belongs to cluster {theirs}, this one's data directory to cluster {ours}: \
         correct the list of managers or the --data-dir"
    )]
    OtherCluster {
        /// The other manager.
        peer: String,
        /// Its address.
        addr: String,
        /// Its cluster.
        theirs: ClusterId,
        /// This manager's cluster.
        ours: ClusterId,
    },
    /// A listed address belongs to a manager with another name.
    #[error(
        "{addr} is listed as manager {expected}, but {found} answers there: correct the list of managers"
    )]
    OtherName {
        /// The address.
        addr: String,
        /// The name in the list.
        expected: String,
        /// The name that answered.
        found: String,
    },
    /// The cluster was recovered without this manager.
    #[error(
        "the cluster was recovered without this manager, in epoch {by}, so its data from epoch {epoch} \
         is obsolete. Move the data directory away, keep it until you are sure that no data is missing, \
         and start again to rejoin"
    )]
    Superseded {
        /// This manager's epoch.
        epoch: u64,
        /// The cluster's.
        by: u64,
    },
    /// Another process has the same data.
    #[error(
        "another manager is running at {addr} on a copy of this data directory; stop one of them and \
         give it an empty data directory to join as a separate manager"
    )]
    Copied {
        /// The other process's address.
        addr: String,
    },
    /// The data is an old copy of that of a member at another address.
    #[error(
        "this data directory is an outdated copy of that of the manager at {addr}. To replace that manager, stop it, \
         move the manager's directory away (on a node, only `manager` in its data directory) and start again; to add another, join under a new name"
    )]
    OutdatedCopy {
        /// The member's address.
        addr: String,
    },
    /// The store has forgotten votes or entries. The next start sets it aside, and the manager rejoins.
    #[error("this manager's disk was rolled back: {reason}")]
    RolledBack {
        /// How that was found.
        reason: String,
    },
    /// The cluster permanently rejected this manager.
    #[error("the cluster rejected this manager: {0}")]
    Refused(String),
}

/// Why a proposal failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader or has lost its quorum. The proposal was not applied and can be sent
    /// elsewhere.
    #[error("this manager is not the leader{}; nothing was done", leader_text(.leader))]
    NotLeader {
        /// Who leads, as far as this node knows.
        leader: Option<LeaderInfo>,
    },
    /// The proposal is too large. Nothing was done.
    #[error("the proposal is {bytes} bytes, over the limit of {limit}; nothing was done")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The proposal timed out or leadership was lost. It may still commit; retry with the same request id.
    #[error("the outcome is unknown: the write may have been applied, or may be applied later")]
    Unknown,
    /// The node stopped. The proposal may have committed.
    #[error("this manager is stopping; the write may have been applied")]
    Stopped,
}

/// Why a linearizable read could not be confirmed. Nothing was read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No leader is known at the moment.
    #[error("the cluster has no leader at the moment; retry, or read stale data")]
    NoLeader,
    /// The leader did not answer in time, or has no quorum.
    #[error("the read could not be confirmed by a quorum in time; retry, or read stale data")]
    Timeout,
    /// The node stopped.
    #[error("this manager is stopping")]
    Stopped,
}

/// Why the members could not be changed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MembershipError {
    /// This node is not the leader.
    #[error("this manager is not the leader{}; nothing was done", leader_text(.leader))]
    NotLeader {
        /// Who leads, as far as this node knows.
        leader: Option<LeaderInfo>,
    },
    /// The change is not possible.
    #[error("the members were not changed: {0}")]
    Refused(String),
    /// No member has that name.
    #[error("there is no manager {name}: the managers are {}", .known.join(", "))]
    NotFound {
        /// The name.
        name: String,
        /// The names of the members.
        known: Vec<String>,
    },
    /// Another member has the name of the new one.
    #[error(
        "the manager at {addr} has the same name, {name}, as the member at {taken}: choose a unique \
         name. A manager whose disk was replaced rejoins automatically"
    )]
    NameTaken {
        /// The name.
        name: String,
        /// The new one's address.
        addr: String,
        /// The member's address.
        taken: String,
    },
    /// A manager does not answer.
    #[error("{who} is unreachable{}{}", at(.addr), .why.as_ref().map(|why| format!(": {why}")).unwrap_or_default())]
    Unreachable {
        /// A description of the manager.
        who: String,
        /// The address tried; may be empty.
        addr: String,
        /// The cause, if known.
        why: Option<String>,
    },
    /// The new manager belongs to another cluster.
    #[error(
        "manager {name} at {addr} belongs to cluster {theirs}, this is cluster {ours}: stop it, and start it again with an \
         empty data directory and --join"
    )]
    OtherCluster {
        /// The new manager.
        name: String,
        /// Its address.
        addr: String,
        /// Its cluster.
        theirs: ClusterId,
        /// This cluster.
        ours: ClusterId,
    },
    /// The manager's clock skew is too large.
    #[error(
        "the clock of manager {name} at {addr} is {offset} the other managers': synchronize it with NTP, \
         or job delays and schedules may be wrong when it leads"
    )]
    ClockOff {
        /// The manager.
        name: String,
        /// Its address.
        addr: String,
        /// Its offset from the median clock.
        offset: ClockOffset,
    },
    /// The manager runs a release before the version floor.
    #[error("{}", quorate_model::BelowFloor::Managers(vec![.name.clone()]))]
    BelowFloor {
        /// The manager.
        name: String,
    },
    /// The manager does not support the cluster version.
    #[error(
        "manager {name} (quorate {binary}) supports cluster versions up to {supports}, but the cluster is \
         at version {version}: upgrade and restart that manager"
    )]
    TooOld {
        /// The manager.
        name: String,
        /// Version of its binary.
        binary: String,
        /// The newest cluster version that it supports.
        supports: u32,
        /// The current cluster version.
        version: u32,
    },
    /// The manager has not caught up.
    #[error("manager {name} {}: wait until it has caught up", behind_text(*.behind))]
    Lagging {
        /// The manager.
        name: String,
        /// Entries missing; `None` if it has none of the log.
        behind: Option<u64>,
    },
    /// Only voters lead.
    #[error("manager {name} is a learner; only voters can lead")]
    NotAVoter {
        /// The manager.
        name: String,
    },
    /// No other voter can take over.
    #[error("no other voter is available to take over leadership")]
    NoTransferTarget,
    /// The change would leave no voters.
    #[error("the cluster would have no voters without {name}: add a manager first")]
    LastVoter {
        /// All voters.
        name: String,
    },
    /// Too few of the remaining voters are reachable and caught up.
    #[error(
        "the change would lose quorum: {answering} of the {voters} remaining voters are reachable and \
         caught up, but {needed} are required{}",
        silent_text(.silent)
    )]
    QuorumLost {
        /// Voters after the change.
        voters: usize,
        /// How many are reachable and caught up.
        answering: usize,
        /// The quorum size.
        needed: usize,
        /// The voters that are not ready.
        silent: Vec<String>,
    },
    /// An even number of voters.
    #[error(
        "the voter count would change from {before} to {after}: an even number needs a larger quorum \
         without tolerating more failures"
    )]
    EvenVoters {
        /// Voters before.
        before: usize,
        /// Voters after the change.
        after: usize,
    },
    /// The change may have committed.
    #[error("the outcome of the membership change is unknown: {0}")]
    Unknown(String),
}

fn at(addr: &str) -> String {
    if addr.is_empty() { String::new() } else { format!(" at {addr}") }
}

fn behind_text(behind: Option<u64>) -> String {
    behind.map_or_else(
        || "has none of the log yet".to_owned(),
        |count| format!("is {count} entries behind the leader"),
    )
}

fn silent_text(silent: &[String]) -> String {
    if silent.is_empty() { String::new() } else { format!(" (not ready: {})", silent.join(", ")) }
}

fn leader_text(leader: &Option<LeaderInfo>) -> String {
    leader.as_ref().map(|l| format!(" (the leader is {} at {})", l.name, l.addr)).unwrap_or_default()
}
