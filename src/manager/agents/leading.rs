//! What the sessions of one term share with the leader's duties.

use std::sync::Arc;

use quorate_base::tasks::TaskGroup;
use quorate_model::{Epoch, Term};

use super::{
    absences::Absences,
    liveness::Liveness,
    network_map::{Feed, TlsFeed},
};

/// A fencing token that lets agents reject messages from a deposed leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fence {
    /// The cluster's epoch.
    pub(crate) epoch: Epoch,
    /// The leader's term.
    pub(crate) term: Term,
}

/// Per-term leader context. Exists only while the leader's duties are running.
#[derive(Clone)]
pub(crate) struct Leading {
    /// The fencing token for messages to agents.
    pub(crate) fence: Fence,
    /// Tasks that stop when the term ends.
    pub(crate) group: TaskGroup,
    /// Agent heartbeat tracking.
    pub(crate) liveness: Arc<Liveness>,
    /// The network map.
    pub(crate) network: Arc<Feed>,
    /// The gateway's certificates.
    pub(crate) tls: TlsFeed,
    /// The clients of one-off jobs.
    pub(crate) absences: Absences,
}
