//! Tells when the cluster is idle, so that heartbeats and samples can be rarer, and lets periodic tasks wake together.
//!
//! Most of an idle manager's CPU time goes into waking up, not into what it then does.

use std::sync::Mutex;
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::time::Mono;

use crate::core::Core;
use crate::node::Node;

/// How long nothing must be written, late or missing.
const IDLE_AFTER: Duration = Duration::from_secs(3);

/// When this node started, and when it was last busy.
#[derive(Debug)]
pub(crate) struct Idleness {
    started: Mono,
    busy_at: Mutex<Mono>,
}

impl Idleness {
    pub(crate) fn new(now: Mono) -> Self {
        Self { started: now, busy_at: Mutex::new(now) }
    }

    pub(crate) fn record_activity(&self, now: Mono) {
        *lock(&self.busy_at) = now;
    }

    pub(crate) fn is_idle(&self, now: Mono) -> bool {
        now.since(*lock(&self.busy_at)) >= IDLE_AFTER
    }

    /// The time until the next multiple of `interval` since the start.
    pub(crate) fn until_tick(&self, interval: Duration, now: Mono) -> Duration {
        let past_tick = now.since(self.started).as_nanos().checked_rem(interval.as_nanos()).unwrap_or(0);
        interval - Duration::from_nanos(u64::try_from(past_tick).unwrap_or(0))
    }
}

impl Core {
    /// Sleeps for up to `interval`, and wakes together with the tasks whose intervals divide it. Returns how late it woke.
    pub(crate) async fn tick(&self, interval: Duration) -> Duration {
        let began = self.clock.monotonic();
        let nap = self.idleness.until_tick(interval, began);
        tokio::time::sleep(nap).await;
        self.clock.monotonic().since(began).saturating_sub(nap)
    }
}

impl Node {
    /// How long a task that polls every `interval` should sleep now, so that it wakes together with the others.
    pub fn until_tick(&self, interval: Duration) -> Duration {
        self.core.idleness.until_tick(interval, self.core.clock.monotonic())
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::{Clock, Timestamp};

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn ticks_fall_together_however_long_a_round_took() {
        let start = Clock::manual(Timestamp::EPOCH).monotonic();
        let idleness = Idleness::new(start);
        for (interval, now, left) in [(250, 0, 250), (250, 751, 249), (1000, 751, 249), (1000, 2003, 997)] {
            assert_eq!(idleness.until_tick(ms(interval), start.saturating_add(ms(now))), ms(left));
        }
    }

    #[test]
    fn activity_ends_idleness_at_once() {
        let start = Clock::manual(Timestamp::EPOCH).monotonic();
        let idleness = Idleness::new(start);
        let later = start.saturating_add(IDLE_AFTER);
        assert_eq!([start, later].map(|now| idleness.is_idle(now)), [false, true]);
        idleness.record_activity(later);
        assert!(!idleness.is_idle(later));
    }
}
