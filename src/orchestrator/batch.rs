//! Reconciles batch jobs.
//!
//! A batch has one slot per parallel task, and each slot runs tasks in sequence until enough have succeeded. The
//! job counts its successes, so finished tasks can be deleted. An indexed batch has one slot per completion instead.

use std::{collections::BTreeSet, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobKind, JobSpec, JobStatus, Slot, Task, TaskId, TaskState};
use quorate_scheduler::Relocation;
use quorate_state::{Command, State, one_shot};

use crate::{
    Outcome, Reconciler, Tick,
    bounds::{self, NewTask},
    deferral,
    restart::{self, Next},
    slot::{self, SlotTasks, abandon_at, ends_at_once, is_current, is_draining, is_evicted},
    successors::{RECHECK_INTERVAL, can_run_elsewhere},
    victims::victims,
};

/// How often a job that waits for another run is reconciled.
pub(crate) const RECHECK: Duration = Duration::from_millis(100);
/// The same for a one-shot that waits for standby copies, whose updates touch no job.
const COPY_RECHECK: Duration = Duration::from_millis(500);

/// Starts and retries batch tasks, and marks the job complete or failed.
pub(crate) struct Batch;

impl Reconciler for Batch {
    fn name(&self) -> &'static str {
        "batch"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let mut outcome = Outcome::default();
        for job in tick.jobs(view).filter(|job| job.status.wants_tasks()) {
            let Some(spec) = job.spec() else { continue };
            let JobKind::Batch { completions, parallelism } = spec.kind else { continue };
            if job.succeeded >= completions {
                let now = tick.moment(view);
                if one_shot::awaited_copies(view, job, now).is_empty() {
                    outcome.commands.push(ended(job, JobStatus::Complete));
                } else {
                    outcome.wake_job(job.id, now.saturating_add(COPY_RECHECK));
                }
                continue;
            }
            if !may_run(view, job, tick.moment(view), &mut outcome) {
                continue;
            }
            if !view.unmet_dependencies(job).is_empty() {
                stop_tasks(view, job, &mut outcome);
                continue;
            }
            let wanted = parallelism.min(completions - job.succeeded) as usize;
            let tasks = slot::tasks(view, job.id);
            let slots: Vec<SlotTasks<'_>> = slot::slots(&tasks).collect();
            let abandoned = abandoned(view, tick, spec, &tasks, &mut outcome);
            let batch = BatchPlan {
                view,
                tick,
                job,
                spec,
                now: tick.moment(view),
                width: spec.batch_slots(),
                abandoned,
            };
            outcome.commands.extend(batch.plan(&slots, wanted));
        }
        outcome
    }
}

/// The tasks of down nodes that are given up now. One may still be working, so it is given up only for a replacement that
/// can start, or because its node is being drained.
fn abandoned(
    view: &State,
    tick: &Tick<'_>,
    spec: &JobSpec,
    tasks: &[&Task],
    outcome: &mut Outcome,
) -> BTreeSet<TaskId> {
    let now = tick.moment(view);
    let mut relocation = Relocation::avoiding(view, tick.suspected);
    let mut has_room = true;
    let mut found = BTreeSet::new();
    for task in tasks.iter().filter(|task| task.is_live()) {
        let Some(mut due) = abandon_at(view, spec, task) else { continue };
        let needs_replacement_first = !is_draining(view, task);
        if needs_replacement_first && due <= now {
            if let Some(fenced_at) = tick.fenced_at(view, task) {
                due = fenced_at;
            } else if view.is_bound_to_node(task) {
                continue;
            } else if !has_room || !can_run_elsewhere(view, tick, &mut relocation, task) {
                // The other tasks need the same room.
                has_room = false;
                due = now.saturating_add(RECHECK_INTERVAL);
            }
        }
        if due <= now {
            found.insert(task.id);
        } else {
            outcome.wake_job(task.job, due);
        }
    }
    found
}

/// Whether a batch may have tasks now. Fails it at its deadline.
pub(crate) fn may_run(view: &State, job: &Job, now: Timestamp, outcome: &mut Outcome) -> bool {
    if job.spec().is_some_and(|spec| spec.is_template()) {
        // An earlier version may have been a plain batch.
        stop_tasks(view, job, outcome);
        return false;
    }
    if let Some(deadline) = view.deadline_of(job).filter(|_| job.status.wants_tasks()) {
        if deadline <= now {
            outcome.commands.push(ended(job, JobStatus::Failed));
            return false;
        }
        outcome.wake_job(job.id, deadline);
    }
    let waits = view.awaited_run(job).is_some();
    if waits {
        outcome.wake_job(job.id, now.saturating_add(RECHECK));
    }
    !waits
}

fn stop_tasks(view: &State, job: &Job, outcome: &mut Outcome) {
    let live: Vec<TaskId> = view.tasks_of(job.id).filter(|task| task.is_live()).map(|task| task.id).collect();
    outcome.commands.extend(bounds::desire(TaskState::Shutdown, &live));
}

pub(crate) fn ended(job: &Job, status: JobStatus) -> Command {
    Command::SetJobStatus { job: job.id, version: job.version, status }
}

