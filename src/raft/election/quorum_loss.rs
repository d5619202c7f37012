//! Pauses the heartbeats of a leader without a quorum.
//!
//! A follower that still hears such a leader refuses to vote, and could block a new majority. The leader
//! therefore alternately pauses and resumes its heartbeats until a quorum responds.

use std::time::Duration;

use crate::config::Timers;

/// The length of a pause in maximum election timeouts. It covers a follower's lease and one election.
const PAUSE: u32 = 3;

/// How long a leader has been running without a response from a quorum.
#[derive(Debug, Default)]
pub(crate) struct QuorumLoss {
    /// Time beyond the lease. A pause of the process adds nothing, since it sent no heartbeats then.
    overdue: Duration,
}

impl QuorumLoss {
    /// Returns whether to send heartbeats. The process has run for `ran` since the last call, and a quorum last
    /// responded `unconfirmed` ago.
    pub(crate) fn sends_heartbeats(&mut self, unconfirmed: Duration, ran: Duration, timers: &Timers) -> bool {
        let lease = timers.election_max;
        self.overdue = if unconfirmed < lease { Duration::ZERO } else { self.overdue + ran };
        let Some(lost_for) = self.overdue.checked_sub(lease * 2) else { return true };
        let period = lost_for.as_nanos() / (lease * PAUSE).as_nanos();
        !period.is_multiple_of(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(100);

    #[test]
    fn a_leader_without_a_quorum_leaves_its_last_followers_time_to_elect_another() {
        let mut loss = QuorumLoss::default();
        let mut sends = |step| if loss.sends_heartbeats(STEP * step, STEP, &Timers::LAN) { '+' } else { '-' };
        assert_eq!((0..19).map(&mut sends).collect::<String>(), "+++++------++++++--");
        assert_eq!(sends(0), '+', "a quorum responded");
    }

    #[test]
    fn a_leader_that_was_paused_first_tries_to_reach_its_followers() {
        assert!(QuorumLoss::default().sends_heartbeats(Duration::from_secs(10), STEP, &Timers::LAN));
    }
}
