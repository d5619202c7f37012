//! The current speed of disks, network and CPUs, and its description for operators.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_base::time::{Mono, format_duration};

/// How long a delay is remembered.
const DELAY_WINDOW: Duration = Duration::from_secs(10);
/// How often a delay must occur in that window to count. A process that was paused once, and those that waited
/// for it, must not slow the next failover down.
const REPEATS: usize = 3;
/// How long the last flush stands for an idle disk.
const FLUSH_WINDOW: Duration = Duration::from_secs(60);
/// A flush this long counts even if the previous one was fast.
const VERY_SLOW_FLUSH: Duration = Duration::from_secs(1);
/// A longer stall in the past keeps a stuck leader in office no longer, so that one is replaced within ten seconds.
const MAX_REMEMBERED_STALL: Duration = Duration::from_secs(4);
/// Flushes and delays are reported from this duration on.
pub(crate) const SLOW: Duration = Duration::from_millis(100);

/// Recent samples of a delay.
#[derive(Debug, Default)]
pub(crate) struct Delays(VecDeque<(Mono, Duration)>);

impl Delays {
    pub(crate) fn add(&mut self, now: Mono, delay: Duration) {
        while self.0.front().is_some_and(|(at, _)| now.since(*at) >= DELAY_WINDOW) {
            self.0.pop_front();
        }
        self.0.push_back((now, delay));
    }

    /// The longest delay that was reached repeatedly.
    pub(crate) fn recurring(&self, now: Mono) -> Duration {
        self.longest(now).get(REPEATS - 1).copied().unwrap_or_default()
    }

    /// The same, or the shortest of too few samples, so that timers suit a slow link from its first use.
    pub(crate) fn estimate(&self, now: Mono) -> Duration {
        self.longest(now).last().copied().unwrap_or_default()
    }

    pub(crate) fn shortest(&self, now: Mono) -> Duration {
        self.current(now).min().unwrap_or_default()
    }

    fn current(&self, now: Mono) -> impl Iterator<Item = Duration> {
        self.0.iter().filter(move |(at, _)| now.since(*at) < DELAY_WINDOW).map(|(_, delay)| *delay)
    }

    /// Up to [`REPEATS`] of the current samples, longest first.
    fn longest(&self, now: Mono) -> Vec<Duration> {
        let mut delays: Vec<Duration> = self.current(now).collect();
        delays.sort_unstable_by(|a, b| b.cmp(a));
        delays.truncate(REPEATS);
        delays
    }
}

/// The last two completed flushes, and the longest recent one.
#[derive(Debug, Default)]
pub(crate) struct Flushes {
    previous: Duration,
    last: Option<(Mono, Duration)>,
    longest: Option<(Mono, Duration)>,
}

impl Flushes {
    pub(crate) fn add(&mut self, now: Mono, took: Duration) {
        self.previous = self.last.map_or(Duration::ZERO, |(_, took)| took);
        self.last = Some((now, took));
        self.add_lower_bound(now, took);
    }

    /// Records that a flush takes at least this long.
    pub(crate) fn add_lower_bound(&mut self, now: Mono, took: Duration) {
        // A stall that recurs is renewed by one that is nearly as long.
        if took >= self.longest(now) / 2 {
            self.longest = Some((now, took.max(self.longest(now))));
        }
    }

    /// About how long the longest flush of the last minute took.
    pub(crate) fn longest(&self, now: Mono) -> Duration {
        let recent = self.longest.filter(|(at, _)| now.since(*at) < FLUSH_WINDOW);
        recent.map_or(Duration::ZERO, |(_, took)| took)
    }

    /// How long the next flush will probably take.
    pub(crate) fn expected(&self, now: Mono) -> Duration {
        match self.last.filter(|(at, _)| now.since(*at) < FLUSH_WINDOW) {
            None => Duration::ZERO,
            Some((_, took)) if took >= VERY_SLOW_FLUSH => took,
            Some((_, took)) => took.min(self.previous),
        }
    }
}

/// What a manager measures about its own machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Conditions {
    /// How long its flushes take.
    pub(crate) flush: Duration,
    /// How long the flush in progress has taken so far.
    pub(crate) flushing_for: Duration,
    /// How long its longest recent flush took.
    pub(crate) longest_flush: Duration,
    /// How late its timers fire.
    pub(crate) scheduling_delay: Duration,
}

impl Conditions {
    /// Whether this disk is known to do better than one that has been stuck for `stuck_for`. Disks on shared
    /// storage stall together, so it must not be stalled now, nor have had stalls of a similar length.
    pub(crate) fn has_better_disk(&self, stuck_for: Duration) -> bool {
        stuck_for >= self.longest_flush.min(MAX_REMEMBERED_STALL).max(self.flushing_for) * 2
    }

    /// Describes what is slow on the machine.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.flushing_for >= VERY_SLOW_FLUSH.max(self.flush * 2) {
            problems.push(format!("slow disk: a flush has been running for {}", rounded(self.flushing_for)));
        } else if self.flush >= SLOW {
            problems.push(format!("slow disk: flushes take {}", rounded(self.flush)));
        }
        if self.scheduling_delay >= SLOW {
            problems
                .push(format!("starved CPU: its threads run up to {} late", rounded(self.scheduling_delay)));
        }
        problems
    }
}

