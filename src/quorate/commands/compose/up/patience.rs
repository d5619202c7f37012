//! When `up` stops waiting for a promise that does not hold.

use std::time::Duration;

use quorate_wire::api::{SurvivalReport, SurvivalVerdict};

/// How long a gap that needs a user must last. One can show briefly, as while a manager restarts.
const CONFIRMATION: Duration = Duration::from_secs(10);

/// All moments are measured from the write.
pub(super) struct Patience {
    /// The user's limit for the whole command.
    timeout: Option<Duration>,
    /// Without that, the limit for a wait in which no data or image is being copied.
    idle_limit: Duration,
    idle_since: Duration,
    failing_since: Option<Duration>,
}

impl Patience {
    pub(super) const fn new(timeout: Option<Duration>, idle_limit: Duration, now: Duration) -> Self {
        Self { timeout, idle_limit, idle_since: now, failing_since: None }
    }

    /// Takes in the result of a check, which is `None` if no manager gave one.
    pub(super) fn is_over(&mut self, report: Option<&SurvivalReport>, now: Duration) -> bool {
        let is_failing = report.is_some_and(|report| report.promise() == SurvivalVerdict::Fails);
        self.failing_since = is_failing.then(|| self.failing_since.unwrap_or(now));
        if report.is_some_and(is_copying) {
            self.idle_since = now;
        }
        let has_failed = self.failing_since.is_some_and(|since| now >= since + CONFIRMATION);
        has_failed || now >= self.timeout.unwrap_or_else(|| self.idle_since + self.idle_limit)
    }
}

/// A first copy takes as long as its size demands. The managers report one that fails.
fn is_copying(report: &SurvivalReport) -> bool {
    report.promise() == SurvivalVerdict::Pending
        && report.gaps.iter().any(|gap| gap.breaks_promise && matches!(gap.kind.as_str(), "data" | "image"))
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::SurvivalGap;

    use super::*;

    fn report(promise: SurvivalVerdict, kind: &str) -> Option<SurvivalReport> {
        let gap = SurvivalGap { kind: kind.into(), breaks_promise: true, ..Default::default() };
        Some(SurvivalReport { promise: promise.into(), gaps: vec![gap], ..Default::default() })
    }

    /// The second in which a wait ends, within an hour.
    fn end(timeout: Option<u64>, check: impl Fn(u64) -> Option<SurvivalReport>) -> Option<u64> {
        let mut patience =
            Patience::new(timeout.map(Duration::from_secs), Duration::from_secs(300), Duration::ZERO);
        (0..3600).find(|second| patience.is_over(check(*second).as_ref(), Duration::from_secs(*second)))
    }

    #[test]
    fn only_the_users_limit_ends_the_wait_for_a_long_copy() {
        assert_eq!(end(None, |_| report(SurvivalVerdict::Pending, "data")), None);
        assert_eq!(end(Some(600), |_| report(SurvivalVerdict::Pending, "data")), Some(600));
        assert_eq!(end(None, |_| report(SurvivalVerdict::Pending, "tasks")), Some(300));
    }

    #[test]
    fn an_election_does_not_end_the_wait_but_a_lasting_gap_or_outage_does() {
        let election = |second| match second {
            1000..1005 => None,
            1005..1010 | 2000.. => report(SurvivalVerdict::Fails, "quorum"),
            _ => report(SurvivalVerdict::Pending, "data"),
        };
        assert_eq!(end(None, election), Some(2010));
        assert_eq!(end(None, |_| None), Some(300));
    }
}
