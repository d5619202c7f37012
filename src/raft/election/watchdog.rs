//! Transfers leadership away from a leader that cannot make progress.
//!
//! Heartbeats need no disk, state machine, API threads or large packets. If one of those fails, followers stay
//! quiet while writes wait, so the leader must detect it itself.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use quorate_base::time::Mono;
use quorate_model::Term;

use crate::election::fast_failover::promote;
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
    /// Its entries do not reach a quorum.
    Commit,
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
            Self::Commit => "commit",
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
            Self::Commit => "its entries do not reach a quorum",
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
    /// How long its entries have made no progress towards a quorum.
    commit_stalled_for: Duration,
    committed: u64,
    applied: u64,
    /// The API threads' last liveness signal; `None` if they never sent one.
    pulse: Option<Mono>,
}

/// Stall timeouts.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// For flush, commit and apply.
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
        if late || !vitals.leads {
            return None;
        }
        let is_resting = self.rests_until.is_some_and(|until| now < until);
        let local = if vitals.flushing_for >= self.limits.work {
            Some(StepDownReason::Flush)
        } else if now.since(self.progress.1) >= self.limits.work {
            Some(StepDownReason::Apply)
        } else if vitals.pulse.is_some_and(|at| now.since(at) >= self.limits.pulse) {
            Some(StepDownReason::Stall)
        } else {
            None
        };
        // This needs no cooldown, because the successor must first show that it would do better.
        let commit = (vitals.commit_stalled_for >= self.limits.work).then_some(StepDownReason::Commit);
        local.filter(|_| !is_resting).or(commit)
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
        let vitals = Vitals { late: now.since(due), ..vitals(&node) };
        let Some(reason) = watchdog.evaluate(now, vitals) else { continue };
        if reason == StepDownReason::Commit {
            yield_to_better_links(&node, term, vitals.commit_stalled_for).await;
            continue;
        }
        let better = (reason == StepDownReason::Flush)
            .then(|| node.core.voters_with_better_disks(vitals.flushing_for));
        if better.as_ref().is_some_and(BTreeSet::is_empty) {
            continue;
        }
        report_attempt(term, reason);
        step_down(&node, term, reason, |id| better.as_ref().is_none_or(|better| better.contains(&id))).await;
        watchdog.handed_over(clock.monotonic());
    }
}

fn report_attempt(term: Term, reason: StepDownReason) {
    tracing::warn!(term = term.0, reason = %reason, "the leader cannot make progress; transferring leadership");
}

/// Has the other voters elect one of them, if that one could commit. An ordinary transfer would wait for the very entries
/// that do not arrive. They were never acknowledged, and the successor overwrites them.
async fn yield_to_better_links(node: &Node, term: Term, stuck_for: Duration) {
    let core = &node.core;
    let Some(successor) = core.voter_with_better_links(stuck_for).await else { return };
    let metrics = core.metrics();
    if metrics.current_term != term.0 || core.commit_stalled_for() < stuck_for {
        return;
    }
    report_attempt(term, StepDownReason::Commit);
    promote(core, &metrics, successor).await;
    record_step_down(node, term, StepDownReason::Commit).await;
}

/// Transfers leadership of `term` to a `wanted` voter, and records why.
///
/// openraft stores the new vote before it reports the change. With a hung disk, the change shows only when
/// the quorum acknowledgement expires.
pub(super) async fn step_down(node: &Node, term: Term, reason: StepDownReason, wanted: impl Fn(u64) -> bool) {
    let core = &node.core;
    core.hand_over(|| core.best_voter(&wanted)).await;
    record_step_down(node, term, reason).await;
}

/// Records why this node no longer leads, once that is so.
async fn record_step_down(node: &Node, term: Term, reason: StepDownReason) {
    let core = &node.core;
    let mut leadership = node.leadership();
    let limit = core.silence() + node.timers().election_max;
    let ended = leadership.wait_for(|now| !now.me || now.term != term);
    let has_ended = tokio::time::timeout(limit, ended).await.is_ok_and(|now| now.is_ok());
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
    let leads = node.leadership().borrow().me;
    Vitals {
        late: Duration::ZERO,
        leads,
        flushing_for: node.log_stats().flushing_for,
        commit_stalled_for: node.core.commit_stalled_for(),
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
        let commit_stalled_for = Duration::ZERO;
        Vitals {
            late,
            leads: true,
            flushing_for,
            commit_stalled_for,
            committed: 7,
            applied: 7,
            pulse: Some(now),
        }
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
            (Vitals { commit_stalled_for: LIMIT, ..well(now) }, Some(StepDownReason::Commit)),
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
