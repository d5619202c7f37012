//! Decides when a wait is over, from the observed states alone.

use std::time::Duration;

use quorate_base::Mono;
use quorate_model::update::OnFailure;
use quorate_wire::api::{DeploymentStatus, JobStatus, TaskCounts, TaskState};

use super::Goal;
use crate::render::deployment::policy;
use crate::render::job::completions;
use crate::render::progress::Observation;
use crate::render::task::is_restarting;

/// How long a service's tasks must stay up. A task that crashes on start is briefly running too.
pub(crate) const STABLE: Duration = Duration::from_secs(1);
/// How long to wait for unplaceable tasks when nothing else is changing. Long enough for a node to join or
/// report freed capacity.
pub(crate) const UNPLACEABLE: Duration = Duration::from_secs(10);

/// The status of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The job is still converging.
    Pending,
    /// The job has converged and must remain stable for this long.
    Verifying(Duration),
    /// The job has converged, or its canaries await promotion.
    Done,
    /// The job failed.
    Failed,
    /// Another client stopped the job.
    Stopped,
    /// Some replicas have exhausted their retries.
    GivenUp,
    /// Some tasks cannot be placed.
    Unplaced,
}

/// The fields compared between observations. Excludes reasons, which contain countdowns.
#[derive(Debug, PartialEq)]
struct Fingerprint {
    version: u32,
    counts: Option<TaskCounts>,
    tasks: Vec<TaskFingerprint>,
}

#[derive(Debug, PartialEq)]
struct TaskFingerprint {
    id: String,
    state: i32,
    restarts: u32,
    is_up: bool,
}

impl Fingerprint {
    fn of(observed: &Observation) -> Self {
        let tasks = observed.tasks.iter().map(|task| TaskFingerprint {
            id: task.id.clone(),
            state: task.state,
            restarts: task.restarts,
            is_up: task.state() == TaskState::Running && task.running_since.is_some(),
        });
        Self { version: observed.job.version, counts: observed.job.counts, tasks: tasks.collect() }
    }
}

/// Tracks the observations of one wait.
#[derive(Debug)]
pub(crate) struct Judge {
    goal: Goal,
    /// The last observation and when it was first seen.
    last: Option<(Fingerprint, Mono)>,
    /// Whether the job was active when first observed.
    was_active: Option<bool>,
    /// Whether an unfinished update was observed.
    saw_update: bool,
}

impl Judge {
    pub(crate) const fn new(goal: Goal) -> Self {
        Self { goal, last: None, was_active: None, saw_update: false }
    }

    /// Evaluates an observation made at `now`. The first rule that applies decides.
    pub(crate) fn judge(&mut self, observed: &Observation, now: Mono) -> Verdict {
        let job = &observed.job;
        let is_active = job.status() == JobStatus::Active;
        let unchanged_for = self.track_changes(observed, now);
        let was_active = *self.was_active.get_or_insert(is_active);
        self.saw_update |= observed.update().is_some();

        // A purge is over only when the job can no longer be observed.
        if self.goal == Goal::Purged {
            return Verdict::Pending;
        }
        if job.status() == JobStatus::Failed {
            return Verdict::Failed;
        }
        // A job that was stopped from the start is what `stop` waits for, and converges below.
        if job.status() == JobStatus::Stopped && was_active {
            return Verdict::Stopped;
        }
        // These come before convergence, which such a job may never reach.
        let awaits_promotion = self.followed_status(observed) == Some(DeploymentStatus::AwaitingPromotion);
        if awaits_promotion || self.update_tolerated_failures(observed) {
            return Verdict::Done;
        }
        let is_service = completions(job).is_none();
        if is_active && is_service && self.has_reached_goal(observed) {
            return self.verify_service(observed, unchanged_for);
        }
        // A batch or a stopped job has no tasks that must stay up.
        if job.converged {
            return Verdict::Done;
        }
        judge_unconverged(observed, unchanged_for)
    }

    /// Records the observation, and returns for how long the job has looked the same.
    fn track_changes(&mut self, observed: &Observation, now: Mono) -> Duration {
        let fingerprint = Fingerprint::of(observed);
        let since = match &self.last {
            Some((before, since)) if *before == fingerprint => *since,
            _ => now,
        };
        self.last = Some((fingerprint, since));
        now.since(since)
    }

    /// The status of the job's deployment, if its outcome decides this wait.
    fn followed_status(&self, observed: &Observation) -> Option<DeploymentStatus> {
        let followed = observed.deployment().filter(|_| self.goal.follows_deployment());
        followed.map(|deployment| deployment.status())
    }

