//! Decides when a wait is over, from the observed states alone.

use std::time::Duration;

use quorate_base::Mono;
use quorate_model::update::OnFailure;
use quorate_wire::api::{DeploymentStatus, JobStatus, TaskState};

use super::Goal;
use crate::render::deployment::policy;
use crate::render::job::completions;
use crate::render::progress::Observation;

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
type Shape = (u32, Option<quorate_wire::api::TaskCounts>, Vec<(String, i32, u32, bool)>);

/// Tracks the observations of one wait.
#[derive(Debug)]
pub(crate) struct Judge {
    goal: Goal,
    /// The last observation and when it was first seen.
    same: Option<(Shape, Mono)>,
    /// Whether the job was active when first observed.
    wanted: Option<bool>,
    /// Whether an unfinished update was observed.
    updating: bool,
    /// How long the tasks of a service must stay up.
    stable: Duration,
    /// Whether a service may end with exit code 0.
    may_exit: bool,
}

impl Judge {
    pub(crate) const fn new(goal: Goal) -> Self {
        Self { goal, same: None, wanted: None, updating: false, stable: STABLE, may_exit: false }
    }

    pub(crate) fn with(self, stable: Duration, may_exit: bool) -> Self {
        Self { stable, may_exit, ..self }
    }

    /// Whether the service may end, and all its replicas have done so successfully.
    pub(crate) fn has_exited(&self, observed: &Observation) -> bool {
        let since = observed.deployment().map_or(0, |deployment| deployment.version);
        let mut last = crate::render::task::last_of_idle_slots(&observed.tasks);
        last.retain(|task| task.state() == TaskState::Complete && task.job_version >= since);
        self.may_exit && last.len() >= observed.job.counts.map_or(0, |counts| counts.desired).max(1) as usize
    }

    /// Evaluates an observation made at `now`.
    pub(crate) fn judge(&mut self, observed: &Observation, now: Mono) -> Verdict {
        let shape = shape(observed);
        let since = match &self.same {
            Some((before, since)) if *before == shape => *since,
            _ => now,
        };
        self.same = Some((shape, since));
        let unmoved = now.since(since);
        let job = &observed.job;
        let wanted = *self.wanted.get_or_insert(job.status() == JobStatus::Active);
        let deployment = observed.deployment().map(|deployment| deployment.status());
        let reached =
            job.converged || job.settled || (self.goal == Goal::Scaled && scaled_while_held(observed));
        self.updating |= observed.update().is_some();
        // The replicas whose failure the update tolerated may never become ready.
        let tolerated = self.updating
            && observed
                .deployment()
                .is_some_and(|one| one.status() == DeploymentStatus::Successful && one.failed > 0);
        let awaits_leader = self.goal.follows_deployment()
            && !self.stable.is_zero()
            && deployment == Some(DeploymentStatus::Running);
        match job.status() {
            _ if self.goal == Goal::Purged => Verdict::Pending,
            JobStatus::Failed => Verdict::Failed,
            JobStatus::Stopped if wanted => Verdict::Stopped,
            _ if self.goal.follows_deployment()
                && deployment == Some(DeploymentStatus::AwaitingPromotion) =>
            {
                Verdict::Done
            }
            _ if tolerated => Verdict::Done,
            JobStatus::Active if completions(job).is_none() && reached => {
                match self.stable.checked_sub(unmoved) {
                    _ if job.converged && observed.tasks.iter().any(crate::render::task::is_restarting) => {
                        Verdict::Pending
                    }
                    Some(left) if !left.is_zero() && observed.wants_tasks() => Verdict::Verifying(left),
                    // The leader watches a new job for longer, to catch a program that fails after a moment.
                    _ if awaits_leader && observed.wants_tasks() => Verdict::Verifying(self.stable),
                    _ => Verdict::Done,
                }
            }
            _ if job.converged => Verdict::Done,
            _ if moving(observed) || leader_decides(observed) => Verdict::Pending,
            _ if observed.gave_up() && unmoved >= STABLE => Verdict::GivenUp,
            _ if !observed.gave_up() && observed.lacks_room() && unmoved >= UNPLACEABLE => Verdict::Unplaced,
            _ => Verdict::Pending,
        }
    }
}

/// Whether the job has the right number of tasks, while a deployment that waits for a user keeps it from converging.
fn scaled_while_held(observed: &Observation) -> bool {
    use DeploymentStatus::{AwaitingPromotion, Failed, Paused};
    let counts = observed.job.counts.unwrap_or_default();
    observed.update().is_some_and(|update| {
        matches!(update.status(), AwaitingPromotion | Failed | Paused)
            && counts.stopping == 0
            && counts.outdated <= counts.desired
            && counts.running + counts.outdated + update.failed >= counts.desired
    })
}

/// Whether a running update is going to act without any task changing first: new tasks are still within `minHealthy`,
/// or a deadline will roll it back.
fn leader_decides(observed: &Observation) -> bool {
    let running = observed.job.counts.map_or(0, |counts| counts.running);
    observed.update().is_some_and(|update| {
        let rolls_back = policy(&observed.job).is_some_and(|policy| policy.on_failure == OnFailure::Rollback);
        update.status() == DeploymentStatus::Running
            && ((running > update.healthy && !update.unplaceable) || rolls_back || observed.gave_up())
    })
}

/// Whether any task is making progress.
fn moving(observed: &Observation) -> bool {
    let counts = observed.job.counts.unwrap_or_default();
    counts.starting + counts.stopping > 0
        || observed.unsettled().iter().any(|task| task.placement_failure.is_none())
}

fn shape(observed: &Observation) -> Shape {
    let tasks = observed.tasks.iter().map(|task| {
        let up = task.state() == TaskState::Running && task.running_since.is_some();
        (task.id.clone(), task.state, task.restarts, up)
    });
    (observed.job.version, observed.job.counts, tasks.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::job::tests::service;
    use crate::render::task::tests::task;
    use quorate_base::{Clock, Timestamp};
    use quorate_wire::api::{Job, PlacementFailure, Task, TaskCounts};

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
