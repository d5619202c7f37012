//! Why an order has failed.

use std::io;

use quorate_wire::agent::SourceFault;

/// The leader writes to its log whenever a message changes, so messages hold no timings and no temporary paths.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) fault: SourceFault,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn commit(message: impl Into<String>) -> Self {
        Self { fault: SourceFault::Commit, message: message.into() }
    }

    pub(super) fn forge(message: impl Into<String>) -> Self {
        Self { fault: SourceFault::Forge, message: message.into() }
    }

    pub(super) fn node(message: impl Into<String>) -> Self {
        Self { fault: SourceFault::Node, message: message.into() }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::InvalidFilename {
            return Self::commit("a path in the repository is too long: shorten it");
        }
        // Any other error may name a temporary path.
        let cause = if error.raw_os_error().is_some() { error.to_string() } else { error.kind().to_string() };
        Self::node(format!("cannot work on the repository: {cause}; check the agent's data directory"))
    }
}
