//! The election timer and the leader's lease, as pure state.
//!
//! Neither affects safety. They decide only when an election starts and who supports it.

use std::time::Duration;

use quorate_base::time::Mono;

use crate::config::Timers;
use crate::timing::MAX_FLUSH;
use crate::types::Vote;

/// The election timeout doubles after each failed election, at most this often.
const MAX_DOUBLINGS: u32 = 3;
/// How many times longer than this node's flush of a vote another voter's may take.
const FLUSH_SPREAD: u32 = 3;

/// What last restarted the timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Restart {
    /// The process started, or a pre-vote succeeded.
    Start,
    /// A leader made contact.
    Leader,
    /// The leader named a successor, which needs `flushes` before it can ask for votes.
    Released { flushes: Duration },
    /// This node stored a vote for another candidate. The other voters may need `flush` for theirs.
    Voted { flush: Duration },
    /// This node stored a vote for itself. The other voters may need `flush` for theirs.
    Stood { flush: Duration },
}

/// Decides when a node campaigns, and whether it supports another candidate.
#[derive(Debug)]
pub(crate) struct ElectionTimer {
    me: u64,
    /// The newest vote that was handed to the store. openraft publishes it only after the flush.
    vote: Option<Vote>,
    /// When the flush of that vote began, while it runs.
    saving_since: Option<Mono>,
    /// A leader that is gone or is transferring leadership. It holds no lease.
    released: Option<Vote>,
    restart: Restart,
    restarted_at: Mono,
    /// Counts restarts, so that a pre-vote that began before one is ignored.
    generation: u64,
    /// When the last pre-vote began.
    polled_at: Option<Mono>,
    /// Terms in which this node has voted since it last knew a leader.
    elections: u32,
    /// When this node last supported a candidate that takes precedence.
    yielded_at: Option<Mono>,
}

impl ElectionTimer {
    pub(crate) fn new(me: u64, now: Mono) -> ElectionTimer {
        ElectionTimer {
            me,
            vote: None,
            saving_since: None,
            released: None,
            restart: Restart::Start,
            restarted_at: now,
            generation: 0,
            polled_at: None,
            elections: 0,
            yielded_at: None,
        }
    }

