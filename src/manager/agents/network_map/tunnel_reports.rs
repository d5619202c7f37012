//! Decides which of a node's tunnel faults enter the log.
//!
//! Every node reports a peer that has lost power, long before its lease expires. So a fault counts only if the peer has
//! reached the leader since it was reported.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::Mono;
use quorate_model::NodeId;
use quorate_state::network::TunnelFault;

/// How long a peer that has just joined or booted gets for its tunnel. WireGuard repeats a handshake after five seconds.
const GRACE: Duration = Duration::from_secs(7);
/// How long a fault then waits for the node's others. Alone, it would put the suspicion on the peer.
const MAX_BATCH_WAIT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy)]
struct Report {
    received: Mono,
    /// When the peer was found to be alive.
    heard: Option<Mono>,
}

/// The faults that one node reports, by peer and kind.
#[derive(Default)]
pub(super) struct TunnelReports(BTreeMap<(u32, bool), Report>);

impl TunnelReports {
    /// The faults to store. `quiet` is the time since the leader last heard from a node.
    pub(super) fn confirm(
        &mut self,
        reported: &[TunnelFault],
        stored: &[TunnelFault],
        now: Mono,
        quiet: impl Fn(NodeId) -> Duration,
    ) -> Vec<TunnelFault> {
        let earlier = std::mem::take(&mut self.0);
        for fault in reported {
            let key = (fault.peer, fault.large_only);
            let mut report = earlier.get(&key).copied().unwrap_or(Report { received: now, heard: None });
            let silence = quiet(NodeId(fault.peer));
            if report.heard.is_none() && silence < now.since(report.received) {
                report.heard = now.checked_sub(silence);
            }
            self.0.insert(key, report);
        }
        let has_lasted = |fault: &TunnelFault, span: Duration| {
            let heard = self.0.get(&(fault.peer, fault.large_only)).and_then(|report| report.heard);
            heard.is_some_and(|heard| now.since(heard) >= span)
        };
        let is_complete = reported.iter().all(|fault| has_lasted(fault, GRACE));
        let mut confirmed = Vec::new();
        for fault in reported {
            if is_complete || has_lasted(fault, GRACE + MAX_BATCH_WAIT) {
                confirmed.push(*fault);
            } else {
                // A new stream, or a fault that changes its kind, must not look like a recovery.
                confirmed.extend(stored.iter().find(|old| old.peer == fault.peer).copied());
            }
        }
        confirmed
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::Clock;

    use super::*;

    const DEAD: [TunnelFault; 1] = [TunnelFault { peer: 2, large_only: false, lossy: false }];

    #[test]
    fn a_fault_counts_once_it_has_outlasted_a_sign_of_life() {
        let start = Clock::system().monotonic();
        let mut reports = TunnelReports::default();
        let mut count = |reported: &[TunnelFault], second: u64, quiet: u64| {
            let now = start.saturating_add(Duration::from_secs(second));
            reports.confirm(reported, &[], now, |_| Duration::from_secs(quiet)).len()
        };
        assert_eq!([count(&DEAD, 0, 2), count(&DEAD, 60, 62)], [0, 0], "the peer has no power");
        assert_eq!([count(&DEAD, 62, 0), count(&DEAD, 68, 0), count(&DEAD, 69, 0)], [0, 0, 1]);
        assert_eq!([count(&[], 70, 0), count(&DEAD, 71, 0)], [0, 0], "a relapse waits again");
    }

    #[test]
    fn a_fault_waits_for_the_nodes_others_but_not_forever() {
        let start = Clock::system().monotonic();
        let both = [DEAD[0], TunnelFault { peer: 3, large_only: false, lossy: false }];
        let mut reports = TunnelReports::default();
        let quiet = |node: NodeId| if node.0 == 2 { Duration::ZERO } else { Duration::MAX };
        let counts = [0, 1, 27, 28].map(|second| {
            reports.confirm(&both, &[], start.saturating_add(Duration::from_secs(second)), quiet).len()
        });
        assert_eq!(counts, [0, 0, 0, 1]);
    }

    #[test]
    fn a_new_leader_keeps_a_stored_fault_while_it_is_reported() {
        let now = Clock::system().monotonic();
        let mut reports = TunnelReports::default();
        assert_eq!(reports.confirm(&DEAD, &DEAD, now, |_| Duration::ZERO), DEAD);
        assert!(reports.confirm(&[], &DEAD, now, |_| Duration::ZERO).is_empty());
    }
}