struct BatchPlan<'a> {
    view: &'a State,
    tick: &'a Tick<'a>,
    job: &'a Job,
    spec: &'a JobSpec,
    now: Timestamp,
    /// The number of slots.
    width: u32,
    abandoned: BTreeSet<TaskId>,
}

/// What a pass does about the slots without a useful task.
struct Starts {
    new_tasks: Vec<NewTask>,
    /// Whether a slot's successor must wait for its previous task.
    any_waits: bool,
}

impl BatchPlan<'_> {
    fn plan(&self, slots: &[SlotTasks<'_>], wanted: usize) -> Vec<Command> {
        let is_open =
            |slot: &SlotTasks<'_>| slot.id.0 < self.width && !self.view.index_succeeded(self.job, slot.id);
        let (open, closed): (Vec<_>, Vec<_>) = slots.iter().copied().partition(is_open);
        let occupied = open.iter().copied().filter(|slot| slot.live().is_some());
        let (useful, useless): (Vec<_>, Vec<_>) = occupied.partition(|slot| self.is_useful(slot));
        let surplus = victims(self.view, self.tick, &useful, useful.len().saturating_sub(wanted), false);
        let kept = useful.len() - surplus.len();
        let starts = self.starts(&open, wanted.saturating_sub(kept));

        let close = live_tasks(closed.iter());
        let stop = live_tasks(useless.iter().chain(useful.iter().filter(|slot| surplus.contains(&slot.id))));
        let mut commands: Vec<Command> = bounds::desire(TaskState::Remove, &close).collect();
        commands.extend(bounds::desire(TaskState::Shutdown, &stop));
        let every_slot_gave_up = kept == 0 && starts.new_tasks.is_empty() && !starts.any_waits;
        if every_slot_gave_up {
            commands.push(ended(self.job, JobStatus::Failed));
        }
        commands.extend(bounds::create(self.job.id, self.job.version, starts.new_tasks));
        commands
    }

    /// Whether the slot has a task that counts towards the parallelism.
    fn is_useful(&self, slot: &SlotTasks<'_>) -> bool {
        let Some(live) = slot.live() else { return false };
        // A task that may not run twice cannot be replaced, so it waits for its node.
        let is_given_up = self.abandoned.contains(&live.id) && !self.spec.runs_at_most_once();
        is_current(self.job, live) && !is_evicted(self.view, live) && !is_given_up
    }

    /// Up to `count` new tasks, in the lowest free slots.
    fn starts(&self, open: &[SlotTasks<'_>], count: usize) -> Starts {
        let mut new_tasks = Vec::new();
        let mut waiting = 0;
        for slot in open.iter().filter(|slot| !self.is_useful(slot)) {
            match self.next(slot) {
                Next::Start(new_task) => new_tasks.push(new_task),
                Next::Wait => waiting += 1,
                Next::GivenUp => {}
            }
        }
        // An indexed batch has spare slots, so stopping tasks must be counted against its parallelism.
        let count = if self.spec.job_options.indexed { count.saturating_sub(waiting) } else { count };
        let used: BTreeSet<Slot> = open.iter().map(|slot| slot.id).collect();
        let unused = self.view.open_indexes(self.job.id, self.width).filter(|slot| !used.contains(slot));
        let allowance = deferral::allowance(self.view, self.tick, self.job, self.job.version, count);
        // Only unused slots are deferred. The others have had room, and may be bound to their node.
        new_tasks.extend(unused.map(NewTask::first).take(allowance.saturating_sub(new_tasks.len())));
        new_tasks.sort_unstable();
        new_tasks.truncate(count);
        Starts { new_tasks, any_waits: waiting > 0 }
    }

    /// The next step for a slot without a useful task. If it has a live one, this pass stops that.
    fn next(&self, slot: &SlotTasks<'_>) -> Next {
        // Other batches replace a task that a user or the leader has stopped. A one-off command must not be repeated.
        let may_have_run = slot.tasks.iter().any(|task| task.node.is_some());
        if self.spec.task_options.one_off.is_some() && may_have_run {
            let has_ended = slot.live().is_none() && !slot.is_stopping(self.view);
            return if has_ended { Next::GivenUp } else { Next::Wait };
        }
        let Some(live) = slot.live() else {
            return restart::next(self.view, self.job, self.spec, slot, self.now);
        };
        let is_freed_at_once = ends_at_once(self.view, live) && !slot.is_stopping(self.view);
        if !is_freed_at_once || self.spec.runs_at_most_once() {
            return Next::Wait;
        }
        // The task is not to blame, so no attempt is used. A new version starts its own count.
        let attempt = if is_current(self.job, live) { live.attempt } else { 0 };
        Next::Start(NewTask { slot: slot.id, attempt, not_before: Timestamp::EPOCH })
    }
}

fn live_tasks<'a>(slots: impl Iterator<Item = &'a SlotTasks<'a>>) -> Vec<TaskId> {
    slots.flat_map(|slot| slot.tasks.iter().filter(|task| task.is_live()).map(|task| task.id)).collect()
}
