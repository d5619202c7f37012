//! Which silent nodes are not marked down yet, because they fell silent together. Pure.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::NodeId;
use quorate_orchestrator::silence::Counts;
pub(super) use quorate_orchestrator::silence::Policy;

/// After a held node returns, the others get this many leases, in which a hanging connection attempt times out.
const STRAGGLER_LEASES: u32 = 2;

/// A ready node that has been quiet for at least [`Policy::silent_after`].
#[derive(Debug, Clone, Copy)]
pub(super) struct SilentNode {
    pub(super) node: NodeId,
    /// Its silence in this term.
    pub(super) quiet: Duration,
    /// Its silence in this manager's earlier terms, which counts against the wait but not against the lease.
    pub(super) earlier: Duration,
}

/// The nodes that are part of a mass silence.
#[derive(Debug, Default)]
pub(super) struct Holds {
    /// The longest wait for which each has qualified.
    max_waits: BTreeMap<NodeId, Duration>,
    /// When one of them last returned.
    last_return: Option<Duration>,
}

impl Holds {
    /// Ends the node's hold, if it has one.
    pub(super) fn heard(&mut self, node: NodeId, now: Duration) {
        if self.max_waits.remove(&node).is_some() {
            self.last_return = Some(now);
        }
    }

    /// Returns the `silent` nodes that must not be marked down yet, each with the time that is left.
    pub(super) fn review(
        &mut self,
        policy: Policy,
        ready: usize,
        silent: &[SilentNode],
        now: Duration,
    ) -> BTreeMap<NodeId, Duration> {
        let mut silences: Vec<Duration> = silent.iter().map(|node| node.quiet).collect();
        silences.sort_unstable();
        let mut over_all_terms: Vec<Duration> = silent.iter().map(|node| node.quiet + node.earlier).collect();
        over_all_terms.sort_unstable();
        // Each return shrinks the group until it no longer qualifies, while the rest are about to reconnect.
        let for_stragglers = self
            .last_return
            .map_or(Duration::ZERO, |at| (at + policy.lease * STRAGGLER_LEASES).saturating_sub(now));
        let known = std::mem::take(&mut self.max_waits);
        let mut held = BTreeMap::new();
        for &SilentNode { node, quiet, earlier } in silent {
            let together = policy.group(&silences, quiet).len();
            let wait = policy.wait(Counts { ready, silent: silent.len(), together });
            let max_wait = wait.max(known.get(&node).copied().unwrap_or_default());
            if max_wait.is_zero() {
                continue;
            }
            self.max_waits.insert(node, max_wait);
            let waited = policy.shared_silence(&over_all_terms, quiet + earlier);
            let left_of = |wait| policy.lease.saturating_add(wait).saturating_sub(waited);
            // Returns extend a hold, but never beyond the longest wait for which the node has qualified.
            let as_straggler = for_stragglers.min(left_of(max_wait));
            let left = left_of(wait).max(as_straggler);
            if !left.is_zero() {
                held.insert(node, left);
            }
        }
        held
    }
}
