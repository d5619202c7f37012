//! The leader as the layers below the session see it: whether and where it is connected, and a client to call it.

pub(crate) mod storage;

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
    },
    /// The last one ended.
    Lost {
        /// Why it ended.
        reason: String,
    },
}
