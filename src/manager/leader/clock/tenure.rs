//! Notices that the time has jumped, after which a duty counts its waiting periods anew, like a new leader.

use quorate_base::{Timestamp, time::Mono};
use quorate_state::clock::TOLERANCE;

/// The span over which a duty has seen time pass steadily.
#[derive(Debug, Default)]
pub(in crate::leader) struct Tenure {
    since: Timestamp,
    last: Option<(Timestamp, Mono)>,
}

impl Tenure {
    /// Records that the time is `now`, and returns whether a new span begins.
    pub(in crate::leader) fn observe(&mut self, now: Timestamp, at: Mono) -> bool {
        let is_steady = self.last.replace((now, at)).is_some_and(|(before, then)| {
            before.since(now) <= TOLERANCE && now.since(before) <= at.since(then) + TOLERANCE
        });
        if !is_steady {
            self.since = now;
        }
        !is_steady
    }

    pub(in crate::leader) const fn since(&self) -> Timestamp {
        self.since
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_base::Clock;

    use super::*;

    #[test]
    fn a_jump_begins_a_new_span_and_a_pause_does_not() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let mut tenure = Tenure::default();
        for (case, elapsed, shown, since) in [
            ("the start", 0, 1_000, 1_000),
            ("a pause", 60, 1_060, 1_000),
            ("time stands still", 60, 1_060, 1_000),
            ("ahead", 1, 1_080, 1_080),
            ("back", 1, 500, 500),
        ] {
            clock.advance(Duration::from_secs(elapsed));
            let is_new = tenure.observe(Timestamp::from_millis(shown * 1_000), clock.monotonic());
            assert_eq!((is_new, tenure.since().as_millis()), (shown == since, since * 1_000), "{case}");
        }
    }
}
