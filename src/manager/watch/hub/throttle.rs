//! Throttles watch wake-ups.
//!
//! A wake-up costs about the same for one revision as for ten, so with many watches, fewer wake-ups give more
//! throughput. After an idle period all watches wake at once. Under load they wake in staggered groups, because a
//! thousand in a row would delay writes by 10 ms.

use std::time::Duration;

use quorate_base::time::{Clock, Mono};
use quorate_model::Revision;

use super::registry::{GROUPS, Registry};

/// What each open watch adds to the wake-up interval.
const PAUSE_PER_WATCH: Duration = Duration::from_micros(25);
/// Maximum wake-up interval.
const MAX_INTERVAL: Duration = Duration::from_millis(25);
/// Shorter intervals are skipped, because timers have millisecond resolution.
const MIN_INTERVAL: Duration = Duration::from_millis(2);

/// Schedules change notifications for groups of watches.
#[derive(Debug)]
pub(super) struct Throttle {
    clock: Clock,
    registry: Registry,
    /// When each group may be woken again.
    due: [Mono; GROUPS],
    /// The newest revision with changes.
    newest: Revision,
    /// The origin of each group's offset within the interval.
    began: Mono,
}

impl Throttle {
    /// Starts with no changes after `base`.
    pub(super) fn new(clock: Clock, base: Revision, registry: Registry) -> Self {
        let now = clock.monotonic();
        Self { clock, registry, due: [now; GROUPS], newest: base, began: now }
    }

    /// Records that there are changes up to `newest`.
    pub(super) fn advance(&mut self, newest: Revision) {
        self.newest = newest;
    }

    /// Wakes the groups that are due. Returns the next due time, or `None` if every group has been notified.
    pub(super) fn wake(&mut self) -> Option<Mono> {
        let now = self.clock.monotonic();
        let mut next = None;
        let open = u32::try_from(self.registry.open()).unwrap_or(u32::MAX);
        let pause = PAUSE_PER_WATCH.saturating_mul(open).min(MAX_INTERVAL);
        for (group, due) in self.due.iter_mut().enumerate() {
            if self.registry.notified(group) >= self.newest {
                continue;
            }
            if *due <= now {
                self.registry.notify(group, self.newest);
                *due = next_turn(self.began, now, pause, group);
            } else {
                next = Some(next.map_or(*due, |next: Mono| next.min(*due)));
            }
        }
        next
    }

    /// Sleeps until the time returned by [`Self::wake`].
    pub(super) async fn wait_until(&self, next: Option<Mono>) {
        match next {
            Some(next) => self.clock.sleep_until(next).await,
            None => std::future::pending().await,
        }
    }
}

/// The group's next wake-up: at its offset within the interval, and at least half an interval from `now`.
fn next_turn(began: Mono, now: Mono, pause: Duration, group: usize) -> Mono {
    if pause < MIN_INTERVAL {
        return now;
    }
    let (pause, earliest) = (pause.as_micros(), (now.since(began) + pause / 2).as_micros());
    let offset = pause * group as u128 / GROUPS as u128;
    let after = earliest.saturating_sub(offset).div_ceil(pause) * pause + offset;
    began.saturating_add(Duration::from_micros(u64::try_from(after).unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use quorate_base::time::Timestamp;

    use super::*;
    use crate::watch::hub::registry::{Registration, Signal};

    /// Registers `each` watches in every group.
    fn throttle(clock: &Clock, each: usize) -> (Throttle, Vec<Registration>) {
        let registry = Registry::default();
        let watches = (0..GROUPS * each).map(|_| registry.register(Revision(0))).collect();
        (Throttle::new(clock.clone(), Revision(0), registry), watches)
    }

    /// Counts the watches notified since the last call.
    fn called(watches: &[Registration]) -> usize {
        watches.iter().filter(|watch| watch.handle().take_signals().contains(Signal::Changes)).count()
    }

    #[test]
    fn few_watches_are_not_throttled() {
        let (mut throttle, watches) = throttle(&Clock::manual(Timestamp::EPOCH), 2);
        for revision in 1..100 {
            throttle.advance(Revision(revision));
            assert_eq!((throttle.wake(), called(&watches)), (None, watches.len()));
        }
    }

    #[test]
    fn a_thousand_watches_are_woken_group_by_group_and_not_too_often() {
        let clock = Clock::manual(Timestamp::EPOCH);
        clock.advance(Duration::from_secs(1));
        let (mut throttle, watches) = throttle(&clock, 64);
        let mut wakes = 0;
        // A change each millisecond for a second, and then none.
        for millisecond in 1..=1_100 {
            throttle.advance(Revision(millisecond.min(1_000)));
            let next = throttle.wake();
            let woken = called(&watches);
            assert!(woken <= if millisecond == 1 { watches.len() } else { 4 * 64 }, "{woken} at once");
            assert!(next.is_none_or(|at| at > clock.monotonic()), "it would spin");
            wakes += woken;
            clock.advance(Duration::from_millis(1));
        }
        assert!(
            (0..GROUPS).all(|group| throttle.registry.notified(group) == Revision(1_000)),
            "all hear of the last one"
        );
        let each = wakes / watches.len();
        assert!((36..=42).contains(&each), "each was woken {each} times in a second");
    }
}
