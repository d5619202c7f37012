//! The policies for updating, moving and replacing a job's tasks, with their defaults applied.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    InvalidList, JobKind, JobSpec, RestartCondition, Volume,
    options::{
        UpdateOptions,
        format::{Amount, RATIO_SCALE, amount, duration, ratio},
    },
};

/// How long a replacement must stay ready, unless the job says otherwise.
pub const MIN_HEALTHY: Duration = Duration::from_secs(10);
/// How long the tasks of a new job must stay ready, unless the job says otherwise. A program that fails at startup often
/// runs for a moment first.
pub const FIRST_MIN_HEALTHY: Duration = Duration::from_secs(4);
/// How long the tasks of a new job may keep crashing, if nothing suggests that they wait for something.
const CRASH_PATIENCE: Duration = Duration::from_secs(20);
const HEALTHY_DEADLINE: Duration = Duration::from_secs(300);
const PROGRESS_DEADLINE: Duration = Duration::from_secs(600);

/// What a failed deployment does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnFailure {
    /// It halts.
    Pause,
    /// It returns to the last stable version.
    Rollback,
    /// It goes on as far as the disruption budget allows.
    Continue,
}

/// How a new version is rolled out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdatePolicy {
    /// How many slots are updated at a time.
    pub parallelism: Amount,
    /// How many slots get a canary.
    pub canary: Amount,
    /// Whether healthy canaries promote the deployment.
    pub auto_promote: bool,
    /// Whether an old task runs until its successor is healthy.
    pub start_first: bool,
    /// The pause after a slot became healthy.
    pub delay: Duration,
    /// Whether a task must pass its health checks, or only run.
    pub checks: bool,
    /// How long a new task must stay ready, if the job sets it.
    pub min_healthy: Option<Duration>,
    /// How long a new task may take to become ready.
    pub healthy_deadline: Duration,
    /// How long a deployment may go without a further healthy slot.
    pub progress_deadline: Duration,
    /// The share of slots that may fail, in millionths.
    pub max_failure_ratio: u32,
    /// What a failed deployment does.
    pub on_failure: OnFailure,
}

impl UpdatePolicy {
    /// The disruption budget: how many of `desired` slots may be in transition, or not ready after a stop.
    #[must_use]
    pub fn budget(&self, desired: u32) -> u32 {
        self.parallelism.of(desired).max(1)
    }

    /// Whether `failed` of `desired` slots are within the failure ratio.
    #[must_use]
    pub fn tolerates(&self, failed: u32, desired: u32) -> bool {
        u64::from(failed) * u64::from(RATIO_SCALE) <= u64::from(desired) * u64::from(self.max_failure_ratio)
    }

    /// Whether updates begin with canaries.
    #[must_use]
    pub fn has_canaries(&self) -> bool {
        self.canary != Amount::Count(0)
    }

    /// The field that makes old and new tasks run side by side, if any.
    #[must_use]
    pub fn overlap_field(&self) -> Option<&'static str> {
        if self.has_canaries() { Some("update.canary") } else { self.start_first.then_some("update.order") }
    }
}

/// How tasks move off a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MigratePolicy {
    /// How many slots move at a time.
    pub parallelism: Amount,
    /// How long a replacement must stay ready.
    pub min_healthy: Duration,
}

impl JobSpec {
    /// The `update` section.
    #[must_use]
    pub fn update_policy(&self) -> UpdatePolicy {
        let unset = UpdateOptions::default();
        let update = self.job_options.update.as_deref().unwrap_or(&unset);
        let min_healthy = read(&update.min_healthy, duration);
        let healthy_deadline = read(&update.healthy_deadline, duration).unwrap_or(HEALTHY_DEADLINE);
        // The default must not cut short the longer waits that a job asks for.
        let longest = PROGRESS_DEADLINE.max(healthy_deadline + min_healthy.unwrap_or(MIN_HEALTHY));
        UpdatePolicy {
            parallelism: read(&update.parallelism, amount).unwrap_or(Amount::Percent(25)),
            canary: read(&update.canary, amount).unwrap_or(Amount::Count(0)),
            auto_promote: update.auto_promote,
            start_first: update.order == "start-first",
            delay: read(&update.delay, duration).unwrap_or_default(),
            checks: update.health != "running",
            min_healthy,
            healthy_deadline,
            progress_deadline: read(&update.progress_deadline, duration).unwrap_or(longest),
            max_failure_ratio: read(&update.max_failure_ratio, ratio).unwrap_or(0),
            on_failure: match update.on_failure.as_str() {
                "rollback" => OnFailure::Rollback,
                "continue" => OnFailure::Continue,
                _ => OnFailure::Pause,
            },
        }
    }

