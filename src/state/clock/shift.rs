//! How one step of time changes a stored time. All times are Unix milliseconds.

use std::ops::RangeInclusive;

/// A step of replicated time.
pub(super) struct Shift {
    pub(super) from: u64,
    pub(super) to: u64,
    /// Their spans add up to that of the step.
    pub(super) errors: Vec<ClockError>,
    /// The times that the undone leaps had skipped.
    pub(super) skipped: Vec<RangeInclusive<u64>>,
}

/// The times that were recorded from `since` on are off by `span`.
pub(super) struct ClockError {
    pub(super) since: u64,
    pub(super) span: u64,
}

impl Shift {
    /// Moves all times alike, so every age and every remaining time stays the same.
    pub(super) fn uniform(from: u64, to: u64) -> Self {
        Self { from, to, errors: vec![ClockError { since: 0, span: from.abs_diff(to) }], skipped: Vec::new() }
    }

    /// The time of a past event. 0 stands for "never" in many records, and so stays apart.
    pub(super) fn past(&self, time: u64) -> u64 {
        if time == 0 { 0 } else { self.corrected(time, time).min(self.to).max(1) }
    }

    /// A deadline, which keeps its remaining time.
    pub(super) fn deadline(&self, time: u64) -> u64 {
        if time > self.from { self.to.saturating_add(time - self.from) } else { self.past(time) }
    }

    /// The expiry of a credential. One that the cluster has lived to see stays in the past.
    pub(super) fn expiry(&self, created: u64, expires: u64) -> u64 {
        // Before cluster version 4, a token got its expiry from a corrected clock while replicated time stayed ahead.
        let corrected = self.corrected(expires, if expires < created { 0 } else { created });
        let has_expired = expires <= self.from && !self.was_skipped(expires);
        if has_expired { corrected.min(self.to) } else { corrected }
    }

    pub(super) fn was_skipped(&self, time: u64) -> bool {
        self.skipped.iter().any(|range| range.contains(&time))
    }

    /// `time` without the error that the clock had at `recorded`.
    fn corrected(&self, time: u64, recorded: u64) -> u64 {
        let errors = self.errors.iter().filter(|error| error.since <= recorded);
        let span = errors.map(|error| error.span).fold(0, u64::saturating_add);
        if self.to < self.from { time.saturating_sub(span) } else { time.saturating_add(span) }
    }
}
