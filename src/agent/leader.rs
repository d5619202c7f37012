//! The leader as the layers below the session see it: whether and where it is connected, and a client to call it.

pub(crate) mod storage;

use quorate_pki::{Dialer, EndpointError, LeaderPath, Security};

/// The state of the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionState {
    /// No session has been established yet.
    Connecting,
    /// Established, with the complete set applied.
    Connected {
        /// Address of the leader.
        address: String,
        /// Its name.
        leader: String,
        /// The paths for further connections to it. The session uses the first.
        paths: Vec<LeaderPath>,
    },
    /// The last one ended.
    Lost {
        /// Why it ended.
        reason: String,
    },
}

impl SessionState {
    /// How to reach the leader, if there is a session.
    pub(crate) fn route(&self) -> Option<Route> {
        let Self::Connected { address, paths, .. } = self else { return None };
        Some(Route { address: address.clone(), paths: paths.clone() })
    }
}

/// The leader's address and the paths to it, in order of preference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) address: String,
    pub(crate) paths: Vec<LeaderPath>,
}

impl Route {
    /// Prefers the session's path. The others are needed if it still carries the session but takes no new connections.
    pub(crate) fn new(address: &str, session: &LeaderPath, managers: &[String]) -> Self {
        let proxies = managers.iter().filter(|manager| *manager != address).cloned().map(LeaderPath::Proxy);
        let others = std::iter::once(LeaderPath::Direct).chain(proxies).filter(|path| path != session);
        Self { address: address.to_owned(), paths: std::iter::once(session.clone()).chain(others).collect() }
    }

    pub(crate) fn dialer(&self, security: &Security) -> Result<Dialer, EndpointError> {
        security.leader_dialer(&self.address, &self.paths)
    }
}
