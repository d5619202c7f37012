//! Transfers leadership away from a leader that cannot make progress.
//!
//! Heartbeats need no disk, state machine or API threads. If one of those hangs, followers stay quiet while
//! writes wait, so the leader must detect it itself.

use std::fmt;
use std::time::Duration;

use quorate_base::time::Mono;
use quorate_model::Term;

use crate::error::FatalError;
use crate::node::Node;

/// Cooldown after a transfer, so that leadership does not cycle when all disks are slow.
const COOLDOWN: Duration = Duration::from_secs(30);

/// Why a leader stepped down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepDownReason {
    /// A flush of its log hangs.
    Flush,
    /// Committed entries are not being applied.
    Apply,
    /// The API threads are stalled.
    Stall,
    /// The other managers cannot connect to one of its ports.
    Unreachable,
}

impl StepDownReason {
    /// For metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Flush => "flush",
            Self::Apply => "apply",
            Self::Stall => "stall",
            Self::Unreachable => "unreachable",
        }
    }
}

impl fmt::Display for StepDownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Flush => "a log flush is stalled",
            Self::Apply => "committed entries are not being applied",
            Self::Stall => "its API threads are stalled",
            Self::Unreachable => "other managers cannot connect to it",
        })
    }
}

/// A step-down caused by the watchdog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StepDown {
    /// The term that it led.
    pub term: Term,
    /// The cause.
    pub reason: StepDownReason,
    /// Step-downs since startup, including this one.
    pub count: u64,
    /// When it happened.
    pub at: Mono,
}

/// One health sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Vitals {
    /// How late the sample is. After a process freeze the other values are unreliable.
    late: Duration,
    leads: bool,
    /// How long the flush that runs now has been running.
    flushing_for: Duration,
    committed: u64,
    applied: u64,
    /// The API threads' last liveness signal; `None` if they never sent one.
    pulse: Option<Mono>,
}

/// Stall timeouts.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// For flush and apply.
    work: Duration,
    /// For the API threads.
    pulse: Duration,
}

impl Limits {
    /// The poll interval.
    fn interval(&self) -> Duration {
        self.work.min(self.pulse) / 4
    }
}

#[derive(Debug)]
struct Watchdog {
    limits: Limits,
    /// The last change of what is applied, or the last moment at which nothing was left to apply.
    progress: (u64, Mono),
    rests_until: Option<Mono>,
}

impl Watchdog {
    fn new(limits: Limits, now: Mono) -> Self {
        Self { limits, progress: (0, now), rests_until: None }
    }

    /// The reason to step down, if any.
    fn evaluate(&mut self, now: Mono, vitals: Vitals) -> Option<StepDownReason> {
        let late = vitals.late >= self.limits.interval();
        if late || vitals.applied >= vitals.committed || vitals.applied != self.progress.0 {
            self.progress = (vitals.applied, now);
        }
        if late || !vitals.leads || self.rests_until.is_some_and(|until| now < until) {
            return None;
        }
        if vitals.flushing_for >= self.limits.work {
            Some(StepDownReason::Flush)
        } else if now.since(self.progress.1) >= self.limits.work {
            Some(StepDownReason::Apply)
        } else if vitals.pulse.is_some_and(|at| now.since(at) >= self.limits.pulse) {
            Some(StepDownReason::Stall)
        } else {
            None
        }
    }

    fn handed_over(&mut self, now: Mono) {
        self.rests_until = Some(now.saturating_add(COOLDOWN));
    }
}

/// Runs the watchdog.
pub(crate) async fn watch(node: Node) -> Result<(), FatalError> {
    let config = &node.core.config;
    let clock = &node.core.clock;
    let limits = Limits { work: config.stuck_after, pulse: config.stalled_after };
    let mut watchdog = Watchdog::new(limits, clock.monotonic());
    loop {
        let due = clock.monotonic().saturating_add(limits.interval());
        tokio::time::sleep(limits.interval()).await;
        let now = clock.monotonic();
        let term = node.leadership().borrow().term;
        watchdog.limits.work = node.core.timing.stuck_after();
        let Some(reason) = watchdog.evaluate(now, Vitals { late: now.since(due), ..vitals(&node) }) else {
            continue;
        };
        tracing::warn!(term = term.0, reason = %reason, "the leader cannot make progress; transferring leadership");
        step_down(&node, term, reason, |_| true).await;
        watchdog.handed_over(clock.monotonic());
    }
}

