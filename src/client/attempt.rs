//! Retry scheduling for one call: which endpoint to try next, when, and for how long.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_base::{Backoff, Mono, Rng};

use crate::error::{Failure, Try};
use crate::set::Candidate;

/// Delay range after a first failure. It is much shorter than a failover, so it adds little latency.
const QUICK: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(20));

/// The retry state of one call.
pub(crate) struct Attempts {
    rng: Rng,
    backoff: Backoff,
    try_limit: Duration,
    deadline: Mono,
    endpoints: BTreeMap<String, History>,
    /// The earliest time for the next attempt at any endpoint.
    not_before: Mono,
}

/// The attempts made at one endpoint.
struct History {
    failures: u32,
    not_before: Mono,
    last: String,
    connected: bool,
}

/// The next attempt.
pub(crate) struct Next {
    pub(crate) candidate: Candidate,
    /// The earliest start time.
    pub(crate) at: Mono,
}

impl Attempts {
    pub(crate) fn new(rng: Rng, backoff: Backoff, try_limit: Duration, now: Mono, deadline: Mono) -> Self {
        Self { rng, backoff, try_limit, deadline, endpoints: BTreeMap::new(), not_before: now }
    }

    /// Picks the endpoint that is available soonest, preferring the leader, then the fewest failures, then the
    /// lowest latency. Returns `None` if none is available before the deadline.
    pub(crate) fn next(&self, candidates: Vec<Candidate>) -> Option<Next> {
        let at = |candidate: &Candidate| {
            let history = self.endpoints.get(&candidate.address);
            history.map_or(self.not_before, |history| history.not_before.max(self.not_before))
        };
        let order = |candidate: &Candidate| {
            let failures = self.endpoints.get(&candidate.address).map_or(0, |history| history.failures);
            (
                at(candidate),
                candidate.rank.cooling,
                candidate.rank.not_leader,
                failures,
                candidate.rank.latency,
            )
        };
        let best = candidates.into_iter().min_by_key(order)?;
        let at = at(&best);
        (at < self.deadline).then_some(Next { candidate: best, at })
    }

    /// The timeout for an attempt at `address`. It doubles with each failure there, so that a frozen manager is
    /// abandoned quickly but a slow cluster can still respond.
    pub(crate) fn budget(&self, address: &str, now: Mono) -> Duration {
        let failures = self.endpoints.get(address).map_or(0, |history| history.failures.min(8));
        self.try_limit.saturating_mul(1 << failures).min(self.deadline.since(now))
    }

    /// Records a failure. The server's `retry_after` applies only to that endpoint. After a redirect, the next
    /// attempt starts immediately.
    pub(crate) fn failed(&mut self, address: &str, now: Mono, failure: &Failure, redirected: bool) {
        let failures = self.endpoints.get(address).map_or(0, |history| history.failures);
        let quick = self.rng.duration_between(QUICK.0, QUICK.1);
        let own = match failures {
            0 => quick,
            n => self.backoff.delay(n - 1, &mut self.rng),
        };
        let asked = match failure {
            Failure::Api(error) => error.retry_after.unwrap_or_default(),
            _ => Duration::ZERO,
        };
        // An attempt that began just before the deadline must not hide why the earlier ones failed.
        let had_little_time =
            |earlier: &&History| self.deadline.since(earlier.not_before) < self.try_limit / 4;
        let telling = self
            .endpoints
            .get(address)
            .filter(|_| matches!(failure, Failure::Lost(_)))
            .filter(had_little_time);
        let history = History {
            failures: failures + 1,
            not_before: now.saturating_add(own.max(asked)),
            last: telling.map_or_else(|| failure.description(), |earlier| earlier.last.clone()),
            connected: !matches!(failure, Failure::NotConnected(_))
                || self.endpoints.get(address).is_some_and(|history| history.connected),
        };
        self.endpoints.insert(address.to_owned(), history);
        self.not_before = if redirected { now } else { now.saturating_add(quick) };
    }

    /// Delays the next attempt at every endpoint by `delay`, and by up to half as much again, so that the callers who
    /// were refused together do not return together.
    pub(crate) fn pause(&mut self, now: Mono, delay: Duration) {
        let jitter = self.rng.duration_between(Duration::ZERO, delay / 2);
        self.not_before = self.not_before.max(now.saturating_add(delay.saturating_add(jitter)));
    }

    /// Whether every endpoint was tried at least `times` and none ever accepted a connection.
    pub(crate) fn all_unreachable(&self, times: u32) -> bool {
        !self.endpoints.is_empty()
            && self.endpoints.values().all(|history| !history.connected && history.failures >= times)
    }

