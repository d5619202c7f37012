//! The order in which assignments are sent and statuses are written when not all can be at once: pure.

use quorate_model::{Task, TaskStatus};
use quorate_state::State;
use quorate_wire::agent::shows_failure;

/// How soon a change must be handled. Fields compare in this order, and the greater value goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Urgency {
    /// False for bulk work, which is whatever a large job does besides repairs.
    is_prompt: bool,
    priority: u8,
    is_small_job: bool,
    is_repair: bool,
}

impl Urgency {
    /// Housekeeping, which goes after all bulk work.
    pub(super) const LOWEST: Self =
        Self { is_prompt: false, priority: 0, is_small_job: false, is_repair: false };
    /// The set that a session needs before anything else can follow. It goes just before bulk work.
    pub(super) const SESSION: Self = Self { is_prompt: true, ..Self::LOWEST };
    /// Ahead of every job.
    pub(super) const HIGHEST: Self = Self { priority: u8::MAX, ..Self::SESSION };

    /// The urgency of a change of the task's assignment.
    pub(super) fn of(view: &State, task: &Task) -> Self {
        Self::new(view, task, false)
    }

    /// The urgency of a new status of the task.
    pub(super) fn of_status(view: &State, task: &Task, status: &TaskStatus) -> Self {
        Self::new(view, task, shows_failure(status))
    }

    /// Whether it must not wait for bulk work.
    pub(super) const fn is_prompt(self) -> bool {
        self.is_prompt
    }

    fn new(view: &State, task: &Task, has_failed: bool) -> Self {
        // The last removals of a purged job, which free its volumes and networks.
        let Some(spec) = view.job(task.job).and_then(|job| job.spec()) else { return Self::SESSION };
        let is_small_job = !spec.kind.defers_replicas();
        let makes_room = task.tracking.preempted_by().is_some();
        let is_repair = has_failed || makes_room || is_replacement(view, task);
        Self { is_prompt: is_small_job || is_repair, priority: spec.priority, is_small_job, is_repair }
    }

    /// The urgency of a large job's routine work.
    #[cfg(test)]
    pub(super) const fn bulk(priority: u8) -> Self {
        Self { priority, ..Self::LOWEST }
    }
}

/// Whether the task is to run in place of an earlier one.
fn is_replacement(view: &State, task: &Task) -> bool {
    let has_predecessor =
        || view.tasks_of_slot(task.job, task.slot).next().is_some_and(|first| first.id < task.id);
    task.is_live() && (task.attempt > 0 || has_predecessor())
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobId, JobKind, JobSpec, JobVersion, Resources, Slot, TaskState};
    use quorate_state::{Command, NewTasks, lab};

    use super::*;

    fn job(lab: &mut lab::Lab, name: &str, replicas: u32, priority: u8) -> JobId {
        lab.job(JobSpec { priority, ..lab::spec(name, JobKind::Service { replicas }).unwrap() }).unwrap()
    }

    /// Places a new task in the job's first slot.
    fn place(lab: &mut lab::Lab, job: JobId) -> Task {
        let groups = vec![NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: lab.now }];
        lab.done(Command::CreateTasks { job, version: JobVersion(1), groups }).unwrap();
        let id = lab.state.tasks_of(job).last().unwrap().id;
        let node = lab.state.nodes().next().unwrap().id;
        lab.done(Command::AssignTasks { placements: vec![(id, node)] }).unwrap();
        Task::clone(lab.state.task(id).unwrap())
    }

    #[test]
    fn repairs_and_small_jobs_go_before_the_bulk_work_of_any_priority() {
        let mut lab = lab::Lab::new();
        lab.node(1, Resources { cpu_millis: 8_000, memory_bytes: 8 << 30 }).unwrap();
        let jobs = [("low", 5_000, 1), ("high", 5_000, 100), ("small", 3, 50)];
        let [low, high, small] = jobs.map(|(name, replicas, priority)| {
            let job = job(&mut lab, name, replicas, priority);
            place(&mut lab, job)
        });
        let [low_start, high_start, small_start] =
            [&low, &high, &small].map(|task| Urgency::of(&lab.state, task));
        let failed = TaskStatus::by_manager(TaskState::Failed, lab.now);
        let low_failure = Urgency::of_status(&lab.state, &low, &failed);
        lab.report(high.id, TaskState::Failed).unwrap();
        let replacement = place(&mut lab, high.job);
        let high_repair = Urgency::of(&lab.state, &replacement);
        let order = [
            Urgency::LOWEST,
            low_start,
            high_start,
            Urgency::SESSION,
            low_failure,
            small_start,
            high_repair,
            Urgency::HIGHEST,
        ];
        assert!(order.is_sorted_by(|earlier, later| earlier < later), "{order:#?}");
        assert!(!high_start.is_prompt() && low_failure.is_prompt());
    }
}
