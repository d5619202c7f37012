//! Bounds the heartbeats of a large cluster by lengthening the interval and the lease alike. Pure.
//!
//! This never touches the lease of single-instance tasks or the wait of their successors. Both follow the configured lease,
//! and only need a node to be marked down no sooner than that.

use std::time::Duration;

use quorate_state::State;

/// Heartbeats per lease.
pub const BEATS_PER_LEASE: u32 = 5;
/// The heartbeats per second that a cluster may send before they are stretched.
const MAX_RATE: u128 = 2_000;
/// The longest interval stays within the configured lease, so a node is heard in time even if the factor drops at once.
const MAX_STRETCH: u32 = BEATS_PER_LEASE - 1;

/// The factor by which heartbeat intervals and the lease are lengthened. Down nodes count, so that an outage does not
/// shorten the lease of the others.
#[must_use]
pub fn stretch(view: &State) -> u32 {
    stretch_for(view.node_count(), view.settings().node_lease)
}

/// How long a node may be silent.
#[must_use]
pub fn stretched_lease(view: &State) -> Duration {
    view.settings().node_lease * stretch(view)
}

fn stretch_for(nodes: usize, lease: Duration) -> u32 {
    let beats_per_lease = nodes as u128 * u128::from(BEATS_PER_LEASE);
    let allowed_per_lease = (MAX_RATE * lease.as_millis() / 1_000).max(1);
    let needed = beats_per_lease.div_ceil(allowed_per_lease);
    u32::try_from(needed).unwrap_or(MAX_STRETCH).clamp(1, MAX_STRETCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_thousands_of_nodes_stretch_the_lease() {
        let table = [
            // nodes, lease, stretch
            (0, 5, 1),
            (2_000, 5, 1),
            (2_001, 5, 2),
            (5_000, 5, 3),
            (1_000_000, 5, 4),
            (5_000, 15, 1),
            (2_000, 3, 2),
        ];
        for (nodes, lease, stretch) in table {
            assert_eq!(stretch_for(nodes, Duration::from_secs(lease)), stretch, "{nodes} nodes, {lease} s");
        }
    }
}
