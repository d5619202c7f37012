//! Leadership transfer.

use std::time::Duration;

use quorate_base::sync::lock;

use crate::core::Core;
use crate::membership::roster::Member;
use crate::monitor::conditions::SLOW;
use crate::types::Vote;

/// Attempts per transfer. Each waits for `TRY` or two heartbeats, whichever is longer, and more in a slow cluster.
const TRIES: u32 = 6;
const TRY: Duration = Duration::from_millis(150);
/// A successor finishes the flush in progress, flushes the rest of the log, and then its vote.
const SUCCESSOR_FLUSHES: u32 = 3;

impl Core {
    /// Ends the lease of the leader of `vote`, which has named its successor.
    pub(crate) fn release(&self, vote: Vote, successor: u64) {
        let flushes = self.flush_time(successor) * SUCCESSOR_FLUSHES;
        lock(&self.election).release(vote, flushes, self.clock.monotonic());
    }

    /// Transfers leadership to the voter that `successor` returns. Returns true once this node no longer
    /// leads.
    pub(crate) async fn hand_over(&self, successor: impl Fn() -> Option<u64>) -> bool {
        let mut leadership = self.leadership.subscribe();
        // The successor flushes its log and its vote before this node can flush its own vote.
        let patience = self.timing.extend(TRY.max(self.config.timers.heartbeat * 2) * TRIES) / TRIES;
        for _ in 0..TRIES {
            if !leadership.borrow().me {
                return true;
            }
            let Some(successor) = successor() else { return false };
            let vote = self.metrics().vote;
            if vote.leader_id.voted_for == self.id {
                self.release(vote, successor);
            }
            // Retry if the request is lost or arrives before the successor is ready.
            if self.raft.trigger().transfer_leader(successor).await.is_err() {
                return false;
            }
            let handed = leadership.wait_for(|l| !l.me);
            if tokio::time::timeout(patience, handed).await.is_ok_and(|l| l.is_ok()) {
                return true;
            }
        }
        false
    }

    /// The most up-to-date other voter that is reachable and `wanted`, preferring those with the fewest blocked
    /// ports, and then those with a fast disk.
    pub(crate) fn best_voter(&self, wanted: impl Fn(u64) -> bool) -> Option<u64> {
        let mut roster = self.monitored_roster(self.silence());
        roster.members.retain(|id, member| *id != self.id && member.votes && member.answers && wanted(*id));
        // A voter that lags cannot win, whatever its ports.
        let handicap = |member: &Member| (!member.is_keeping_up(), member.blocked.len());
        let least = roster.members.values().map(handicap).min()?;
        roster.members.retain(|_, member| handicap(member) == least);
        let mut with_fast_disks = roster.clone();
        with_fast_disks.members.retain(|id, _| self.flush_time(*id) < SLOW);
        [with_fast_disks, roster].iter().find_map(|roster| roster.transfer_target(None).ok().flatten())
    }
}
