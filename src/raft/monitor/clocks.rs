//! Clock skew between managers.
//!
//! Consensus does not depend on wall clocks, but replicated time is the leader's clock and never goes back. A
//! leader that is an hour ahead ends delays, starts periodic jobs and expires request ids early. Under the
//! next leader, time then stands still for an hour.

use std::fmt;
use std::time::Duration;

use quorate_base::Timestamp;
use quorate_base::time::format_duration;

/// Maximum tolerated skew. It is well above the measurement error of a second or two, and small enough to
/// have little effect on task delays.
const FAR: Duration = Duration::from_secs(10);

/// How far one clock is ahead of another, in milliseconds; negative if behind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
    /// Estimates the offset of a peer that reported `theirs` in a call that started at `asked` and lasted
    /// `took`.
    pub(crate) fn found(asked: Timestamp, took: Duration, theirs: Timestamp) -> Self {
        let millis = |at: Timestamp| i64::try_from(at.as_millis()).unwrap_or(i64::MAX);
        Self(millis(theirs) - millis(asked.saturating_add(took / 2)))
    }

    /// This offset relative to a clock that is itself `base` ahead.
    pub(crate) fn from(self, base: Self) -> Self {
        Self(self.0.saturating_sub(base.0))
    }

    /// Whether the offset exceeds the tolerated skew.
    pub(crate) fn is_far(self) -> bool {
        self.0.unsigned_abs() > FAR.as_millis() as u64
    }

    /// In seconds, for metrics.
    #[must_use]
    pub fn seconds(self) -> f64 {
        self.0 as f64 / 1_000.0
    }
}

/// Like `2h ahead of` or `5m behind`.
impl fmt::Display for ClockOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.unsigned_abs() / 1_000;
        let side = if self.0 < 0 { "behind" } else { "ahead of" };
        write!(f, "{} {side}", format_duration(Duration::from_secs(seconds)))
    }
}

/// The median of our clock and the offsets in `others`. A tie goes to the one nearer to ours.
pub(crate) fn median(others: impl Iterator<Item = ClockOffset>) -> ClockOffset {
    let mut all: Vec<ClockOffset> = others.chain([ClockOffset::default()]).collect();
    all.sort_unstable();
    let low = all[(all.len() - 1) / 2];
    let high = all[all.len() / 2];
    if low.0.unsigned_abs() <= high.0.unsigned_abs() { low } else { high }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_taken_from_the_middle_of_the_call_and_says_its_side() {
        let asked = Timestamp::from_millis(1_000_000);
        for (theirs, took, expected, far, message) in [
            (1_000_100, 200, 0, false, "0s ahead of"),
            (1_010_000, 0, 10_000, false, "10s ahead of"),
            (1_010_001, 0, 10_001, true, "10s ahead of"),
            (8_383_000, 0, 7_383_000, true, "2h3m3s ahead of"),
            (700_500, 1_000, -300_000, true, "5m behind"),
            (0, 0, -1_000_000, true, "16m40s behind"),
        ] {
            let took = Duration::from_millis(took);
            let found = ClockOffset::found(asked, took, Timestamp::from_millis(theirs));
            assert_eq!(
                (found, found.is_far(), found.to_string().as_str()),
                (ClockOffset(expected), far, message)
            );
        }
        assert!(ClockOffset::found(Timestamp::EPOCH, Duration::ZERO, Timestamp::MAX).is_far(), "nonsense");
    }

    #[test]
    fn the_median_clock_wins_and_ties_favor_ours() {
        const HOUR: i64 = 3_600_000;
        for (others, expected) in [
            (&[][..], 0),
            (&[HOUR], 0),
            (&[HOUR, 3], 3),
            (&[HOUR, HOUR + 2], HOUR),
            (&[-HOUR, 5], 0),
            (&[HOUR, HOUR, 7], 7),
            (&[HOUR, HOUR, HOUR], HOUR),
        ] {
            let found = median(others.iter().copied().map(ClockOffset));
            assert_eq!(found, ClockOffset(expected), "{others:?}");
        }
    }
}
