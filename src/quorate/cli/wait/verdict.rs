//! Decides when a wait is over. The cluster says whether a service is well; this adds the command's goal and its patience.

use std::time::Duration;

use quorate_base::Mono;
use quorate_wire::api::verdict::reason;
use quorate_wire::api::{
    DeploymentStatus, JobStatus, ServiceVerdict, StackServiceStatus, TaskCounts, TaskState,
};

use super::Goal;
use crate::render::job::completions;
use crate::render::progress::Observation;

/// How long a job that cannot become healthy must look the same before the wait ends. The leader may be about to act.
const SETTLING: Duration = Duration::from_secs(1);
/// How long to wait for unplaceable tasks when nothing else is changing. Long enough for a node to join or
/// report freed capacity.
pub(crate) const UNPLACEABLE: Duration = Duration::from_secs(10);

/// The status of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The job is still converging.
    Pending,
    /// The job has its tasks, and they must stay up for a moment.
    Verifying,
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
    /// Whether a running deployment was observed. Its outcome then outweighs earlier crashes.
    saw_deployment: bool,
}

impl Judge {
    pub(crate) const fn new(goal: Goal) -> Self {
        Self { goal, last: None, was_active: None, saw_deployment: false }
    }

    /// Evaluates an observation made at `now`, and the cluster's verdict on it. The first rule that applies decides.
    pub(crate) fn judge(
        &mut self,
        observed: &Observation,
        status: &StackServiceStatus,
        now: Mono,
    ) -> Verdict {
        let job = &observed.job;
        let is_active = job.status() == JobStatus::Active;
        let unchanged_for = self.track_changes(observed, now);
        let was_active = *self.was_active.get_or_insert(is_active);
        self.saw_deployment |=
            observed.deployment().is_some_and(|one| one.status() == DeploymentStatus::Running);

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
        // A batch or a stopped job has no tasks that must stay up.
        let is_service = is_active && completions(job).is_none();
        let of_service = is_service.then(|| self.judge_service(observed, status, unchanged_for));
        match of_service {
            Some(Some(verdict)) => verdict,
            None if job.converged => Verdict::Done,
            Some(None) | None => judge_unconverged(observed, status, unchanged_for),
        }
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

    /// `None` if the service has not reached the goal.
    fn judge_service(
        &self,
        observed: &Observation,
        status: &StackServiceStatus,
        unchanged_for: Duration,
    ) -> Option<Verdict> {
        use ServiceVerdict::{Completed, Failed, Healthy, Paused, Progressing, Started, Stopped};
        let job = &observed.job;
        let has_its_tasks = job.converged || job.settled;
        let followed = observed.deployment().filter(|_| self.goal.follows_deployment());
        let followed = followed.map(|deployment| deployment.status());
        // An update keeps a job from being healthy, but not from being scaled.
        let is_scaled_beside_update = self.goal == Goal::Scaled
            && observed.update().is_some()
            && (job.settled || is_scaled_while_blocked(observed));
        let is_crash_looping = job.counts.is_some_and(|counts| counts.crash_looping > 0);
        match status.verdict() {
            // The leader watches a new job for longer, to catch a program that fails after its first check.
            Healthy if followed == Some(DeploymentStatus::Running) => Some(Verdict::Verifying),
            // A replica in a crash loop is up now and then.
            Healthy if is_crash_looping && !self.saw_deployment => None,
            Healthy => Some(Verdict::Done),
            _ if followed == Some(DeploymentStatus::AwaitingPromotion) => Some(Verdict::Done),
            // The follower of the deployment reports a rollback as the command's failure.
            Failed if has_its_tasks && status.reason == reason::ROLLED_BACK => Some(Verdict::Done),
            Completed | Paused | Stopped if has_its_tasks => Some(Verdict::Done),
            _ if is_scaled_beside_update && unchanged_for >= SETTLING => Some(Verdict::Done),
            _ if is_scaled_beside_update => Some(Verdict::Verifying),
            Progressing | Started if has_its_tasks && status.reason.is_empty() => Some(Verdict::Verifying),
            _ => None,
        }
    }
}

/// Decides whether waiting can still help a job that has not converged.
fn judge_unconverged(
    observed: &Observation,
    status: &StackServiceStatus,
    unchanged_for: Duration,
) -> Verdict {
    // The policy of an update decides what becomes of replicas that have exhausted their retries.
    let is_left_to_update = observed.gave_up()
        && observed.update().is_some_and(|update| update.status() == DeploymentStatus::Running);
    if is_progressing(observed) || status.updating || is_left_to_update {
        return Verdict::Pending;
    }
    // Exhausted retries outweigh a lack of room, because no new node would fix them.
    if observed.gave_up() {
        return if unchanged_for >= SETTLING { Verdict::GivenUp } else { Verdict::Pending };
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
    use quorate_wire::api::{Job, PlacementFailure, Task, verdict};
    use quorate_wire::common::timestamp;

    fn observed(counts: TaskCounts, tasks: Vec<Task>) -> Observation {
        Observation { job: service("web", counts), tasks }
    }

    fn two(running: u32) -> TaskCounts {
        TaskCounts { desired: 2, running, starting: 2 - running, ..TaskCounts::default() }
    }

    fn up() -> Vec<Task> {
        vec![task(1, 0, TaskState::Running), task(2, 1, TaskState::Running)]
    }

    /// The cluster's verdict, if the running tasks have been up for `millis`.
    fn status_after(observed: &Observation, millis: u64) -> StackServiceStatus {
        let mut tasks = observed.tasks.clone();
        for since in tasks.iter_mut().filter_map(|task| task.running_since.as_mut()) {
            *since = timestamp(Timestamp::EPOCH);
        }
        let now = Timestamp::from_millis(millis);
        verdict::of_job((observed.job.clone(), tasks), observed.job.revision, now).unwrap_or_default()
    }

    /// Evaluates observations, each at an offset in milliseconds.
    fn verdicts(seen: &[(u64, &Observation)]) -> Vec<Verdict> {
        let start = Clock::manual(Timestamp::EPOCH).monotonic();
        let mut judge = Judge::new(Goal::Settled);
        seen.iter()
            .map(|(millis, observed)| {
                let (first_seen, _) = seen.iter().find(|(_, earlier)| earlier == observed).unwrap();
                let status = status_after(observed, millis - first_seen);
                judge.judge(observed, &status, start.saturating_add(Duration::from_millis(*millis)))
            })
            .collect()
    }

    #[test]
    fn the_cluster_decides_whether_a_converged_service_is_done() {
        let now = Clock::manual(Timestamp::EPOCH).monotonic();
        for (verdict, reason, expected) in [
            (ServiceVerdict::Healthy, "", Verdict::Done),
            (ServiceVerdict::Started, "", Verdict::Verifying),
            (ServiceVerdict::Started, reason::RESTARTING, Verdict::Pending),
            (ServiceVerdict::Failed, reason::UNHEALTHY, Verdict::Pending),
            (ServiceVerdict::Failed, reason::ROLLED_BACK, Verdict::Done),
        ] {
            let status =
                StackServiceStatus { verdict: verdict.into(), reason: reason.into(), ..Default::default() };
            let found = Judge::new(Goal::Settled).judge(&observed(two(2), up()), &status, now);
            assert_eq!(found, expected, "{verdict:?} {reason}");
        }
    }

    #[test]
    fn a_container_that_restarts_in_place_keeps_the_wait_open() {
        let settled = observed(two(2), up());
        let mut restarting = settled.clone();
        restarting.tasks[1].running_since = None;
        restarting.tasks[1].restarts = 1;
        let seen =
            verdicts(&[(0, &restarting), (60_000, &restarting), (60_001, &settled), (60_501, &settled)]);
        assert_eq!(seen, [Verdict::Pending, Verdict::Pending, Verdict::Verifying, Verdict::Done]);
    }

    #[test]
    fn a_job_is_not_done_between_two_crashes() {
        let mut looping = observed(TaskCounts { crash_looping: 1, ..two(2) }, up());
        looping.job.converged = true;
        assert_eq!(verdicts(&[(0, &looping), (5000, &looping)])[1], Verdict::Pending);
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