    /// Whether an update that this wait saw has succeeded although replicas failed. Those may never become ready.
    fn update_tolerated_failures(&self, observed: &Observation) -> bool {
        let Some(deployment) = observed.deployment() else { return false };
        self.saw_update && deployment.status() == DeploymentStatus::Successful && deployment.failed > 0
    }

    fn has_reached_goal(&self, observed: &Observation) -> bool {
        let is_scaled = self.goal == Goal::Scaled && is_scaled_while_blocked(observed);
        observed.job.converged || observed.job.settled || is_scaled
    }

    /// Decides whether a service that has reached its goal has also stayed there for long enough.
    fn verify_service(&self, observed: &Observation, unchanged_for: Duration) -> Verdict {
        // A container that restarts in place leaves its task running, and so its job converged.
        if observed.job.converged && observed.tasks.iter().any(is_restarting) {
            return Verdict::Pending;
        }
        if !observed.wants_tasks() {
            return Verdict::Done;
        }
        if unchanged_for < STABLE {
            return Verdict::Verifying(STABLE - unchanged_for);
        }
        // The leader watches a new job for longer, to catch a program that fails after a moment.
        if self.followed_status(observed) == Some(DeploymentStatus::Running) {
            return Verdict::Verifying(STABLE);
        }
        Verdict::Done
    }
}

/// Decides whether waiting can still help a job that has not converged.
fn judge_unconverged(observed: &Observation, unchanged_for: Duration) -> Verdict {
    if is_progressing(observed) || leader_will_act(observed) {
        return Verdict::Pending;
    }
    // Exhausted retries outweigh a lack of room, because no new node would fix them.
    if observed.gave_up() {
        return if unchanged_for >= STABLE { Verdict::GivenUp } else { Verdict::Pending };
    }
    if observed.lacks_room() && unchanged_for >= UNPLACEABLE {
        return Verdict::Unplaced;
    }
    Verdict::Pending
}

/// Whether the job has the right number of tasks, while a deployment that waits for a user keeps it from converging.
fn is_scaled_while_blocked(observed: &Observation) -> bool {
    use DeploymentStatus::{AwaitingPromotion, Failed, Paused};
    let Some(update) = observed.update() else { return false };
    if !matches!(update.status(), AwaitingPromotion | Failed | Paused) {
        return false;
    }
    let counts = observed.job.counts.unwrap_or_default();
    let has_no_surplus = counts.stopping == 0 && counts.outdated <= counts.desired;
    // The replicas that failed in the update count, because they may never run.
    let has_every_replica = counts.running + counts.outdated + update.failed >= counts.desired;
    has_no_surplus && has_every_replica
}

/// Whether a running update is going to act without any task changing first.
fn leader_will_act(observed: &Observation) -> bool {
    let Some(update) = observed.update().filter(|update| update.status() == DeploymentStatus::Running) else {
        return false;
    };
    let running = observed.job.counts.map_or(0, |counts| counts.running);
    let is_within_min_healthy = running > update.healthy && !update.unplaceable;
    let rolls_back_at_deadline =
        policy(&observed.job).is_some_and(|policy| policy.on_failure == OnFailure::Rollback);
    // The update's own policy decides what becomes of replicas that have exhausted their retries.
    is_within_min_healthy || rolls_back_at_deadline || observed.gave_up()
}

