//! Task counts of a job.

use std::{iter, sync::Arc};

use quorate_model::{Job, JobStatus, Slot, SlotRole, Task, TaskId, TaskState};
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
    Unknown,
    /// Running and outdated tasks that are not ready.
    Unready,
    GivenUp,
    /// Slots with a task that should run.
    Live,
    /// Slots that have crashed repeatedly and are still being retried.
    CrashLooping,
    /// Slots with exactly one active task, which is ready and up to date.
    Filled,
    /// Other slots with tasks alive.
    Unsettled,
    /// Slots in which an up-to-date task has failed.
    Crashed,
    /// Slots whose newest up-to-date task has exited with 0.
    Exited,
    /// Other slots with an up-to-date task.
    NotExited,
}

/// Sums over the tasks of a job.
///
/// Slots are counted independently, so a tally can be updated from the changed slots alone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally([u32; 15]);

impl Tally {
    /// Counts all tasks of a job.
    #[must_use]
    pub fn of(state: &State, job: &Job) -> Self {
        Self::of_slots(state, job, Slot(0), Slot(u32::MAX))
    }

    /// Counts the tasks of the slots from `first` to `last`.
    #[must_use]
    pub fn of_slots(state: &State, job: &Job, first: Slot, last: Slot) -> Self {
        let mut all = Self::default();
        let mut tasks = state.tasks_of_from(job.id, (first, TaskId(0))).peekable();
        while let Some(slot) = tasks.peek().map(|task| task.slot).filter(|slot| *slot <= last) {
            let of_slot = iter::from_fn(|| tasks.next_if(|task| task.slot == slot));
            all = all.plus(Self::sum(state, job, of_slot));
        }
        all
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
        let mut alive = 0;
        let mut good = 0;
        let mut live = false;
        let mut open = false;
        let mut newest = None;
        let mut crash_looping = false;
        let mut crashed = false;
        let mut newest_current = None;
        for task in tasks {
            if job.is_current(task.version) {
                crashed |= task.status.state.is_failure();
                newest_current = Some(task.status.state);
            }
            let fills_slot = task.is_live() && task.tracking.role != SlotRole::Displaced;
            live |= fills_slot;
            crash_looping |= fills_slot && task.tracking.is_crash_looping();
            open |= task.desired < TaskState::Remove;
            newest = Some(task);
            if task.status.state.is_terminal() {
                continue;
            }
            let lost = state.is_lost(task);
            let place = place(job, task, lost);
            sums.add(place);
            let unready = matches!(place, Sum::Running | Sum::Outdated) && !task.status.is_ready();
            if unready {
                sums.add(Sum::Unready);
            }
            if !lost {
                let failing = unready && job.spec().is_some_and(|spec| spec.update_policy().checks);
                alive += 1;
                good += u32::from(place == Sum::Running && !failing);
            }
        }
        if open && !live && newest.is_some_and(|newest| state.gives_up(job, newest)) {
            sums.add(Sum::GivenUp);
        }
        if live {
            sums.add(Sum::Live);
        }
        if crash_looping {
            sums.add(Sum::CrashLooping);
        }
        if crashed {
            sums.add(Sum::Crashed);
        }
        match newest_current {
            Some(TaskState::Complete) => sums.add(Sum::Exited),
            Some(_) => sums.add(Sum::NotExited),
            None => {}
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

    /// Whether an up-to-date task has failed.
    pub(super) fn has_failed_task(&self) -> bool {
        self.get(Sum::Crashed) > 0
    }

    /// Whether there are up-to-date tasks, and the newest of each slot has exited with 0.
    pub(super) fn has_exited_cleanly(&self) -> bool {
        self.get(Sum::Exited) > 0 && self.get(Sum::NotExited) == 0
    }

    /// The replicas that wait for room without having a task.
    fn deferred(&self, state: &State, job: &Job, desired: u32) -> u32 {
        let defers = job.spec().is_some_and(|spec| spec.kind.defers_replicas());
        if !defers || !state.unmet_dependencies(job).is_empty() {
            return 0;
        }
        desired.saturating_sub(self.get(Sum::Live) + self.get(Sum::GivenUp))
    }

    /// The counts that users see.
    pub(super) fn counts(&self, state: &State, job: &Job, desired: u32) -> pb::TaskCounts {
        let deferred = self.deferred(state, job, desired);
        pb::TaskCounts {
            desired,
            running: self.get(Sum::Running),
            pending: self.get(Sum::Pending) + deferred,
            deferred,
            starting: self.get(Sum::Starting),
            stopping: self.get(Sum::Stopping),
            outdated: self.get(Sum::Outdated),
            succeeded: job.succeeded,
            failed: job.failed,
            given_up: self.get(Sum::GivenUp),
            ready: (self.get(Sum::Running) + self.get(Sum::Outdated)).saturating_sub(self.get(Sum::Unready)),
            unready: self.get(Sum::Unready),
            unknown: self.get(Sum::Unknown),
            crash_looping: self.get(Sum::CrashLooping),
        }
    }

    /// Whether the tasks match the job's newest version.
    ///
    /// An active service needs exactly one ready, up-to-date task per slot and no abandoned replica; a finished or
    /// stopped job must have none. Slot numbers may have gaps, since scaling down can remove any slot.
    pub(super) fn is_settled(&self, job: &Job, desired: u32) -> bool {
        let unsettled = self.get(Sum::Unsettled) > 0;
        match (job.status, job.spec().map(|spec| spec.kind)) {
            (JobStatus::Active, Some(kind)) if !kind.is_batch() => {
                !unsettled && self.get(Sum::Filled) == desired && self.get(Sum::GivenUp) == 0
            }
            (JobStatus::Active, _) => job.spec().is_some_and(|spec| spec.is_template()),
            (JobStatus::Complete | JobStatus::Failed | JobStatus::Stopped | JobStatus::Purging, _) => {
                !unsettled && self.get(Sum::Filled) == 0
            }
        }
    }
}

/// The counter for a non-terminal task.
fn place(job: &Job, task: &Task, lost: bool) -> Sum {
    if !task.is_live() {
        Sum::Stopping
    } else if task.is_unplaced() {
        Sum::Pending
    } else if lost || task.status.unknown {
        Sum::Unknown
    } else if !task.is_up() {
        Sum::Starting
    } else if job.is_current(task.version) {
        Sum::Running
    } else {
        Sum::Outdated
    }
}
