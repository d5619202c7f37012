//! What requests show about a backend. They only count their outcomes, and each sweep draws the conclusions.
//!
//! A request that waits is no evidence, because it may be a long poll. It only makes the gateway send a probe of its own.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use quorate_base::{Mono, sync::lock};

/// A probe that has had no response for this long is evidence. It is below the time between two sweeps.
const PROBE_PATIENCE: Duration = Duration::from_millis(900);
/// The pause after a probe that has failed.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// This many visits in a row without a response are evidence, even if probes get one.
const MAX_UNANSWERED: u32 = 3;
/// The same for responses with a status of 5xx.
const MAX_ERRORS: u32 = 5;
/// How long that evidence lasts without further failures. Visitors then try the backend again.
const FIRST_HOLD: Duration = Duration::from_secs(10);
/// Each relapse doubles the hold, up to this.
const MAX_HOLD: Duration = Duration::from_secs(80);
/// How long a backend must fail before the cluster hears of it.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// How well a backend serves, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Standing {
    #[default]
    Serving,
    /// It responds only with a status of 5xx.
    Erring,
    /// It does not respond.
    Silent,
}

/// How a visit has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Served,
    Error,
    /// The connection failed, the route's timeout passed, or the visitor gave up after a long wait.
    Unanswered,
}

/// What a probe has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probed {
    /// With any status.
    Answered,
    Unanswered,
    /// Not even its kernel responded.
    Unreachable,
    /// The gateway lacked the means to send it.
    Unsent,
}

/// The evidence on one backend.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// These two are read before they are written, so a busy backend's threads share their cache line.
    was_asked: AtomicBool,
    has_served: AtomicBool,
    errors: AtomicU32,
    unanswered: AtomicU32,
    /// Counts the sweeps, as a clock that costs a request nothing.
    sweeps: AtomicU32,
    /// A copy of the record's, for requests.
    standing: AtomicU8,
    record: Mutex<Record>,
}

/// What has happened between two sweeps.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    was_asked: bool,
    has_served: bool,
    errors: u32,
    unanswered: u32,
}

#[derive(Debug, Default)]
struct Record {
    standing: Standing,
    failing_since: Option<Mono>,
    /// The visits that have failed since the last one that was served.
    errors: u32,
    unanswered: u32,
    last_failure: Option<Mono>,
    /// How often a hold has ended since then.
    holds: u32,
    last_served: Option<Mono>,
    /// The sweeps that have seen no response since a request was sent. 0 if none is owed.
    quiet_sweeps: u32,
    probe_began: Option<Mono>,
    failed_probe: Option<(Probed, Mono)>,
}

impl Record {
    fn sweep(&mut self, tally: Tally, now: Mono) {
        let has_responded = tally.has_served || tally.errors > 0;
        if has_responded {
            self.hear();
            self.unanswered = 0;
        } else {
            self.quiet_sweeps += u32::from(tally.was_asked || self.quiet_sweeps > 0);
            self.unanswered = self.unanswered.saturating_add(tally.unanswered);
        }
        if tally.has_served {
            self.errors = 0;
            self.holds = 0;
            self.last_failure = None;
            self.last_served = Some(now);
        } else if tally.errors + tally.unanswered > 0 {
            self.errors = self.errors.saturating_add(tally.errors);
            self.last_failure = Some(now);
        }
        let hold = FIRST_HOLD.saturating_mul(2_u32.saturating_pow(self.holds)).min(MAX_HOLD);
        if self.last_failure.take_if(|last| now.since(*last) >= hold).is_some() {
            self.holds += u32::from(self.standing != Standing::Serving);
            self.errors = 0;
            self.unanswered = 0;
        }
        self.standing = self.judge(now);
        self.failing_since = (self.standing != Standing::Serving).then(|| self.failing_since.unwrap_or(now));
    }

    /// Any response answers the question that a probe would ask.
    fn hear(&mut self) {
        self.quiet_sweeps = 0;
        self.failed_probe = None;
    }

    fn judge(&self, now: Mono) -> Standing {
        let is_probe_late = self.probe_began.is_some_and(|began| now.since(began) >= PROBE_PATIENCE);
        let ignores_probes = self.quiet_sweeps > 0 && (is_probe_late || self.failed_probe.is_some());
        if ignores_probes || self.unanswered >= MAX_UNANSWERED {
            Standing::Silent
        } else if self.errors >= MAX_ERRORS {
            Standing::Erring
        } else {
            Standing::Serving
        }
    }

    fn claim_probe(&mut self, now: Mono) -> bool {
        // The first quiet sweep may have come just after the request.
        let is_in_doubt = self.quiet_sweeps > 1;
        let has_rested = self.failed_probe.is_none_or(|(_, at)| now.since(at) >= PROBE_PAUSE);
        let is_due = is_in_doubt && has_rested && self.probe_began.is_none();
        if is_due {
            self.probe_began = Some(now);
        }
        is_due
    }

    fn end_probe(&mut self, probed: Probed, now: Mono) {
        self.probe_began = None;
        match probed {
            Probed::Answered | Probed::Unsent => self.hear(),
            Probed::Unanswered | Probed::Unreachable if self.quiet_sweeps > 0 => {
                self.failed_probe = Some((probed, now))
            }
            Probed::Unanswered | Probed::Unreachable => {}
        }
    }
}