    fn restart(&mut self, cause: Restart, now: Mono) {
        self.restart = cause;
        self.restarted_at = now;
        self.generation += 1;
        self.polled_at = None;
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// Records the vote that was found on disk.
    pub(crate) fn loaded(&mut self, vote: Vote) {
        self.vote.get_or_insert(vote);
    }

    /// Records that a flush of `vote` begins.
    pub(crate) fn saving(&mut self, vote: Vote, now: Mono) {
        self.vote = Some(vote);
        self.saving_since = Some(now);
        self.generation += 1;
    }

    /// Records that the vote is stored. The timer starts only now, so a slow flush cannot use it up.
    pub(crate) fn saved(&mut self, now: Mono) {
        let (Some(vote), Some(since)) = (self.vote, self.saving_since.take()) else { return };
        if vote.committed {
            self.heard(vote, now);
            return;
        }
        self.elections = self.elections.saturating_add(1);
        // Among five members, slow disks leave time for a second candidate. The first then needs the slowest voter,
        // and the others are enough for a pre-vote that would cut its election short.
        let flush = now.since(since).saturating_mul(FLUSH_SPREAD).min(MAX_FLUSH);
        let is_own = vote.leader_id.voted_for == self.me;
        self.restart(if is_own { Restart::Stood { flush } } else { Restart::Voted { flush } }, now);
    }

    /// Records a message from the leader of `vote`. Returns false if that leader is outdated.
    pub(crate) fn heard(&mut self, vote: Vote, now: Mono) -> bool {
        let is_current = vote.committed && self.vote.is_none_or(|own| vote >= own);
        if is_current && !self.is_released(vote) {
            self.elections = 0;
            self.restart(Restart::Leader, now);
        }
        is_current
    }

    /// Ends the lease of the leader of `vote` for good, so that a failed transfer leads to an election. That
    /// election waits for the successor's `flushes`, or a voter with a faster disk would win every time.
    pub(crate) fn release(&mut self, vote: Vote, flushes: Duration, now: Mono) {
        if self.vote == Some(vote) && !self.is_released(vote) {
            self.released = Some(vote);
            self.restart(Restart::Released { flushes }, now);
        }
    }

    pub(crate) fn is_released(&self, vote: Vote) -> bool {
        self.released == Some(vote)
    }

    /// Ends the lease of a leader that was found dead, until it makes contact again.
    pub(crate) fn forget_leader(&mut self, now: Mono) {
        if self.restart == Restart::Leader {
            // Leave the successor as much time as a candidate that has this node's vote.
            self.restart(Restart::Voted { flush: Duration::ZERO }, now);
        }
    }

    /// Discounts time in which this process did not run, and so could not hear the leader.
    pub(crate) fn postpone(&mut self, pause: Duration, now: Mono) {
        self.restarted_at = self.restarted_at.saturating_add(pause).min(now);
    }

    fn is_within_lease(&self, timers: &Timers, now: Mono) -> bool {
        now.since(self.restarted_at) < timers.election_max
    }

    /// Whether a leader made contact recently enough to refuse all candidates.
    pub(crate) fn has_leader(&self, timers: &Timers, now: Mono) -> bool {
        self.restart == Restart::Leader && self.is_within_lease(timers, now)
    }

    /// Whether an election is under way that another would only disrupt.
    pub(crate) fn is_voting(&self, timers: &Timers, now: Mono) -> bool {
        let awaits_result =
            matches!(self.restart, Restart::Voted { .. }) && self.is_within_lease(timers, now);
        self.saving_since.is_some() || awaits_result
    }

    /// When to start the next pre-vote; `None` while a vote is being stored. `draw` is in `0.0..1.0`.
    pub(crate) fn due(&self, timers: &Timers, draw: f64) -> Option<Mono> {
        if self.saving_since.is_some() {
            return None;
        }
        let spread = timers.election_max.saturating_sub(timers.election_min);
        let timeout = timers.election_min + spread.mul_f64(draw);
        if let Some(polled_at) = self.polled_at {
            // A failed pre-vote disturbs nobody, so it is repeated without backoff.
            return Some(polled_at.saturating_add(timeout));
        }
        let backed_off = timeout * (1 << self.elections.saturating_sub(1).min(MAX_DOUBLINGS));
        let wait = match self.restart {
            Restart::Start => timeout,
            Restart::Leader => timers.election_max + timeout,
            Restart::Released { flushes } => timers.election_max + timeout + flushes,
            Restart::Voted { flush } => timers.election_max + backed_off + flush,
            Restart::Stood { flush } => backed_off + flush,
        };
        Some(self.restarted_at.saturating_add(wait))
    }

    /// Records that a pre-vote begins.
    pub(crate) fn polling(&mut self, now: Mono) {
        self.polled_at = Some(now);
    }

    /// Records support for the pre-vote of `candidate`. Of two that ask each other at once, the one with the
    /// lower id yields, because a split vote costs a flush.
    pub(crate) fn supported(&mut self, candidate: u64, now: Mono) {
        if candidate > self.me {
            self.yielded_at = Some(now);
        }
    }

    /// Whether to stand for election after winning the pre-vote that began in `generation`.
    pub(crate) fn may_stand(&mut self, generation: u64, timers: &Timers, now: Mono) -> bool {
        // It yields once only: the other may never reach a quorum.
        let yields = self.yielded_at.take().is_some_and(|at| now.since(at) < timers.election_min);
        let stands = generation == self.generation && !yields;
        if stands {
            self.restart(Restart::Start, now);
        }
        stands
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::{Clock, Timestamp};

    use super::*;

    const ME: u64 = 2;
    const LAN: &Timers = &Timers::LAN;

    /// A timer, and the moment that is a number of milliseconds after its start.
    fn started() -> (ElectionTimer, impl Fn(u64) -> Mono) {
        let start = Clock::manual(Timestamp::EPOCH).monotonic();
        (ElectionTimer::new(ME, start), move |millis| start.saturating_add(Duration::from_millis(millis)))
    }

    #[test]
    fn a_silent_leader_gets_its_lease_and_a_timeout_but_a_pause_does_not_count() {
        let (mut timer, at) = started();
        assert!(timer.heard(Vote::new_committed(1, 1), at(1000)));
        assert_eq!([0.0, 0.5].map(|draw| timer.due(LAN, draw)), [Some(at(1300)), Some(at(1350))]);
        assert!(timer.has_leader(LAN, at(1199)) && !timer.has_leader(LAN, at(1200)));
        timer.postpone(Duration::from_secs(9), at(10_040));
        assert_eq!(timer.due(LAN, 0.0), Some(at(10_300)));
    }

    #[test]
    fn the_timer_waits_for_the_flush_of_a_vote_and_backs_off_until_there_is_a_leader() {
        let (mut timer, at) = started();
        for (term, timeout) in [(1, 100), (2, 200), (3, 400), (4, 800), (5, 800)] {
            let begin = term * 10_000;
            timer.saving(Vote::new(term, ME), at(begin));
            assert_eq!(timer.due(LAN, 0.0), None);
            assert!(timer.is_voting(LAN, at(begin + 1999)));
            timer.saved(at(begin + 2000));
            assert_eq!(timer.due(LAN, 0.0), Some(at(begin + 2000 + 2500 + timeout)));
        }
        assert!(!timer.heard(Vote::new_committed(4, 1), at(60_000)), "an outdated leader");
        assert!(timer.heard(Vote::new_committed(5, 1), at(60_000)));
        timer.saving(Vote::new(6, ME), at(70_000));
        timer.saved(at(70_000));
        assert_eq!(timer.due(LAN, 0.0), Some(at(70_100)));
    }

    #[test]
    fn neither_a_candidate_nor_its_voter_interrupts_a_voter_whose_flush_is_slower() {
        for (candidate, due) in [(ME, 2100), (ME + 1, 2300)] {
            let (mut timer, at) = started();
            timer.saving(Vote::new(1, candidate), at(0));
            timer.saved(at(500));
            assert_eq!(timer.due(LAN, 0.0), Some(at(due)), "voted for {candidate}");
        }
    }

    #[test]
    fn heartbeats_of_a_leader_that_is_transferring_hold_off_no_election() {
        let (mut timer, at) = started();
        let leader = Vote::new_committed(1, 1);
        timer.loaded(leader);
        timer.heard(leader, at(0));
        timer.release(leader, Duration::ZERO, at(0));
        timer.heard(leader, at(100));
        assert!(!timer.has_leader(LAN, at(100)));
        assert_eq!(timer.due(LAN, 0.0), Some(at(300)));
    }

    #[test]
    fn a_successor_gets_time_for_its_flushes_once() {
        let (mut timer, at) = started();
        let leader = Vote::new_committed(1, 1);
        timer.loaded(leader);
        for now in [100, 900] {
            timer.release(leader, Duration::from_secs(1), at(now));
            assert_eq!(timer.due(LAN, 0.0), Some(at(1400)));
        }
    }

    #[test]
    fn a_pre_vote_is_void_after_news_and_yields_once_to_a_higher_id() {
        let (mut timer, at) = started();
        let before = timer.generation();
        timer.heard(Vote::new_committed(1, 1), at(0));
        assert!(!timer.may_stand(before, LAN, at(1)));
        timer.supported(ME - 1, at(400));
        assert!(timer.may_stand(timer.generation(), LAN, at(401)));
        timer.supported(ME + 1, at(800));
        assert!(!timer.may_stand(timer.generation(), LAN, at(801)));
        assert!(timer.may_stand(timer.generation(), LAN, at(802)));
    }
}