/// Describes the link to `peer` if it is slow. A starved CPU at either end also delays responses, so that part
/// of the round trip is not blamed on the network.
pub(crate) fn network_problem(peer: &str, round_trip: Duration, ends: [Conditions; 2]) -> Option<String> {
    let scheduling: Duration = ends.iter().map(|end| end.scheduling_delay).sum();
    // A call wakes each end about twice.
    let is_slow = round_trip.saturating_sub(scheduling * 2) >= SLOW;
    is_slow.then(|| format!("slow network: round trips to {peer} take {}", rounded(round_trip)))
}

/// The delay that timers must allow for: the worst of this manager's own, the leader's, and that of the voter
/// which completes a quorum. A slow minority therefore slows nobody else down.
pub(crate) fn relevant_delay(own: Duration, leader: Duration, mut other_voters: Vec<Duration>) -> Duration {
    other_voters.sort_unstable();
    let needed = other_voters.len().div_ceil(2);
    let quorum = other_voters.into_iter().take(needed).next_back().unwrap_or_default();
    own.max(leader).max(quorum)
}

fn rounded(time: Duration) -> String {
    format_duration(Duration::from_millis(time.as_millis() as u64 / 10 * 10))
}

#[cfg(test)]
mod tests {
    use quorate_base::{Clock, Timestamp};

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_delay_counts_once_it_recurs_and_is_then_forgotten() {
        let now = Clock::manual(Timestamp::EPOCH).monotonic();
        let mut delays = Delays::default();
        for (sample, expected) in [(5000, 0), (1, 0), (400, 1), (300, 300), (2, 300)] {
            delays.add(now, ms(sample));
            assert_eq!(delays.recurring(now), ms(expected), "after {sample}");
        }
        assert_eq!(delays.recurring(now.saturating_add(DELAY_WINDOW)), Duration::ZERO);
    }

    #[test]
    fn the_first_round_trips_already_give_an_estimate() {
        let now = Clock::manual(Timestamp::EPOCH).monotonic();
        let mut delays = Delays::default();
        for (sample, expected) in [(400, 400), (300, 300), (500, 300), (600, 400)] {
            delays.add(now, ms(sample));
            assert_eq!(delays.estimate(now), ms(expected), "after {sample}");
        }
    }

    #[test]
    fn one_slightly_slow_flush_is_ignored_and_one_fast_flush_clears_the_figure() {
        let now = Clock::manual(Timestamp::EPOCH).monotonic();
        let mut flushes = Flushes::default();
        for (sample, expected) in [(1, 0), (150, 1), (160, 150), (1, 1), (2000, 2000)] {
            flushes.add(now, ms(sample));
            assert_eq!(flushes.expected(now), ms(expected), "after {sample}");
        }
        assert_eq!(flushes.expected(now.saturating_add(FLUSH_WINDOW)), Duration::ZERO);
    }

    #[test]
    fn a_disk_that_stalls_like_the_leaders_is_no_better() {
        let now = Clock::manual(Timestamp::EPOCH).monotonic();
        let mut flushes = Flushes::default();
        flushes.add(now, ms(4000));
        flushes.add(now, ms(1));
        let stalled_before = Conditions { longest_flush: flushes.longest(now), ..Conditions::default() };
        let stalled_now = Conditions { flushing_for: ms(8000), ..Conditions::default() };
        for (disk, expected) in [
            (Conditions::default(), [true, true]),
            (stalled_before, [false, true]),
            (stalled_now, [false, false]),
        ] {
            assert_eq!(
                [3000, 9000].map(|stuck_for| disk.has_better_disk(ms(stuck_for))),
                expected,
                "{disk:?}"
            );
        }
        assert_eq!(flushes.longest(now.saturating_add(FLUSH_WINDOW)), Duration::ZERO);
    }

    #[test]
    fn each_cause_is_named_with_its_figure() {
        let well = Conditions::default();
        let starved = Conditions { scheduling_delay: ms(400), ..well };
        for (conditions, expected) in [
            (Conditions { flush: ms(99), flushing_for: ms(900), ..well }, ""),
            (Conditions { flush: ms(153), ..well }, "slow disk: flushes take 150ms"),
            (Conditions { flush: ms(2000), flushing_for: ms(1500), ..well }, "slow disk: flushes take 2s"),
            (Conditions { flushing_for: ms(7000), ..well }, "slow disk: a flush has been running for 7s"),
            (starved, "starved CPU: its threads run up to 400ms late"),
        ] {
            assert_eq!(conditions.problems().join("; "), expected);
        }
        let slow = network_problem("m2", ms(301), [well, well]);
        assert_eq!(slow.as_deref(), Some("slow network: round trips to m2 take 300ms"));
        assert_eq!(network_problem("m2", ms(500), [well, starved]), None);
    }

    #[test]
    fn a_slow_minority_stretches_no_timer_unless_it_leads() {
        for (own, leader, others, expected) in [
            (1, 0, &[][..], 1),
            (1, 2, &[2, 300], 2),
            (1, 300, &[2, 300], 300),
            (1, 0, &[300, 300], 300),
            (1, 0, &[300, 2, 300, 3], 3),
            (1, 0, &[300, 2, 300, 300], 300),
            (400, 2, &[2, 2], 400),
        ] {
            let others = others.iter().copied().map(ms).collect();
            assert_eq!(relevant_delay(ms(own), ms(leader), others), ms(expected));
        }
    }
}