    /// The `update` section with the overrides of `update.rollback`.
    #[must_use]
    pub fn rollback_policy(&self) -> UpdatePolicy {
        let update = self.update_policy();
        let Some(rollback) = self.job_options.update.as_ref().and_then(|update| update.rollback.as_ref())
        else {
            return update;
        };
        let min_healthy = read(&rollback.min_healthy, duration);
        UpdatePolicy {
            parallelism: read(&rollback.parallelism, amount).unwrap_or(update.parallelism),
            start_first: if rollback.order.is_empty() {
                update.start_first
            } else {
                rollback.order == "start-first"
            },
            delay: read(&rollback.delay, duration).unwrap_or(update.delay),
            min_healthy: min_healthy.or(update.min_healthy),
            progress_deadline: update.progress_deadline + min_healthy.unwrap_or_default(),
            max_failure_ratio: read(&rollback.max_failure_ratio, ratio).unwrap_or(update.max_failure_ratio),
            on_failure: match rollback.on_failure.as_str() {
                "pause" => OnFailure::Pause,
                "continue" => OnFailure::Continue,
                _ => update.on_failure,
            },
            ..update
        }
    }

    /// How long the tasks of a new job may keep crashing before its deployment counts as failed.
    #[must_use]
    pub fn crash_patience(&self) -> Duration {
        let options = &self.job_options;
        // Many programs exit until the services that they use are up.
        let needs_other_jobs = !options.depends_on.is_empty() || !options.stack.is_empty();
        let sets_deadline = options.update.as_ref().is_some_and(|update| !update.healthy_deadline.is_empty());
        if needs_other_jobs || sets_deadline { self.update_policy().healthy_deadline } else { CRASH_PATIENCE }
    }

    /// The `migrate` section.
    #[must_use]
    pub fn migrate_policy(&self) -> MigratePolicy {
        let migrate = self.job_options.migrate.as_ref();
        MigratePolicy {
            parallelism: migrate.and_then(|m| read(&m.parallelism, amount)).unwrap_or(Amount::Count(1)),
            min_healthy: migrate.and_then(|m| read(&m.min_healthy, duration)).unwrap_or(MIN_HEALTHY),
        }
    }

    /// How long a node must be down before its task is replaced.
    #[must_use]
    pub fn replace_after(&self) -> Duration {
        let policy = self.job_options.on_node_loss.as_ref();
        policy.and_then(|policy| read(&policy.replace_after, duration)).unwrap_or_default()
    }

    /// How long the application says that it takes to serve again after losing a replica.
    #[must_use]
    pub fn failover_time(&self) -> Option<Duration> {
        read(&self.job_options.failover_time, duration)
    }

    /// Whether a task whose node returns is kept in favour of its replacement.
    #[must_use]
    pub fn keeps_returning_task(&self) -> bool {
        self.job_options.on_node_loss.as_ref().is_some_and(|policy| policy.on_return == "stop-newer")
    }

    /// Whether it is a batch that allows no second run, so that a task whose outcome is unknown is not repeated.
    #[must_use]
    pub fn runs_at_most_once(&self) -> bool {
        let no_attempts = self.restart.attempts == 0 && !self.reschedule.allows(1);
        self.kind.is_batch() && (self.restart.condition == RestartCondition::Never || no_attempts)
    }

