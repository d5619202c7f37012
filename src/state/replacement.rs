//! Decides whether and when a slot without a live task gets a new one.
//!
//! The reconcilers and the API's task counts share this logic, so that the counts predict what will happen.

use std::time::Duration;

use quorate_model::{Job, JobKind, JobSpec, Task, TaskState, TaskStatus, recorded::tasks::has_lost_lease};

use crate::{State, feature::Feature, rollout::SlotHeads};

/// What a slot without a live task gets next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replacement {
    /// Nothing yet: the previous task is still stopping on a reachable node, and the two must not overlap.
    Wait,
    /// A new task without delay, carrying this count of consecutive failures.
    AtOnce(u32),
    /// A replacement, with its attempt number and back-off delay.
    Replace(u32, Duration),
    /// Nothing until the job changes: the policy asks for no restart, or the attempts are exhausted.
    GivenUp,
}

impl State {
    /// Whether the task's node is down.
    #[must_use]
    pub fn is_lost(&self, task: &Task) -> bool {
        task.node.is_some_and(|id| self.down_nodes.contains(&id))
    }

    /// Whether any of a slot's tasks is still stopping, so that a successor must wait. A task on a down node counts
    /// only if it is fenced.
    pub fn is_stopping<'a>(&self, tasks: impl IntoIterator<Item = &'a Task>) -> bool {
        let mut tasks = tasks.into_iter();
        tasks
            .any(|t| !t.is_live() && !t.status.state.is_terminal() && (!self.is_lost(t) || self.is_fenced(t)))
    }

    /// Decides what replaces `newest`, the latest task of a slot without a live task.
    #[must_use]
    pub fn sequel(&self, job: &Job, spec: &JobSpec, newest: &Task) -> Replacement {
        let tasks = self.tasks_of_slot(job.id, newest.slot);
        if self.is_stopping(tasks.map(AsRef::as_ref)) {
            return Replacement::Wait;
        }
        if !job.is_current(newest.version) {
            return Replacement::AtOnce(0);
        }
        self.retry(spec, newest)
    }

    /// Applies the reschedule policy to a task that is no longer live. Never [`Replacement::Wait`].
    #[must_use]
    pub fn retry(&self, spec: &JobSpec, newest: &Task) -> Replacement {
        if self.has(Feature::BatchPolicies) && spec.runs_at_most_once() {
            let drained = self.node_of(newest).is_some_and(|node| node.drain_expired());
            if self.is_lost_work(newest) || (drained && newest.status.state != TaskState::Complete) {
                return Replacement::GivenUp;
            }
        }
        // Losing a node is not the task's fault: no delay, and the failure count is unchanged.
        if self.is_lost_work(newest) {
            return Replacement::AtOnce(newest.attempt);
        }
        if newest.tracking.preempted_by().is_some() && newest.status.state != TaskState::Complete {
            return Replacement::AtOnce(newest.attempt);
        }
        // The leader stopped it, and now needs the slot filled again.
        if newest.desired >= TaskState::Shutdown {
            return Replacement::AtOnce(0);
        }
        let batch = spec.kind.is_batch();
        if batch && newest.status.state == TaskState::Complete {
            return Replacement::AtOnce(0);
        }
        let failure = batch || newest.status.state.is_failure();
        let attempt = if ran_long(newest, spec) { 1 } else { newest.attempt.saturating_add(1) };
        if spec.restart.covers(failure) && spec.reschedule.allows(attempt) {
            Replacement::Replace(attempt, spec.reschedule_delay(attempt))
        } else {
            Replacement::GivenUp
        }
    }

    /// Whether a slot will not be tried again until the job is changed; `newest` is the newest of its tasks, none of
    /// which is live.
    #[must_use]
    pub fn gives_up(&self, job: &Job, newest: &Task) -> bool {
        let Some(spec) = job.spec().filter(|_| job.status.wants_tasks()) else { return false };
        if matches!(spec.kind, JobKind::Batch { .. })
            && (newest.slot.0 >= spec.batch_slots() || self.index_succeeded(job, newest.slot))
        {
            return false;
        }
        let tasks: Vec<&Task> = self.tasks_of_slot(job.id, newest.slot).map(AsRef::as_ref).collect();
        let primary = SlotHeads::of(&tasks).map_or(newest, |heads| heads.primary);
        let retried =
            self.deployment(job).is_some_and(|deployment| primary.changed.0 < deployment.attempt_revision);
        !retried && self.sequel(job, spec, primary) == Replacement::GivenUp
    }

    /// Whether the agent ended a single-instance task because it had lost the leader, which is no fault of the task.
    pub(crate) fn was_fenced(&self, status: &TaskStatus) -> bool {
        self.has(Feature::DisplacedTasks)
            && status.state == TaskState::Failed
            && has_lost_lease(&status.reason)
    }

    fn is_lost_work(&self, task: &Task) -> bool {
        match task.status.state {
            _ if self.was_fenced(&task.status) => true,
            TaskState::Orphaned => true,
            state => !state.is_terminal() && self.is_lost(task),
        }
    }
}

/// Whether the task ran longer than the maximum delay, which resets the failure count.
fn ran_long(task: &Task, spec: &JobSpec) -> bool {
    task.status.running_since.is_some_and(|since| task.status.at.since(since) > spec.reschedule.max_delay)
}
