//! How long to wait before marking down nodes that fell silent together. Pure.
//!
//! Many machines rarely die at once. More often the control network has failed and their tasks still serve. The wait is
//! bounded, because a zone may really be lost.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::NodeId;

/// The default wait when most nodes are silent. It covers a minute without the network, and reconnecting.
const DEFAULT_WAIT: Duration = Duration::from_secs(90);
/// A minority of the nodes gets the wait divided by this.
const MINORITY_DIVISOR: u32 = 3;
/// After a held node returns, the others get this many leases, in which a hanging connection attempt times out.
const STRAGGLER_LEASES: u32 = 2;

/// The durations of a hold.
#[derive(Debug, Clone, Copy)]
pub(super) struct Policy {
    lease: Duration,
    /// The longest wait after a lease has expired.
    max_wait: Duration,
}

/// The counts that decide the wait of one silent node. Each includes that node.
#[derive(Debug, Clone, Copy)]
struct Counts {
    ready: usize,
    silent: usize,
    /// The silent nodes that fell silent at about the same time as this one.
    together: usize,
}

impl Policy {
    /// Without a `configured` wait, even a minority gets at least one more lease.
    pub(super) fn new(lease: Duration, configured: Option<Duration>) -> Self {
        Self { lease, max_wait: configured.unwrap_or(DEFAULT_WAIT.max(lease * MINORITY_DIVISOR)) }
    }

    /// How far apart the last heartbeats of nodes that fell silent together may be: two heartbeat intervals, one for
    /// their phases and one for delays.
    fn stagger(self) -> Duration {
        self.lease * 2 / 5
    }

    /// When a node counts as silent. By the time the first lease of a group expires, this holds for all of the group.
    pub(super) fn silent_after(self) -> Duration {
        self.lease.saturating_sub(self.stagger())
    }

    /// How long to wait after a node's lease has expired.
    fn wait(self, Counts { ready, silent, together }: Counts) -> Duration {
        let majority_is_silent = silent >= 2 && silent * 2 > ready;
        let a_third_fell_silent_together = together >= 2 && together * 3 >= ready;
        if majority_is_silent {
            self.max_wait
        } else if a_third_fell_silent_together {
            self.max_wait / MINORITY_DIVISOR
        } else {
            Duration::ZERO
        }
    }
}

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
        // Each return shrinks the group until it no longer qualifies, while the rest are about to reconnect.
        let for_stragglers = self
            .last_return
            .map_or(Duration::ZERO, |at| (at + policy.lease * STRAGGLER_LEASES).saturating_sub(now));
        let known = std::mem::take(&mut self.max_waits);
        let mut held = BTreeMap::new();
        for &SilentNode { node, quiet, earlier } in silent {
            // Its group is the nodes whose silence is within a stagger of its own.
            let group_start = silences.partition_point(|other| *other + policy.stagger() < quiet);
            let group_end = silences.partition_point(|other| *other <= quiet + policy.stagger());
            let wait = policy.wait(Counts { ready, silent: silent.len(), together: group_end - group_start });
            let max_wait = wait.max(known.get(&node).copied().unwrap_or_default());
            if max_wait.is_zero() {
                continue;
            }
            self.max_waits.insert(node, max_wait);
            let left_of = |wait| policy.lease.saturating_add(wait).saturating_sub(quiet + earlier);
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

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn the_wait_follows_the_share_of_silent_nodes() {
        let table = [
            // ready, silent, together, wait
            (1, 1, 1, 0),
            (2, 1, 1, 0),
            (2, 2, 2, 90),
            (2, 2, 1, 90),
            (3, 1, 1, 0),
            (3, 2, 2, 90),
            (4, 2, 2, 30),
            (4, 2, 1, 0),
            (6, 2, 2, 30),
            (6, 3, 1, 0),
            (7, 2, 2, 0),
            (3000, 999, 999, 0),
            (3000, 1000, 1000, 30),
            (3000, 1500, 1500, 30),
            (3000, 1501, 1, 90),
        ];
        for (ready, silent, together, wait) in table {
            let counts = Counts { ready, silent, together };
            assert_eq!(Policy::new(secs(5), None).wait(counts), secs(wait), "{counts:?}");
        }
    }

    #[test]
    fn the_default_grows_with_the_lease_and_a_setting_is_exact() {
        let table = [
            // lease, configured, wait for a minority, wait for a majority
            (3, None, 30, 90),
            (60, None, 60, 180),
            (5, Some(300), 100, 300),
            (60, Some(0), 0, 0),
        ];
        for (lease, configured, minority, majority) in table {
            let policy = Policy::new(secs(lease), configured.map(secs));
            let waits = [2, 4].map(|silent| policy.wait(Counts { ready: 6, silent, together: silent }));
            assert_eq!(waits, [secs(minority), secs(majority)], "{policy:?}");
        }
    }
}