    /// Whether a named volume keeps data on the node. Other drivers and network file systems do not.
    #[must_use]
    pub fn has_local_volume(&self) -> bool {
        if self.mount_options().any(|options| options.holds_data) {
            return true;
        }
        self.volumes
            .values()
            .any(|volume| matches!(volume, Volume::Named { options, .. } if options.is_local()))
    }

    /// Whether a task may start away from its volume's data.
    #[must_use]
    pub fn allows_fresh_volume(&self) -> bool {
        self.job_options.placement.as_ref().is_some_and(|placement| placement.allow_fresh_volume)
    }

    /// Whether a task's successor must run on the same node.
    #[must_use]
    pub fn stays_on_node(&self) -> bool {
        self.kind.is_global() || (self.has_local_volume() && !self.allows_fresh_volume())
    }
}

/// Parses a field if it is set.
fn read<T>(text: &str, parse: fn(&str) -> Option<T>) -> Option<T> {
    if text.is_empty() { None } else { parse(text) }
}

pub(crate) fn check(spec: &JobSpec, out: &mut InvalidList) {
    let options = &spec.job_options;
    let kind = spec.kind.as_str();
    let replicated = matches!(spec.kind, JobKind::Service { .. });
    if !spec.kind.is_batch() {
        check_update(spec, out);
    } else if options.update.is_some() {
        out.push("update", format!("a {kind} job has no rolling updates: remove it"));
    }
    if options.migrate.is_some() && !replicated {
        out.push("migrate", format!("the tasks of a {kind} job do not move: remove it"));
    } else if spec.migrate_policy().parallelism == Amount::Count(0) {
        out.push("migrate.parallelism", "must be at least 1: use all to move every replica at once");
    }
    if replicated {
        crate::rebalance::check(spec, out);
    }
    if spec.keeps_returning_task() && (spec.single_instance() || !replicated) {
        out.push("onNodeLoss.onReturn", "stop-newer needs a service without singleInstance: remove it");
    }
    let mut seen = BTreeSet::new();
    for (i, dependency) in options.depends_on.iter().enumerate() {
        let path = format!("dependsOn[{i}].job");
        let name = &dependency.job;
        if name == spec.name.as_str() {
            out.push(path, format!("dependency cycle: {name} depends on itself"));
        } else if !seen.insert(name) {
            out.push(path, format!("{name} is listed twice"));
        }
    }
}

fn check_update(spec: &JobSpec, out: &mut InvalidList) {
    let policy = spec.update_policy();
    if policy.parallelism == Amount::Count(0) {
        out.push("update.parallelism", "must be at least 1: use all to update every replica at once");
    }
    if policy.auto_promote && !policy.has_canaries() {
        out.push("update.autoPromote", "there is nothing to promote: set update.canary");
    }
    if policy.healthy_deadline.is_zero() {
        out.push("update.healthyDeadline", "must be above zero");
    }
    if policy.progress_deadline <= policy.min_healthy.unwrap_or(MIN_HEALTHY) {
        out.push("update.progressDeadline", "must be longer than update.minHealthy, which defaults to 10s");
    }
    let rollback = spec.rollback_policy();
    if rollback.parallelism == Amount::Count(0) && policy.parallelism != Amount::Count(0) {
        out.push(
            "update.rollback.parallelism",
            "must be at least 1: use all to roll back every replica at once",
        );
    }
    let Some(path) = policy.overlap_field().or(rollback.start_first.then_some("update.rollback.order"))
    else {
        return;
    };
    let obstacle = if spec.single_instance() {
        "onNodeLoss.singleInstance forbids that".to_owned()
    } else if let Some((port, _)) = spec.host_ports().next().filter(|_| spec.stays_on_node()) {
        format!("both need host port {port} of the same node")
    } else if spec.stays_on_node() && spec.placement.max_per_node == 1 {
        "both need the same node, and placement.maxPerNode is 1".to_owned()
    } else {
        return;
    };
    out.push(
        path,
        format!("a new task can never fit beside the old one: {obstacle}; use stop-first without canaries"),
    );
}
