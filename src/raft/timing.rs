//! Derives timers and deadlines from the configuration and from what is measured.

use std::sync::Mutex;
use std::time::Duration;

use quorate_base::sync::lock;

use crate::config::{RaftConfig, Timers};

/// Longer delays stretch nothing further, so that a dead leader is always replaced within 16 s.
pub(crate) const MAX_DELAY: Duration = Duration::from_secs(2);
/// Longer flushes extend no deadline further: such a disk is failing, not slow.
pub(crate) const MAX_FLUSH: Duration = Duration::from_millis(2500);
/// An operation waits for up to two flushes in a row on each of two managers, and as many messages.
const STEPS: u32 = 4;

/// The measurements that timers follow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Measured {
    /// How late a message from the leader or a quorum can be, through the network or for lack of CPU.
    pub(crate) delay: Duration,
    /// A flush on this manager.
    pub(crate) own_flush: Duration,
    /// A flush on the slowest manager.
    pub(crate) slowest_flush: Duration,
}

/// The timers and deadlines in effect on one node.
#[derive(Debug)]
pub(crate) struct Timing {
    configured: Timers,
    adaptive: bool,
    stuck_after: Duration,
    measured: Mutex<Measured>,
}

impl Timing {
    pub(crate) fn new(config: &RaftConfig) -> Timing {
        Timing {
            configured: config.timers,
            adaptive: config.adaptive_timers,
            stuck_after: config.stuck_after,
            measured: Mutex::default(),
        }
    }

    pub(crate) fn update(&self, measured: Measured) {
        *lock(&self.measured) = Measured {
            delay: measured.delay.min(MAX_DELAY),
            own_flush: measured.own_flush.min(MAX_FLUSH),
            slowest_flush: measured.slowest_flush.min(MAX_FLUSH),
        };
    }

    /// How late a message can be.
    pub(crate) fn delay(&self) -> Duration {
        lock(&self.measured).delay
    }

    /// The timers in effect. Flushes play no part, because heartbeats wait for no disk. The heartbeat interval
    /// never grows, because each follower chooses its own timeout.
    pub(crate) fn timers(&self) -> Timers {
        if !self.adaptive {
            return self.configured;
        }
        let delay = self.delay();
        Timers {
            heartbeat: self.configured.heartbeat,
            election_min: self.configured.election_min.max(delay * 2),
            election_max: self.configured.election_max.max(delay * 4),
        }
    }

    /// Extends a deadline that suits a healthy cluster by the time that this one needs.
    pub(crate) fn extend(&self, deadline: Duration) -> Duration {
        let measured = *lock(&self.measured);
        deadline.saturating_add((measured.slowest_flush + measured.delay) * STEPS)
    }

    /// How long a flush or an apply may take before it counts as stuck. One flush of the log can include a
    /// checkpoint, which syncs several files.
    pub(crate) fn stuck_after(&self) -> Duration {
        self.stuck_after.saturating_add(lock(&self.measured).own_flush * STEPS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn timing(adaptive_timers: bool, measured: Measured) -> Timing {
        let timing = Timing::new(&RaftConfig { adaptive_timers, ..RaftConfig::default() });
        timing.update(measured);
        timing
    }

    #[test]
    fn election_timeouts_follow_the_delay_within_bounds() {
        for (delay, min, max) in [(0, 100, 200), (50, 100, 200), (300, 600, 1200), (60_000, 4000, 8000)] {
            let timers = timing(true, Measured { delay: ms(delay), ..Measured::default() }).timers();
            assert_eq!(timers, Timers { election_min: ms(min), election_max: ms(max), ..Timers::LAN });
        }
    }

    #[test]
    fn explicit_timeouts_stay_as_they_are() {
        assert_eq!(timing(false, Measured { delay: ms(300), ..Measured::default() }).timers(), Timers::LAN);
    }

    #[test]
    fn a_slow_disk_extends_deadlines_but_delays_no_failure_detection() {
        let timing = timing(true, Measured { slowest_flush: ms(2000), ..Measured::default() });
        assert_eq!(timing.timers(), Timers::LAN);
        assert_eq!(timing.extend(ms(1000)), ms(9000));
        assert_eq!(timing.stuck_after(), RaftConfig::default().stuck_after, "its own disk is fast");
        timing.update(Measured::default());
        assert_eq!(timing.extend(ms(1000)), ms(1000));
    }
}
