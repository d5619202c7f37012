//! Limits how many nodes are marked down per lease, because replacing the tasks of hundreds at once adds load to a
//! cluster that is already in trouble.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::NodeId;

/// Nodes that may be marked down within one lease; in a large cluster, one in [`ONE_IN`].
pub(super) const MAX_LOST: usize = 25;
/// See [`MAX_LOST`].
const ONE_IN: usize = 50;

/// The nodes admitted within the last lease, and when.
#[derive(Debug, Default)]
pub(super) struct RateLimit(BTreeMap<NodeId, Duration>);

impl RateLimit {
    /// Selects from `expired`, which pairs each node with its silence, longest silent first. Returns the nodes to mark
    /// down and, if some must wait, the delay until more may be.
    pub(super) fn admit(
        &mut self,
        mut expired: Vec<(Duration, NodeId)>,
        now: Duration,
        lease: Duration,
        ready: usize,
    ) -> (Vec<NodeId>, Option<Duration>) {
        let limit = MAX_LOST.max(ready / ONE_IN);
        self.0.retain(|_, at| now.saturating_sub(*at) < lease);
        expired.sort_unstable_by(|one, other| other.cmp(one));
        for (_, node) in &expired {
            if self.0.len() < limit {
                self.0.entry(*node).or_insert(now);
            }
        }
        let admitted: Vec<NodeId> =
            expired.iter().map(|(_, node)| *node).filter(|node| self.0.contains_key(node)).collect();
        let some_must_wait = admitted.len() < expired.len();
        // There is room again when the oldest admission is a lease old.
        let oldest = self.0.values().min().filter(|_| some_must_wait);
        let more_in = oldest.map(|at| lease.saturating_sub(now.saturating_sub(*at)));
        (admitted, more_in)
    }
}
