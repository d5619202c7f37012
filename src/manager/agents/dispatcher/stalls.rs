//! Detects agents that are in contact but apply none of their assignments.
//!
//! The time adds up across sessions, because a message that an agent cannot read ends each of them.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use quorate_base::{sync::lock, time::Mono};
use quorate_model::NodeId;

/// Far more than it takes to list thousands of containers and to write the ledger to a slow disk.
const STALLED_AFTER: Duration = Duration::from_secs(180);

/// What the node's condition says.
pub(super) const DESCRIPTION: &str = "the agent has applied none of its assignments for 3m, so the node gets no new \
    tasks: check the agent's log and its disk";

/// The nodes that have assignments to apply.
#[derive(Debug, Default)]
pub(super) struct Stalls(Mutex<BTreeMap<NodeId, Waiting>>);

#[derive(Debug)]
struct Waiting {
    last_contact: Mono,
    waited: Duration,
}

impl Stalls {
    /// Records a contact without progress, and returns whether the node is stalled. A silence counts for a lease at most.
    pub(super) fn waiting(&self, node: NodeId, now: Mono, lease: Duration) -> bool {
        let mut nodes = lock(&self.0);
        let waiting = nodes.entry(node).or_insert(Waiting { last_contact: now, waited: Duration::ZERO });
        waiting.waited += now.since(waiting.last_contact).min(lease);
        waiting.last_contact = now;
        waiting.waited >= STALLED_AFTER
    }

    /// Records that the node has applied something, or has nothing to apply.
    pub(super) fn progressed(&self, node: NodeId) {
        lock(&self.0).remove(&node);
    }

    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::time::Clock;

    use super::*;

    #[test]
    fn only_time_in_contact_and_without_progress_counts() {
        let stalls = Stalls::default();
        let start = Clock::system().monotonic();
        let waiting = |second| {
            stalls.waiting(
                NodeId(1),
                start.saturating_add(Duration::from_secs(second)),
                Duration::from_secs(10),
            )
        };
        assert!(!waiting(0) && !waiting(3600), "it was away");
        assert_eq!((3600..4000).find(|second| waiting(*second)), Some(3770));
        stalls.progressed(NodeId(1));
        assert!(!waiting(4000));
    }
}
