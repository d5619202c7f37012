//! The defaults that `survive: node-loss` changes. None of them is part of a task's spec, so the setting replaces no task.

use std::time::Duration;

use quorate_base::time::format_duration;

use crate::{
    JobSpec, ReschedulePolicy, RestartPolicy, Strategy,
    options::{StandbyOptions, format::duration},
    policy::MAX_WAIT,
    protection::MIN_INTERVAL,
};

/// The value of `survive` that makes the promise.
pub const NODE_LOSS: &str = "node-loss";
/// Many programs exit while their database is away. With the usual back-off, they would return minutes after it.
pub const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long nodes and replicas must have been stable before a replica moves away from another.
pub const SPREAD_AFTER: Duration = Duration::from_secs(10);
const STANDBY_INTERVAL: Duration = Duration::from_secs(10);
/// Outlasts slow updates and the repair of a copy. Giving up more writes than this is a user's decision.
const STANDBY_MAX_AGE: Duration = Duration::from_secs(3600);
const INTERVALS_PER_MAX_AGE: u32 = 3;

impl JobSpec {
    /// Whether it promises to come back by itself after the loss of any one machine.
    #[must_use]
    pub fn survives_node_loss(&self) -> bool {
        self.job_options.survive == NODE_LOSS
    }

    /// Whether it declares that it need not come back.
    #[must_use]
    pub fn is_exempt_from_survival(&self) -> bool {
        self.job_options.survive == "none"
    }

    /// Whether the promise covers its data. That of a global job belongs to its node, and the other nodes have their own.
    #[must_use]
    pub fn promises_data(&self) -> bool {
        self.survives_node_loss() && !self.kind.is_global()
    }

    /// Whether the job itself has a say in the standby copy of what it mounts.
    #[must_use]
    pub fn has_standby_settings(&self) -> bool {
        self.job_options.standby.is_some() || (self.promises_data() && !self.volumes.is_empty())
    }

    /// Whether it asks for a synchronous copy of what it mounts.
    #[must_use]
    pub fn asks_for_sync(&self) -> bool {
        let is_set =
            self.job_options.standby.as_ref().is_some_and(|standby| standby.sync && !standby.disabled);
        is_set && !self.kind.is_global() && !self.is_exempt_from_survival() && !self.replicates_data()
    }

    /// Its placement strategy in a cluster with this default.
    #[must_use]
    pub fn strategy(&self, default: Strategy) -> Strategy {
        self.placement.strategy.unwrap_or(if self.survives_node_loss() { Strategy::Spread } else { default })
    }

    /// What takes the place of the default `restart.maxDelay`.
    #[must_use]
    pub fn restart_delay_limit(&self) -> Option<Duration> {
        let is_default = self.restart.max_delay == RestartPolicy::default().max_delay;
        self.retry_limit(self.restart.delay).filter(|_| is_default)
    }

    /// The delay before replacement `attempt`, counted from 1.
    #[must_use]
    pub fn reschedule_delay(&self, attempt: u32) -> Duration {
        let is_default = self.reschedule.max_delay == ReschedulePolicy::default().max_delay;
        let limit = self.retry_limit(self.reschedule.delay).filter(|_| is_default);
        self.reschedule.wait(attempt).min(limit.unwrap_or(Duration::MAX))
    }

    /// A limited number of attempts would only be used up sooner.
    fn retry_limit(&self, first_delay: Duration) -> Option<Duration> {
        let keeps_trying = !self.kind.is_batch() && self.reschedule.attempts.is_none();
        (self.survives_node_loss() && keeps_trying).then(|| MAX_RETRY_DELAY.max(first_delay))
    }
}

/// Fills in what the settings and policies of promised data leave open.
pub fn complete_standby(options: &mut StandbyOptions) {
    options.auto_promote = true;
    complete_times(options);
}

/// Fills in the times, without which settings ask for no copy and no promotion.
pub fn complete_times(options: &mut StandbyOptions) {
    let max_age = duration(&options.max_age);
    let fitting = max_age.map_or(STANDBY_INTERVAL, |limit| limit / INTERVALS_PER_MAX_AGE);
    let default = Duration::from_secs(fitting.as_secs()).clamp(MIN_INTERVAL, STANDBY_INTERVAL);
    let every = duration(&options.every).unwrap_or(default);
    options.every = format_duration(every);
    if max_age.is_none() {
        let limit = every.saturating_mul(INTERVALS_PER_MAX_AGE);
        options.max_age = format_duration(limit.clamp(STANDBY_MAX_AGE, MAX_WAIT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::tests::{paths, service};

    fn promising() -> JobSpec {
        let mut spec = service(2);
        spec.job_options.survive = NODE_LOSS.into();
        spec
    }

    #[test]
    fn the_promise_replaces_no_task_and_yields_to_explicit_settings() {
        let mut spec = promising();
        assert!(spec.runs_like(&service(2)));
        assert_eq!(spec.strategy(Strategy::Binpack), Strategy::Spread);
        assert_eq!(spec.restart_delay_limit(), Some(MAX_RETRY_DELAY));
        assert_eq!(spec.reschedule_delay(9), MAX_RETRY_DELAY);

        spec.placement.strategy = Some(Strategy::Binpack);
        spec.restart.max_delay = Duration::from_secs(30);
        spec.reschedule.max_delay = Duration::from_secs(30);
        assert_eq!(paths(&spec), [""; 0]);
        assert_eq!(spec.auto_rebalance(), None);
        assert_eq!(spec.restart_delay_limit(), None);
        assert_eq!(spec.reschedule_delay(9), Duration::from_secs(30));
    }

    #[test]
    fn standby_defaults_fit_the_fields_that_are_set() {
        for (given, expected) in [
            (["", ""], [10, 3600]),
            (["1m", ""], [60, 3600]),
            (["1h", ""], [3600, 10_800]),
            (["", "2m"], [10, 120]),
            (["", "12s"], [5, 12]),
        ] {
            let [every, max_age] = given.map(str::to_owned);
            let mut options = StandbyOptions { every, max_age, ..StandbyOptions::default() };
            complete_standby(&mut options);
            assert!(options.auto_promote);
            assert_eq!(
                [options.every, options.max_age].map(|text| duration(&text).unwrap().as_secs()),
                expected
            );
        }
    }

    #[test]
    fn standby_settings_are_checked_with_their_defaults() {
        let mut spec = promising();
        spec.job_options.standby.get_or_insert_default().auto_promote = true;
        assert_eq!(paths(&spec), [""; 0]);
        spec.job_options.standby.get_or_insert_default().max_age = "3s".into();
        assert_eq!(paths(&spec), ["standby.maxAge"]);
    }
}
