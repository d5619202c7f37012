//! Detects a cluster that still has a member at this manager's address.
//!
//! A manager with a replaced disk that lists only itself would bootstrap a second cluster. The existing
//! leader keeps calling the old member's address, so the manager listens briefly for such calls first.

use std::time::Duration;

use quorate_base::ClusterId;
use quorate_base::sync::lock;
use quorate_base::time::Mono;

use crate::core::Core;

/// How long a manager that lists only itself waits for calls; at least four heartbeats.
const LISTEN: Duration = Duration::from_millis(600);
/// How long a claim remains valid.
const CURRENT: Duration = Duration::from_secs(60);

/// Clusters that have a member at this manager's address.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    last: Option<Claim>,
    listening_since: Option<Mono>,
    /// A cluster that turned out to have no manager of this name.
    void: Option<ClusterId>,
}

#[derive(Debug, Clone)]
struct Claim {
    cluster: ClusterId,
    /// Raft address of the caller.
    by: String,
    at: Mono,
}

impl Core {
    /// Records a call to a former member at this address.
    pub(crate) fn note_claim(&self, cluster: ClusterId, by: Option<&str>) {
        if let Some(by) = by {
            lock(&self.claims).last = Some(Claim { cluster, by: by.to_owned(), at: self.clock.monotonic() });
        }
    }

    fn claim(&self) -> Option<Claim> {
        let claims = lock(&self.claims);
        let last = claims.last.clone()?;
        let now = self.clock.monotonic();
        (claims.void != Some(last.cluster) && now.since(last.at) < CURRENT).then_some(last)
    }

    /// The Raft address of the claiming manager, unless this one belongs to another cluster.
    pub(crate) fn claimant(&self) -> Option<String> {
        self.claim()
            .filter(|claim| self.header.cluster().is_none_or(|ours| ours == claim.cluster))
            .map(|claim| claim.by)
    }

    /// Dismisses the claim because its cluster does not know this name. Returns false if there is none.
    pub(crate) fn void_claim(&self) -> bool {
        let claim = self.claim().filter(|_| !self.listed.is_empty());
        let Some(Claim { cluster, .. }) = claim else { return false };
        lock(&self.claims).void = Some(cluster);
        true
    }

    /// Whether the initial wait for claims is still running.
    pub(crate) fn listens(&self) -> bool {
        let now = self.clock.monotonic();
        // The wait begins with the first question, because a slow start is no time in which calls were heard.
        let since = *lock(&self.claims).listening_since.get_or_insert(now);
        now.since(since) < self.timing.extend(LISTEN.max(self.config.timers.heartbeat * 4))
    }

    /// A warning for a manager that bootstrapped its own cluster while the claiming one was unreachable.
    pub(crate) fn claim_warning(&self) -> Option<String> {
        let ours = self.header.cluster()?;
        let Claim { cluster, by, .. } = self.claim().filter(|claim| claim.cluster != ours)?;
        Some(format!(
            "cluster {cluster} has a member at this manager's address (called by {by}), but this manager \
             belongs to another cluster. If its disk was replaced, stop it, move its data directory away \
             and restart it to rejoin; otherwise remove that member from cluster {cluster}"
        ))
    }
}
