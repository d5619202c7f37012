//! When a task or a job has failed.
//!
//! The public functions read only fields that every release sends, so a client gets the same answer from any manager.

use std::collections::BTreeSet;

#[cfg(feature = "state")]
use quorate_model::JobStatus;

#[cfg(feature = "state")]
use crate::generated::api::TaskCounts;
use crate::generated::api::{Job, Task, TaskHealth, TaskState};

/// A replica that fails this often while a client waits for it is not expected to come up.
pub const MAX_FAILURES: u32 = 3;

/// What decides [`Job::has_failed`].
#[cfg(feature = "state")]
#[derive(Clone, Copy)]
pub(super) struct Standing {
    pub(super) status: JobStatus,
    pub(super) is_batch: bool,
    pub(super) counts: TaskCounts,
    pub(super) converged: bool,
    pub(super) deployment_failed: bool,
    /// Whether an up-to-date task has failed.
    pub(super) has_failed_task: bool,
    /// Whether the newest up-to-date task of every slot has exited with 0.
    pub(super) exited_cleanly: bool,
}

#[cfg(feature = "state")]
impl Standing {
    /// Whether the job has given up, or has no task left that works. A service that exited with 0 has not failed.
    pub(super) fn has_failed(&self) -> bool {
        // The status decides for a batch, and for a job that is not active. Otherwise the tasks do.
        if self.is_batch || self.status != JobStatus::Active {
            return self.status == JobStatus::Failed;
        }
        let has_given_up = self.counts.given_up > 0;
        let none_may_run = self.counts.running + self.counts.unknown == 0;
        let has_crashed = none_may_run && self.has_failed_task;
        let is_stuck = self.deployment_failed || has_given_up || has_crashed;
        is_stuck && !self.converged && !self.exited_cleanly
    }
}

/// Whether the task has ended without success, and not on request.
#[must_use]
pub fn ended_badly(task: &Task) -> bool {
    matches!(task.state(), TaskState::Failed | TaskState::Rejected | TaskState::Orphaned)
}

/// Whether the task's program runs or has exited.
pub(super) fn has_run(task: &Task) -> bool {
    task.running_since.is_some() || task.exit_code.is_some()
}

/// The rule of [`Task::could_not_start`].
#[must_use]
pub fn could_not_start(task: &Task) -> bool {
    matches!(task.state(), TaskState::Rejected | TaskState::Failed) && !has_run(task)
}

/// Whether a replica crashes repeatedly, or the latest version has failed in a slot that is still not running.
#[must_use]
pub fn keeps_failing(job: &Job, tasks: &[Task]) -> bool {
    let latest = || tasks.iter().filter(|task| task.job_version == job.version);
    let is_up = |task: &&Task| task.state() == TaskState::Running && task.running_since.is_some();
    let running_slots: BTreeSet<u32> = latest().filter(is_up).map(|task| task.slot).collect();
    let crash_loops = job.counts.is_some_and(|counts| counts.crash_looping > 0);
    crash_loops || latest().any(|task| ended_badly(task) && !running_slots.contains(&task.slot))
}

/// The task that shows why the replica of `live` does not come up: `live` itself if it is unhealthy, or the replica's
/// latest failure if it has had [`MAX_FAILURES`] since `revision`. `tasks` are those of the job, including ended ones.
#[must_use]
pub fn broken_replica<'a>(live: &'a Task, tasks: &'a [Task], revision: u64) -> Option<&'a Task> {
    if live.health() == TaskHealth::Unhealthy {
        return Some(live);
    }
    let is_same_replica = |one: &&Task| one.slot == live.slot && one.job_version == live.job_version;
    let failed_since = |one: &&Task| one.revision > revision && ended_badly(one);
    let failed = tasks.iter().filter(is_same_replica).filter(failed_since);
    // Each restart in place was a failure too.
    let failures: u32 = failed.clone().map(|one| one.restarts + 1).sum();
    failed.max_by_key(|one| one.revision).filter(|_| failures >= MAX_FAILURES)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An active service with no task running, and nothing wrong yet.
    fn starting() -> Standing {
        Standing {
            status: JobStatus::Active,
            is_batch: false,
            counts: TaskCounts::default(),
            converged: false,
            deployment_failed: false,
            has_failed_task: false,
            exited_cleanly: false,
        }
    }

    fn task(state: TaskState) -> Task {
        Task { state: state.into(), revision: 10, ..Task::default() }
    }

    #[test]
    fn only_its_status_fails_a_batch_or_a_job_that_is_not_active() {
        let crashed = Standing { has_failed_task: true, ..starting() };
        assert!(!Standing { is_batch: true, ..crashed }.has_failed());
        assert!(!Standing { status: JobStatus::Stopped, ..crashed }.has_failed());
        assert!(Standing { is_batch: true, status: JobStatus::Failed, ..starting() }.has_failed());
    }

    #[test]
    fn a_stuck_service_has_failed_unless_it_converged_or_exited_cleanly() {
        assert!(!starting().has_failed());
        for stuck in [
            Standing { has_failed_task: true, ..starting() },
            Standing { deployment_failed: true, ..starting() },
            Standing {
                counts: TaskCounts { given_up: 1, running: 1, ..TaskCounts::default() },
                ..starting()
            },
        ] {
            assert!(stuck.has_failed());
            assert!(!Standing { converged: true, ..stuck }.has_failed());
            assert!(!Standing { exited_cleanly: true, ..stuck }.has_failed());
        }
    }

    #[test]
    fn a_crash_does_not_fail_a_service_while_another_replica_may_run() {
        let none = TaskCounts::default();
        for counts in [TaskCounts { running: 1, ..none }, TaskCounts { unknown: 1, ..none }] {
            assert!(!Standing { counts, has_failed_task: true, ..starting() }.has_failed());
        }
    }

    #[test]
    fn a_task_that_has_exited_could_start() {
        assert!(could_not_start(&task(TaskState::Rejected)));
        assert!(could_not_start(&task(TaskState::Failed)));
        assert!(!could_not_start(&task(TaskState::Preparing)));
        assert!(!could_not_start(&Task { exit_code: Some(1), ..task(TaskState::Failed) }));
    }

    #[test]
    fn a_replica_is_broken_only_by_its_own_failures_since_the_revision() {
        let live = task(TaskState::Pending);
        let failed = [Task { restarts: MAX_FAILURES - 1, ..task(TaskState::Failed) }];
        assert_eq!(broken_replica(&live, &failed, 9), failed.first());
        assert_eq!(broken_replica(&live, &failed, 10), None);
        assert_eq!(broken_replica(&live, &[task(TaskState::Failed)], 9), None);
        assert_eq!(broken_replica(&Task { slot: 1, ..live }, &failed, 9), None);
    }
}
