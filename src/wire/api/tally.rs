//! Task counts of a job.

use std::{iter, sync::Arc};

use quorate_model::{Job, JobKind, JobStatus, Slot, Task, TaskState};
use quorate_state::State;

use crate::generated::api as pb;

/// The counters of a [`Tally`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sum {
    Pending,
    Starting,
    Stopping,
    Running,
    Outdated,
    GivenUp,
    /// Slots with exactly one active task, which is running and up to date.
    Filled,
    /// Other slots with tasks alive.
    Unsettled,
}

/// Sums over the tasks of a job.
///
/// Slots are counted independently, so a tally can be updated from the changed slots alone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally([u32; 8]);

impl Tally {
    /// Counts all tasks of a job.
    #[must_use]
    pub fn of(state: &State, job: &Job) -> Self {
        let (mut all, mut tasks) = (Self::default(), state.tasks_of(job.id).peekable());
        while let Some(slot) = tasks.peek().map(|task| task.slot) {
            let of_slot = iter::from_fn(|| tasks.next_if(|task| task.slot == slot));
            all = all.plus(Self::sum(state, job, of_slot));
        }
        all
    }

    /// Counts the tasks of one slot.
    #[must_use]
    pub fn of_slot(state: &State, job: &Job, slot: Slot) -> Self {
        Self::sum(state, job, state.tasks_of_slot(job.id, slot))
    }

    /// Adds two tallies.
    #[must_use]
    pub fn plus(mut self, other: Self) -> Self {
        self.0.iter_mut().zip(other.0).for_each(|(sum, more)| *sum = sum.saturating_add(more));
        self
    }

    /// Subtracts `part`.
    #[must_use]
    pub fn minus(mut self, part: Self) -> Self {
        self.0.iter_mut().zip(part.0).for_each(|(sum, less)| *sum = sum.saturating_sub(less));
        self
    }

    /// Counts a slot's tasks, given oldest first. Tasks on down nodes neither fill nor block the slot.
    fn sum<'a>(state: &State, job: &Job, tasks: impl Iterator<Item = &'a Arc<Task>>) -> Self {
        let mut sums = Self::default();
        let (mut alive, mut good) = (0, 0);
        let (mut live, mut open, mut newest) = (false, false, None);
        for task in tasks {
            live |= task.is_live();
            open |= task.desired < TaskState::Remove;
            newest = Some(task);
            if task.status.state.is_terminal() {
                continue;
            }
            let place = place(job, task);
            sums.add(place);
            if !state.is_lost(task) {
                alive += 1;
                good += u32::from(place == Sum::Running);
            }
        }
        if open && !live && newest.is_some_and(|newest| state.gives_up(job, newest)) {
            sums.add(Sum::GivenUp);
        }
        match (alive, good) {
            (0, _) => {}
            (1, 1) => sums.add(Sum::Filled),
            _ => sums.add(Sum::Unsettled),
        }
        sums
    }

    fn add(&mut self, place: Sum) {
        self.0[place as usize] += 1;
    }

    fn get(&self, place: Sum) -> u32 {
        self.0[place as usize]
    }

    /// The counts that users see.
    #[must_use]
    pub fn counts(&self, job: &Job) -> pb::TaskCounts {
        pb::TaskCounts {
            desired: desired(job),
            running: self.get(Sum::Running),
            pending: self.get(Sum::Pending),
            starting: self.get(Sum::Starting),
            stopping: self.get(Sum::Stopping),
            outdated: self.get(Sum::Outdated),
            succeeded: job.succeeded,
            failed: job.failed,
            given_up: self.get(Sum::GivenUp),
        }
    }

    /// Whether the job has converged on its newest version.
    ///
    /// An active service needs exactly one running, up-to-date task per slot and no abandoned replica; a finished or
    /// stopped job must have none. Slot numbers may have gaps, since scaling down can remove any slot.
    #[must_use]
    pub fn is_converged(&self, job: &Job) -> bool {
        let unsettled = self.get(Sum::Unsettled) > 0;
        match (job.status, job.spec().map(|spec| spec.kind)) {
            (JobStatus::Active, Some(JobKind::Service { replicas })) => {
                !unsettled && self.get(Sum::Filled) == replicas && self.get(Sum::GivenUp) == 0
            }
            (JobStatus::Active, _) => false,
            (JobStatus::Complete | JobStatus::Failed | JobStatus::Stopped | JobStatus::Purging, _) => {
                !unsettled && self.get(Sum::Filled) == 0
            }
        }
    }
}

/// The counter for a non-terminal task.
fn place(job: &Job, task: &Task) -> Sum {
    if !task.is_live() {
        Sum::Stopping
    } else if task.is_unplaced() {
        Sum::Pending
    } else if !task.is_up() {
        Sum::Starting
    } else if job.is_current(task.version) {
        Sum::Running
    } else {
        Sum::Outdated
    }
}

/// The number of tasks that should be running now.
fn desired(job: &Job) -> u32 {
    match job.spec().map(|spec| spec.kind) {
        Some(JobKind::Service { replicas }) if job.status.wants_tasks() => replicas,
        Some(JobKind::Batch { completions, parallelism }) if job.status.wants_tasks() => {
            completions.saturating_sub(job.succeeded).min(parallelism)
        }
        _ => 0,
    }
}
