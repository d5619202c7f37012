//! Follows the replicas of a job until each has exited once.

use std::collections::BTreeMap;

use super::{has_ended, is_one_shot};
use crate::generated::api::{Job, JobStatus, Task, TaskEvent, TaskEventKind, TaskState};

/// What a shell adds to the number of the signal that ended a program.
const SIGNAL_BASE: i32 = 128;

/// Which exits count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Since {
    /// The next one of a replica that runs, and the last one of a replica that does not.
    LastStart,
    /// Only those that come after the first observation.
    Now,
    /// The first one of the tasks of this version or a later one.
    Version(u32),
}

/// How a replica has exited.
#[derive(Clone, Debug, PartialEq)]
pub struct Exit {
    /// Its task.
    pub task: Task,
    /// `None` if it could not start, or its node was lost.
    pub code: Option<i32>,
}

/// The task that a slot waits for.
#[derive(Debug)]
struct Followed {
    id: String,
    /// Its exits that do not count.
    earlier_exits: u32,
}

/// The exits of one job's replicas.
#[derive(Debug)]
pub struct Exits {
    since: Since,
    followed: BTreeMap<u32, Followed>,
    exited: BTreeMap<u32, Exit>,
}

impl Exits {
    /// Has seen nothing yet.
    #[must_use]
    pub const fn new(since: Since) -> Self {
        Self { since, followed: BTreeMap::new(), exited: BTreeMap::new() }
    }

    /// Takes in the job's tasks, including the ended ones, in the order of a listing.
    pub fn observe(&mut self, job: &Job, tasks: &[Task]) {
        // A task is deleted at once when its slot is closed, so its exit is never seen.
        self.followed.retain(|_, followed| tasks.iter().any(|task| task.id == followed.id));
        let newest: BTreeMap<u32, &Task> = tasks.iter().map(|task| (task.slot, task)).collect();
        for (slot, task) in newest {
            if !self.followed.contains_key(&slot) && self.counts(job, task) {
                let earlier_exits = self.earlier_exits(task);
                self.followed.insert(slot, Followed { id: task.id.clone(), earlier_exits });
            }
        }
        for task in tasks {
            let Some(followed) = self.followed.get(&task.slot).filter(|one| one.id == task.id) else {
                continue;
            };
            let exits = (task.restarts + u32::from(has_ended(task))).saturating_sub(followed.earlier_exits);
            if exits > 0 {
                let exit = || Exit { task: task.clone(), code: first_code(task, exits) };
                self.exited.entry(task.slot).or_insert_with(exit);
            }
        }
    }

    fn counts(&self, job: &Job, task: &Task) -> bool {
        let was_stopped = task.desired_state() >= TaskState::Shutdown;
        // Such a task is left over from the run before the one that is about to start.
        let is_left_over = job.status() == JobStatus::Active && (was_stopped || !job.waiting_for.is_empty());
        match self.since {
            Since::LastStart => !(has_ended(task) && is_left_over),
            Since::Now => !has_ended(task),
            Since::Version(version) => task.job_version >= version,
        }
    }

    fn earlier_exits(&self, task: &Task) -> u32 {
        let awaits_restart = !has_ended(task) && task.running_since.is_none();
        match self.since {
            Since::LastStart if awaits_restart => task.restarts.saturating_sub(1),
            Since::LastStart | Since::Now => task.restarts,
            Since::Version(_) => 0,
        }
    }

    /// The exits so far, by slot.
    pub fn seen(&self) -> impl Iterator<Item = &Exit> {
        self.exited.values()
    }

    /// Whether no further exit is to be expected of the job, as it was last observed.
    #[must_use]
    pub fn is_complete(&self, job: &Job) -> bool {
        let have_all_exited = self.followed.keys().all(|slot| self.exited.contains_key(slot));
        let has_every_replica = self.exited.len() >= job.counts.map_or(0, |counts| counts.desired) as usize;
        // A one-shot job may need more completions than it has slots.
        let has_more_work = is_one_shot(job) && self.seen().all(|exit| exit.code == Some(0));
        have_all_exited && (job.status() != JobStatus::Active || (has_every_replica && !has_more_work))
    }
}

/// The code of the first of a task's last `exits`. A quick restart must not hide it behind a later success.
fn first_code(task: &Task, exits: u32) -> Option<i32> {
    if exits == 1 {
        // The code of an earlier run stays on a task that was lost.
        return task.exit_code.filter(|_| task.state() != TaskState::Orphaned);
    }
    let code = |event: &TaskEvent| match event.kind() {
        TaskEventKind::Exited | TaskEventKind::OutOfMemory => event.code,
        TaskEventKind::Killed => event.code.map(|signal| signal.saturating_add(SIGNAL_BASE)),
        _ => None,
    };
    task.events.iter().rev().filter_map(code).take(exits as usize).last().or(task.exit_code)
}
