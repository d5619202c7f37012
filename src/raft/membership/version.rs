//! The version check for joining managers.

use crate::core::Core;
use crate::error::MembershipError;
use crate::types::Peer;

impl Core {
    /// Refuses a manager that could not read what the cluster writes: it would stop at the first such entry.
    pub(crate) fn refuse_if_too_old(&self, peer: &Peer) -> Result<(), MembershipError> {
        let version = self.published.view().settings().version.0;
        let Peer { name, version: binary, supports, .. } = peer;
        if *supports >= version {
            return Ok(());
        }
        tracing::warn!(name, binary, supports, version, "refused a manager that is too old");
        Err(MembershipError::TooOld {
            name: name.clone(),
            binary: binary.clone(),
            supports: *supports,
            version,
        })
    }
}