/// Whether any task is making progress.
fn is_progressing(observed: &Observation) -> bool {
    let counts = observed.job.counts.unwrap_or_default();
    let is_starting_or_stopping = counts.starting + counts.stopping > 0;
    let has_placeable_task = observed.unsettled().iter().any(|task| task.placement_failure.is_none());
    is_starting_or_stopping || has_placeable_task
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::job::tests::service;
    use crate::render::task::tests::task;
    use quorate_base::{Clock, Timestamp};
    use quorate_wire::api::{Job, PlacementFailure, Task};

    fn observed(counts: TaskCounts, tasks: Vec<Task>) -> Observation {
        Observation { job: service("web", counts), tasks }
    }

    fn two(running: u32) -> TaskCounts {
        TaskCounts { desired: 2, running, starting: 2 - running, ..TaskCounts::default() }
    }

    fn up() -> Vec<Task> {
        vec![task(1, 0, TaskState::Running), task(2, 1, TaskState::Running)]
    }

    /// Evaluates observations, each at an offset in milliseconds.
    fn verdicts(seen: &[(u64, &Observation)]) -> Vec<Verdict> {
        let start = Clock::manual(Timestamp::EPOCH).monotonic();
        let mut judge = Judge::new(Goal::Settled);
        seen.iter()
            .map(|(millis, observed)| {
                judge.judge(observed, start.saturating_add(Duration::from_millis(*millis)))
            })
            .collect()
    }

    #[test]
    fn a_stable_service_is_done() {
        let settled = observed(two(2), up());
        let left = |millis| Verdict::Verifying(Duration::from_millis(millis));
        let seen = verdicts(&[(0, &settled), (400, &settled), (1000, &settled)]);
        assert_eq!(seen, [left(1000), left(600), Verdict::Done]);
    }

    #[test]
    fn task_changes_reset_the_stability_window() {
        let settled = observed(two(2), up());
        let mut restarted = settled.clone();
        restarted.tasks[1].restarts = 1;
        let mut failed = settled.clone();
        failed.job.counts = Some(TaskCounts { failed: 1, ..two(2) });
        for after in [&restarted, &failed] {
            let seen = verdicts(&[(0, &settled), (900, after), (1100, after), (1900, after)]);
            assert!(matches!(seen[2], Verdict::Verifying(_)), "{seen:?}");
            assert_eq!(seen[3], Verdict::Done);
        }
        let mut restarting = settled.clone();
        restarting.tasks[1].running_since = None;
        let one = observed(two(1), vec![task(1, 0, TaskState::Running), task(2, 1, TaskState::Starting)]);
        for after in [&restarting, &one] {
            let seen = verdicts(&[(0, &settled), (900, after), (60_000, after)]);
            assert_eq!(seen[1..], [Verdict::Pending, Verdict::Pending]);
        }
    }

    #[test]
    fn empty_and_stopped_jobs_finish_immediately() {
        let none = observed(TaskCounts::default(), Vec::new());
        assert_eq!(verdicts(&[(0, &none)]), [Verdict::Done]);
        let job = Job { status: JobStatus::Stopped.into(), ..service("web", TaskCounts::default()) };
        let stopped = Observation { job, tasks: Vec::new() };
        assert_eq!(verdicts(&[(0, &stopped)]), [Verdict::Done]);
        let seen = verdicts(&[(0, &observed(two(1), up())), (50, &stopped)]);
        assert_eq!(seen[1], Verdict::Stopped, "by somebody else: not what was waited for");
    }

    #[test]
    fn replicas_that_gave_up_end_the_wait_unless_something_moves() {
        let counts = TaskCounts { desired: 2, running: 1, given_up: 1, ..TaskCounts::default() };
        let tasks = || vec![task(1, 0, TaskState::Running), task(2, 1, TaskState::Failed)];
        let still = observed(counts, tasks());
        assert_eq!(verdicts(&[(0, &still), (1000, &still)]), [Verdict::Pending, Verdict::GivenUp]);
        let moving = observed(TaskCounts { running: 0, starting: 1, ..counts }, tasks());
        assert_eq!(verdicts(&[(0, &moving), (1000, &moving)]), [Verdict::Pending, Verdict::Pending]);
    }

    #[test]
    fn surplus_tasks_are_not_a_placement_failure() {
        let unplaced =
            Task { placement_failure: Some(PlacementFailure::default()), ..task(2, 1, TaskState::Pending) };
        for (status, desired) in [(JobStatus::Active, 1), (JobStatus::Active, 0), (JobStatus::Stopped, 0)] {
            let counts = TaskCounts { desired, running: desired, pending: 999_999, ..TaskCounts::default() };
            let mut shrinking = observed(counts, vec![unplaced.clone()]);
            shrinking.job.status = status.into();
            shrinking.job.converged = false;
            assert_eq!(verdicts(&[(0, &shrinking), (60_000, &shrinking)])[1], Verdict::Pending);
        }
    }

    #[test]
    fn unplaceable_tasks_end_the_wait_when_nothing_else_changes() {
        let failure = Some(PlacementFailure::default());
        let unplaced = Task { placement_failure: failure, ..task(2, 1, TaskState::Pending) };
        let counts = TaskCounts { desired: 2, running: 1, pending: 1, ..TaskCounts::default() };
        let still = observed(counts, vec![task(1, 0, TaskState::Running), unplaced.clone()]);
        let seen = verdicts(&[(0, &still), (9_900, &still), (10_000, &still)]);
        assert_eq!(seen, [Verdict::Pending, Verdict::Pending, Verdict::Unplaced]);
        let starting = TaskCounts { running: 0, starting: 1, ..counts };
        let moving = observed(starting, vec![task(1, 0, TaskState::Starting), unplaced.clone()]);
        assert_eq!(verdicts(&[(0, &moving), (60_000, &moving)])[1], Verdict::Pending);
        let backing_off = Task { placement_failure: None, ..unplaced };
        let moving = observed(counts, vec![task(1, 0, TaskState::Running), backing_off]);
        assert_eq!(verdicts(&[(0, &moving), (60_000, &moving)])[1], Verdict::Pending);
    }
}
