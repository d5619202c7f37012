//! The pure rules of probes: when to try, which failures count, and what they mean. Times are the container's age.

use std::time::Duration;

use quorate_model::HealthState::{self, Healthy, Starting, Unhealthy};
use quorate_model::health::Timing;

use super::{Attempt, one_line};
use crate::task::step::Verdict;

/// The shortest pause between attempts.
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// What a probe decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Startup,
    Liveness,
    Readiness,
    /// Readiness by the image's `HEALTHCHECK`.
    Image,
}

impl Role {
    const fn restarts(self) -> bool {
        matches!(self, Self::Startup | Self::Liveness)
    }

    const fn prefix(self) -> &'static str {
        match self {
            Self::Startup => "startup probe failed: ",
            Self::Liveness => "liveness probe failed: ",
            Self::Readiness => "readiness probe failed: ",
            Self::Image => "",
        }
    }
}

/// The state of one probe.
#[derive(Debug)]
pub(super) struct Tracker {
    role: Role,
    pub(super) timing: Timing,
    state: HealthState,
    has_passed: bool,
    /// Whether it needs no further attempts.
    finished: bool,
    /// Consecutive failures that count.
    failures: u32,
    /// The time of the first attempt, then of the last failure that counted.
    counted_at: Option<Duration>,
    output: Option<String>,
}

impl Tracker {
    /// Continues from the health last `reported` for this run, so that an agent restart changes nothing.
    pub(super) fn new(role: Role, timing: Timing, reported: Option<HealthState>) -> Self {
        let state = match reported {
            Some(Unhealthy) if role.restarts() => Healthy,
            other => other.unwrap_or(Starting),
        };
        let has_passed = reported == Some(Healthy);
        let finished = state == Healthy && matches!(role, Role::Startup | Role::Image);
        Self { role, timing, state, has_passed, finished, failures: 0, counted_at: None, output: None }
    }

    /// Whether this is a startup probe that has yet to pass.
    pub(super) fn delays_others(&self) -> bool {
        self.role == Role::Startup && !self.finished
    }

    /// The time until the next attempt, if there is one. Until the probe first passes, waiting adds at most a tenth to the
    /// container's startup time.
    pub(super) fn pause(&self, age: Duration) -> Option<Duration> {
        let pause = match self.counted_at {
            None => Duration::ZERO,
            Some(_) if self.has_passed => self.timing.interval,
            Some(at) => {
                let adaptive = (age / 10).min((at + self.timing.interval).saturating_sub(age));
                let fixed = self.timing.start_interval.filter(|_| age < self.timing.start_period);
                fixed.unwrap_or(adaptive).max(MIN_PAUSE)
            }
        };
        (!self.finished).then_some(pause)
    }

    pub(super) fn record(&mut self, attempt: Attempt, age: Duration) {
        // The extra attempts before the first pass must not use up the allowed failures.
        let due = self.has_passed || age >= *self.counted_at.get_or_insert(age) + self.timing.interval;
        if due {
            self.counted_at = Some(age);
        }
        match attempt {
            _ if self.finished => {}
            Some(Ok(())) => {
                self.state = Healthy;
                self.has_passed = true;
                self.failures = 0;
                self.output = None;
                self.finished = matches!(self.role, Role::Startup | Role::Image);
            }
            Some(Err(output)) if due && (self.has_passed || age > self.timing.start_period) => {
                self.failures = self.failures.saturating_add(1);
                let fails = self.state != Unhealthy && self.failures >= self.timing.failures;
                // Output can differ on every attempt, and each change is a write to the replicated log.
                if fails || (self.state == Starting && self.failures == 1) {
                    self.output = Some(format!("{}{}", self.role.prefix(), one_line(&output)));
                }
                if fails {
                    self.state = Unhealthy;
                }
            }
            Some(Err(_)) | None => {}
        }
    }

    /// Once the engine has a result for the image's check, it replaces the agent's attempts.
    pub(super) fn take_engine_result(&mut self, result: &Result<(), String>) {
        if self.role == Role::Image {
            let state = if result.is_ok() { Healthy } else { Unhealthy };
            if std::mem::replace(&mut self.state, state) != state {
                self.output = result.as_ref().err().map(|output| one_line(output));
            }
            self.finished = true;
        }
    }
}

