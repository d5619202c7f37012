//! A clock that advances only while the leader runs and can hear its agents.
//!
//! A timer ticks it. Between ticks it follows the monotonic clock for at most one tick, so a reader that wakes before the
//! timer after a pause does not see the pause either. A pause that also stops the monotonic clock needs no handling.

use std::time::Duration;

use quorate_base::time::Mono;

/// The interval between ticks.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// The most that one tick counts: the interval and normal timer lateness.
const MAX_STEP: Duration = Duration::from_millis(120);

/// The time for which the leader has listened in this term.
#[derive(Debug)]
pub(super) struct ListeningClock {
    ticked_at: Mono,
    /// The reading at the last tick.
    elapsed: Duration,
    listening: bool,
    /// The length of the current interruption.
    interrupted_for: Duration,
}

impl ListeningClock {
    pub(super) const fn new(now: Mono) -> Self {
        Self { ticked_at: now, elapsed: Duration::ZERO, listening: true, interrupted_for: Duration::ZERO }
    }

    pub(super) fn read(&self, now: Mono) -> Duration {
        self.elapsed + self.step(now)
    }

    /// Advances the clock, and stops it until the next tick unless the leader is `listening`. Returns the length of the
    /// interruption up to this tick.
    pub(super) fn tick(&mut self, now: Mono, listening: bool) -> Duration {
        let step = self.step(now);
        let interruption = self.interrupted_for + now.since(self.ticked_at).saturating_sub(step);
        self.elapsed += step;
        self.ticked_at = now;
        self.listening = listening;
        self.interrupted_for = if listening { Duration::ZERO } else { interruption };
        interruption
    }

    fn step(&self, now: Mono) -> Duration {
        if self.listening { now.since(self.ticked_at).min(MAX_STEP) } else { Duration::ZERO }
    }
}
