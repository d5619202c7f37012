//! How long to wait before dialling again.
//!
//! A new or resumed leader gives each node one lease. The agent must find it in that time, however long it has been trying
//! and whichever managers are still dead.

use std::time::Duration;

use quorate_base::{Backoff, Rng};
use quorate_model::Settings;

/// It starts short because an election takes under a second.
const RETRY: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(3));
/// The longest wait after an unreachable manager, if there are others to try.
const NEXT_MANAGER: Duration = Duration::from_millis(200);

/// The backoff between connection attempts.
#[derive(Debug)]
pub(super) struct Redial {
    rng: Rng,
    /// The lease of the last session, or the default before the first.
    lease: Duration,
    attempts: u32,
    /// The managers found unreachable since the last full delay.
    unreachable: usize,
}

impl Redial {
    pub(super) fn new(rng: Rng) -> Self {
        Self { rng, lease: Settings::default().node_lease, attempts: 0, unreachable: 0 }
    }

    pub(super) const fn set_lease(&mut self, lease: Duration) {
        self.lease = lease;
    }

    /// Starts over after a stable session.
    pub(super) const fn reset(&mut self) {
        self.attempts = 0;
        self.unreachable = 0;
    }

    /// The full delay, which spares managers that respond but cannot serve.
    pub(super) fn next_delay(&mut self) -> Duration {
        self.unreachable = 0;
        self.back_off(self.lease * 2 / 5)
    }

    /// The delay after one of `managers` was unreachable. It is short until as many attempts have failed.
    pub(super) fn after_unreachable(&mut self, managers: usize) -> Duration {
        self.unreachable += 1;
        if self.unreachable < managers { self.back_off(NEXT_MANAGER) } else { self.next_delay() }
    }

    /// A random delay of up to `span`.
    pub(super) fn within(&mut self, span: Duration) -> Duration {
        self.rng.duration_between(Duration::ZERO, span)
    }

    fn back_off(&mut self, limit: Duration) -> Duration {
        let delay = Backoff { max: RETRY.max.min(limit), ..RETRY }.delay(self.attempts, &mut self.rng);
        self.attempts = self.attempts.saturating_add(1);
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::{super::target::Targets, *};

    /// How long after an election the agent dials a live manager, if the election ends just after an attempt.
    fn time_to_live_manager(seed: u64, lease: Duration, managers: usize) -> Duration {
        let addresses: Vec<String> = (0..managers).map(|number| number.to_string()).collect();
        let dead = &addresses[..managers / 2];
        let mut targets = Targets::new(Rng::seeded(seed));
        let mut redial = Redial::new(Rng::seeded(seed));
        redial.set_lease(lease);
        let mut longest = Duration::ZERO;
        let mut waited = Duration::ZERO;
        for _ in 0..100 {
            if dead.contains(&targets.next(&addresses, &[])) {
                waited += redial.after_unreachable(managers);
            } else {
                longest = longest.max(waited);
                waited = redial.next_delay();
            }
        }
        longest
    }

    #[test]
    fn a_new_leader_is_found_well_within_its_lease_while_a_minority_is_dead() {
        for lease in [3, 5, 60].map(Duration::from_secs) {
            for managers in [1, 3, 5, 7] {
                let longest = (0..20).map(|seed| time_to_live_manager(seed, lease, managers)).max().unwrap();
                assert!(
                    longest <= lease * 4 / 5,
                    "{longest:?} with {managers} managers and a lease of {lease:?}"
                );
            }
        }
    }

    #[test]
    fn a_round_of_unreachable_managers_ends_with_the_full_delay() {
        let mut redial = Redial::new(Rng::seeded(1));
        let delays: Vec<Duration> = (0..12).map(|_| redial.after_unreachable(3)).collect();
        let is_full: Vec<bool> = delays[6..].iter().map(|delay| *delay > NEXT_MANAGER).collect();
        assert_eq!(is_full, [false, false, true, false, false, true]);
    }
}