    /// The report for the user.
    pub(crate) fn into_tries(self) -> Vec<Try> {
        self.endpoints
            .into_iter()
            .map(|(endpoint, history)| Try { endpoint, times: history.failures, failure: history.last })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::{Clock, Timestamp};
    use quorate_pki::{Profile, Security};
    use quorate_wire::status::{ApiError, Reason};

    use crate::set::ManagerSet;

    const BACKOFF: Backoff =
        Backoff { base: Duration::from_millis(100), factor: 2, max: Duration::from_secs(1), jitter: 0.0 };

    fn attempts(clock: &Clock) -> Attempts {
        let now = clock.monotonic();
        let deadline = now.saturating_add(Duration::from_secs(10));
        Attempts::new(Rng::seeded(1), BACKOFF, Duration::from_secs(2), now, deadline)
    }

    #[test]
    fn an_attempt_that_the_deadline_cuts_short_does_not_hide_the_cause() {
        for (refused_after, reported) in [(9_800, "cannot connect: refused"), (1_000, "request timed out")] {
            let clock = Clock::manual(Timestamp::EPOCH);
            let after = |millis| clock.monotonic().saturating_add(Duration::from_millis(millis));
            let mut attempts = attempts(&clock);
            attempts.failed("a", after(refused_after), &Failure::NotConnected("refused".into()), false);
            attempts.failed("a", after(10_000), &Failure::Lost("request timed out".into()), false);
            assert_eq!(attempts.into_tries()[0].failure, reported);
        }
    }

    fn candidates() -> Vec<Candidate> {
        let seeds = ["127.0.0.1:1".to_owned(), "127.0.0.1:2".to_owned()];
        assert!(Security::default().endpoint(Profile::Api, &seeds[0]).is_ok());
        let clock = Clock::manual(Timestamp::EPOCH);
        ManagerSet::new(&seeds, Security::default(), clock).unwrap().candidates(false)
    }

    fn lost() -> Failure {
        Failure::Lost("gone".into())
    }

    #[tokio::test]
    async fn the_other_endpoint_is_next_and_waits_grow_for_each_by_itself() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let start = clock.monotonic();
        let mut attempts = attempts(&clock);
        let mut log = Vec::new();
        for _ in 0..8 {
            let next = attempts.next(candidates()).unwrap();
            clock.advance(next.at.since(clock.monotonic()));
            attempts.failed(&next.candidate.address, clock.monotonic(), &lost(), false);
            log.push((next.candidate.address.ends_with('1'), next.at.since(start).as_millis()));
        }
        let turns: Vec<bool> = log.iter().map(|(first, _)| *first).collect();
        assert_eq!(turns, [true, false, true, false, true, false, true, false], "{log:?}");
        // Two quick rounds, then 100 ms and 200 ms after the one before.
        assert!(log[3].1 <= 80, "{log:?}");
        assert!(log[4].1 >= 100 && log[6].1 - log[4].1 >= 200, "{log:?}");
    }

    #[tokio::test]
    async fn a_redirect_goes_on_at_once_and_a_wait_asked_for_binds_its_endpoint_alone() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let now = clock.monotonic();
        let mut attempts = attempts(&clock);
        let refusal = ApiError::new(Reason::NoLeader, "x").after(Duration::from_secs(3));
        attempts.failed("127.0.0.1:1", now, &Failure::Api(Box::new(refusal)), true);
        let next = attempts.next(candidates()).unwrap();
        assert_eq!((next.candidate.address.as_str(), next.at), ("127.0.0.1:2", now));
        let only_first = candidates().into_iter().take(1).collect();
        assert_eq!(attempts.next(only_first).unwrap().at.since(now), Duration::from_secs(3));
    }

    #[tokio::test]
    async fn a_try_gets_more_time_after_each_failure_and_never_beyond_the_deadline() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let now = clock.monotonic();
        let mut attempts = attempts(&clock);
        let mut budgets = Vec::new();
        for _ in 0..5 {
            budgets.push(attempts.budget("a:1", now).as_secs());
            attempts.failed("a:1", now, &lost(), false);
        }
        assert_eq!(budgets, [2, 4, 8, 10, 10]);
        assert_eq!(attempts.budget("b:1", now).as_secs(), 2);
        clock.advance(Duration::from_secs(10));
        attempts.failed("127.0.0.1:1", clock.monotonic(), &lost(), false);
        assert!(attempts.next(candidates()).is_none());
    }

    #[tokio::test]
    async fn one_accepted_connection_is_enough_to_count_as_reachable() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let now = clock.monotonic();
        let mut attempts = attempts(&clock);
        let refused = || Failure::NotConnected("refused".into());
        assert!(!attempts.all_unreachable(0));
        for _ in 0..3 {
            attempts.failed("a:1", now, &refused(), false);
        }
        assert!(attempts.all_unreachable(3) && !attempts.all_unreachable(4));
        attempts.failed("a:1", now, &lost(), false);
        attempts.failed("a:1", now, &refused(), false);
        assert!(!attempts.all_unreachable(3));
        assert_eq!(attempts.into_tries()[0].to_string(), "a:1: cannot connect: refused (5 times)");
    }
}