/// A container is healthy once every probe has passed, and while none has failed.
pub(super) fn verdict(trackers: &[Tracker]) -> Verdict {
    let first = |state| trackers.iter().find(|tracker| tracker.state == state);
    let startup = trackers.iter().find(|tracker| tracker.delays_others());
    match startup.or_else(|| first(Unhealthy)).or_else(|| first(Starting)) {
        Some(Tracker { state, output, role, .. }) => {
            Verdict { state: *state, output: output.clone(), fatal: *state == Unhealthy && role.restarts() }
        }
        None => Verdict::new(Healthy, None),
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::options::Probe;

    use super::*;

    /// Probes for 200 s with the default timing. Returns the second, state and fatality of each changed verdict.
    fn reports(
        role: Role,
        start_period: u64,
        reported: Option<HealthState>,
        passes: impl Fn(u64) -> Option<bool>,
    ) -> Vec<(u64, HealthState, bool)> {
        let timing =
            Timing { start_period: Duration::from_secs(start_period), ..Timing::from(&Probe::default()) };
        let mut all = [Tracker::new(role, timing, reported)];
        let mut age = Duration::ZERO;
        let mut out = Vec::new();
        while let Some(pause) = all[0].pause(age).filter(|_| age.as_secs() < 200) {
            age += pause;
            let before = verdict(&all);
            all[0].record(
                passes(age.as_secs()).map(|ok| if ok { Ok(()) } else { Err(format!("{age:?}")) }),
                age,
            );
            let after = verdict(&all);
            out.extend((after != before).then_some((age.as_secs(), after.state, after.fatal)));
        }
        out
    }

    #[test]
    fn the_start_interval_applies_during_the_start_period() {
        let probe = Probe { start_period: "5s".into(), start_interval: "2s".into(), ..Probe::default() };
        let mut tracker = Tracker::new(Role::Readiness, Timing::from(&probe), None);
        tracker.record(None, Duration::ZERO);
        assert_eq!(
            [4, 6].map(|age| tracker.pause(Duration::from_secs(age)).unwrap().as_millis()),
            [2000, 600]
        );
    }

    #[test]
    fn readiness_is_found_quickly_and_reported_only_on_change() {
        let passes = |second| Some((2..50).contains(&second) || second > 100);
        let expected = [(2, Healthy, false), (72, Unhealthy, false), (102, Healthy, false)];
        assert_eq!(reports(Role::Readiness, 0, None, passes), expected);
        let flaky = |second| Some(second % 30 == 0);
        assert_eq!(reports(Role::Readiness, 0, None, flaky), [(0, Healthy, false)]);
    }

    #[test]
    fn a_slow_start_gets_its_start_period_and_every_interval() {
        for role in [Role::Startup, Role::Liveness] {
            assert_eq!(
                reports(role, 0, None, |_| Some(false)),
                [(10, Starting, false), (30, Unhealthy, true)]
            );
            assert_eq!(reports(role, 55, None, |_| Some(false)).last(), Some(&(80, Unhealthy, true)));
        }
        let once = |second| Some(second == 0);
        assert_eq!(reports(Role::Startup, 0, None, once), [(0, Healthy, false)]);
        assert_eq!(reports(Role::Liveness, 99, None, once), [(0, Healthy, false), (30, Unhealthy, true)]);
    }

    #[test]
    fn agent_restarts_and_runtime_failures_change_nothing() {
        assert_eq!(reports(Role::Startup, 0, Some(Healthy), |_| Some(false)), []);
        assert_eq!(reports(Role::Readiness, 0, Some(Healthy), |second| Some(second > 0)), []);
        assert_eq!(reports(Role::Readiness, 0, Some(Unhealthy), |_| Some(false)), []);
        assert_eq!(reports(Role::Liveness, 0, Some(Unhealthy), |_| Some(true)), []);
        assert_eq!(reports(Role::Liveness, 0, Some(Healthy), |_| None), []);
    }
}