fn raise(flag: &AtomicBool) {
    if !flag.load(Relaxed) {
        flag.store(true, Relaxed);
    }
}

impl Evidence {
    /// Notes a request. Returns the moment for [`Self::abandon`].
    pub(crate) fn ask(&self) -> u32 {
        raise(&self.was_asked);
        self.sweeps.load(Relaxed)
    }

    pub(crate) fn count(&self, outcome: Outcome) {
        match outcome {
            Outcome::Served => raise(&self.has_served),
            Outcome::Error => _ = self.errors.fetch_add(1, Relaxed),
            Outcome::Unanswered => _ = self.unanswered.fetch_add(1, Relaxed),
        }
    }

    /// Notes that a request has ended without a response. A visitor who leaves within a second says nothing about the backend.
    pub(crate) fn abandon(&self, asked_at: u32) {
        if self.sweeps.load(Relaxed).wrapping_sub(asked_at) > 1 {
            self.count(Outcome::Unanswered);
        }
    }

    pub(crate) fn standing(&self) -> Standing {
        [Standing::Serving, Standing::Erring, Standing::Silent][usize::from(self.standing.load(Relaxed))]
    }

    pub(crate) fn sweep(&self, now: Mono) {
        self.sweeps.fetch_add(1, Relaxed);
        let tally = Tally {
            was_asked: self.was_asked.swap(false, Relaxed),
            has_served: self.has_served.swap(false, Relaxed),
            errors: self.errors.swap(0, Relaxed),
            unanswered: self.unanswered.swap(0, Relaxed),
        };
        let mut record = lock(&self.record);
        record.sweep(tally, now);
        self.standing.store(record.standing as u8, Relaxed);
    }

    /// Whether it needs neither a probe nor a report.
    pub(crate) fn is_clear(&self) -> bool {
        let record = lock(&self.record);
        record.standing == Standing::Serving && record.quiet_sweeps == 0
    }

    /// Whether a probe is due. If so, the caller must send it, and call [`Self::end_probe`].
    pub(crate) fn claim_probe(&self, now: Mono) -> bool {
        lock(&self.record).claim_probe(now)
    }

    pub(crate) fn end_probe(&self, probed: Probed, now: Mono) {
        lock(&self.record).end_probe(probed, now);
    }

    /// The standing, once it has lasted.
    pub(crate) fn reported(&self, now: Mono) -> Standing {
        let record = lock(&self.record);
        let has_lasted = record.failing_since.is_some_and(|since| now.since(since) >= REPORT_AFTER);
        if has_lasted { record.standing } else { Standing::Serving }
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(lock(&self.record).failed_probe, Some((Probed::Unreachable, _)))
    }

    pub(crate) fn has_served_within(&self, span: Duration, now: Mono) -> bool {
        lock(&self.record).last_served.is_some_and(|at| now.since(at) < span)
    }
}

#[cfg(test)]
mod tests {
    use Standing::{Erring, Serving, Silent};
    use quorate_base::{Clock, Timestamp};

    use super::*;

    const ASKED: Tally = Tally { was_asked: true, has_served: false, errors: 0, unanswered: 0 };

    /// The standing after each second's sweep. `probe` gives the result of a probe that is open then, if it has one.
    fn standings(
        seconds: u64,
        tally: impl Fn(u64) -> Tally,
        probe: impl Fn(u64) -> Option<Probed>,
    ) -> Vec<Standing> {
        let start = Clock::manual(Timestamp::EPOCH).monotonic();
        let mut record = Record::default();
        let sweep = |second| {
            let now = start.saturating_add(Duration::from_secs(second));
            record.sweep(tally(second), now);
            record.claim_probe(now);
            if let Some(probed) = probe(second).filter(|_| record.probe_began.is_some()) {
                record.end_probe(probed, now);
            }
            record.standing
        };
        (0..seconds).map(sweep).collect()
    }

    fn once(tally: Tally) -> impl Fn(u64) -> Tally {
        move |second| if second == 0 { tally } else { Tally::default() }
    }

    #[test]
    fn a_hung_backend_is_silent_from_the_third_sweep_until_it_answers_a_probe() {
        let seen = standings(100, once(ASKED), |second| (second >= 90).then_some(Probed::Answered));
        assert_eq!(seen[..3], [Serving, Serving, Silent]);
        assert_eq!(seen[90..92], [Silent, Serving]);
    }

    #[test]
    fn long_polls_and_occasional_errors_are_no_evidence() {
        assert_eq!(standings(100, |_| ASKED, |_| Some(Probed::Answered)), [Serving; 100]);
        let mixed = Tally { has_served: true, errors: 50, unanswered: 50, ..ASKED };
        assert_eq!(standings(100, |_| mixed, |_| None), [Serving; 100]);
    }

    #[test]
    fn failed_visits_count_for_longer_after_each_relapse() {
        for (failures, standing) in
            [(Tally { errors: 5, ..ASKED }, Erring), (Tally { unanswered: 3, ..ASKED }, Silent)]
        {
            let tally = |second| if [0, 11].contains(&second) { failures } else { Tally::default() };
            let seen = standings(40, tally, |_| Some(Probed::Answered));
            assert_eq!([seen[9], seen[10], seen[30], seen[31]], [standing, Serving, standing, Serving]);
        }
    }
}