/// Transfers leadership of `term` to a `wanted` voter, and records why.
///
/// openraft stores the new vote before it reports the change. With a hung disk, the change shows only when
/// the quorum acknowledgement expires.
pub(super) async fn step_down(node: &Node, term: Term, reason: StepDownReason, wanted: impl Fn(u64) -> bool) {
    let core = &node.core;
    let mut leadership = node.leadership();
    let limit = core.silence() + node.timers().election_max;
    let has_ended = core.hand_over(|| core.best_voter(&wanted)).await
        || tokio::time::timeout(limit, leadership.wait_for(|now| !now.me)).await.is_ok_and(|now| now.is_ok());
    if !has_ended {
        tracing::warn!(reason = %reason, "no other voter can take over; this manager remains the leader");
        return;
    }
    core.step_down.send_modify(|last| {
        let count = last.map_or(0, |last| last.count) + 1;
        *last = Some(StepDown { term, reason, count, at: core.clock.monotonic() });
    });
}

fn vitals(node: &Node) -> Vitals {
    let metrics = node.core.metrics();
    let index = |id: &Option<crate::types::LogId>| id.as_ref().map_or(0, |id| id.index);
    Vitals {
        late: Duration::ZERO,
        leads: node.leadership().borrow().me,
        flushing_for: node.log_stats().flushing_for,
        committed: index(&metrics.local_committed),
        // openraft reports only whole batches. A long one that advances is slow, and would be on any other manager too.
        applied: index(&metrics.last_applied).max(node.view().applied().index.0),
        pulse: node.core.pulse(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::{Clock, Timestamp};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(2);
    const LIMITS: Limits = Limits { work: LIMIT, pulse: Duration::from_secs(10) };

    fn well(now: Mono) -> Vitals {
        let late = Duration::ZERO;
        let flushing_for = Duration::ZERO;
        Vitals { late, leads: true, flushing_for, committed: 7, applied: 7, pulse: Some(now) }
    }

    #[test]
    fn each_reason_has_its_name_and_only_a_leader_steps_down() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let start = clock.monotonic();
        let fresh = || {
            let mut watchdog = Watchdog::new(LIMITS, start);
            assert_eq!(watchdog.evaluate(start, well(start)), None);
            watchdog
        };
        assert!(clock.advance(LIMIT));
        let now = clock.monotonic();
        for (vitals, expected) in [
            (well(now), None),
            (Vitals { flushing_for: LIMIT, ..well(now) }, Some(StepDownReason::Flush)),
            (Vitals { committed: 9, ..well(now) }, Some(StepDownReason::Apply)),
            (Vitals { committed: 9, applied: 8, ..well(now) }, None),
            (Vitals { pulse: Some(start), ..well(now) }, None),
            (Vitals { pulse: None, ..well(now) }, None),
            (Vitals { leads: false, flushing_for: LIMIT, ..well(now) }, None),
            // Thawed: others may lead by now.
            (Vitals { late: LIMIT, flushing_for: LIMIT, ..well(now) }, None),
            (Vitals { late: LIMIT, committed: 9, ..well(now) }, None),
        ] {
            assert_eq!(fresh().evaluate(now, vitals), expected, "{vitals:?}");
        }
    }

    #[test]
    fn threads_that_are_only_late_keep_their_leader() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let start = clock.monotonic();
        let mut watchdog = Watchdog::new(LIMITS, start);
        let short = Duration::from_millis(1);
        for (wait, expected) in [(LIMITS.pulse - short, None), (short, Some(StepDownReason::Stall))] {
            assert!(clock.advance(wait));
            let now = clock.monotonic();
            assert_eq!(watchdog.evaluate(now, Vitals { pulse: Some(start), ..well(now) }), expected);
        }
    }

    #[test]
    fn leadership_does_not_go_round_where_all_disks_are_slow() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let mut watchdog = Watchdog::new(LIMITS, clock.monotonic());
        let slow = |now| Vitals { flushing_for: LIMIT, ..well(now) };
        let now = clock.monotonic();
        assert_eq!(watchdog.evaluate(now, slow(now)), Some(StepDownReason::Flush));
        watchdog.handed_over(now);
        for (wait, expected) in
            [(COOLDOWN / 2, None), (COOLDOWN / 4, None), (COOLDOWN / 4, Some(StepDownReason::Flush))]
        {
            assert!(clock.advance(wait));
            let now = clock.monotonic();
            assert_eq!(watchdog.evaluate(now, slow(now)), expected);
        }
    }
}
