//! Services at cluster version 1, which has no deployments. This is used only until all managers are upgraded.

mod rollout;

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobSpec, Slot, Task, TaskId, TaskState};
use quorate_state::{Command, State};

use self::rollout::RolloutProgress;
use crate::{
    Outcome, Tick,
    bounds::{self, MAX_PASS, NewTask},
    restart::{self, Next},
    slot::{self, SlotTasks, ends_at_once, is_current, is_lost},
    victims::victims,
};

pub(super) fn reconcile(view: &State, job: &Job, spec: &JobSpec, now: Timestamp, outcome: &mut Outcome) {
    let tasks = slot::tasks(view, job.id);
    let mut plan = Plan::new(view, job, spec, now);
    plan.make(&slot::slots(&tasks).collect::<Vec<_>>(), spec.kind.width());
    plan.wake.into_iter().for_each(|at| outcome.wake_job(job.id, at));
    outcome.commands.extend(plan.commands());
}

/// The planned changes to one service.
struct Plan<'a> {
    view: &'a State,
    job: &'a Job,
    spec: &'a JobSpec,
    now: Timestamp,
    close: Vec<TaskId>,
    stop: Vec<TaskId>,
    new_tasks: Vec<NewTask>,
    /// When the rollout can continue without a state change.
    wake: Option<Timestamp>,
}

impl<'a> Plan<'a> {
    fn new(view: &'a State, job: &'a Job, spec: &'a JobSpec, now: Timestamp) -> Self {
        let close = Vec::new();
        let stop = Vec::new();
        let new_tasks = Vec::new();
        Self { view, job, spec, now, close, stop, new_tasks, wake: None }
    }

    fn make(&mut self, slots: &[SlotTasks<'_>], replicas: u32) {
        let open: Vec<SlotTasks<'_>> = slots.iter().filter(|s| s.is_open()).copied().collect();
        let surplus = open.len().saturating_sub(replicas as usize);
        let closing = victims(self.view, &Tick::full(self.now), &open, surplus, true);
        let (closed, kept): (Vec<_>, Vec<_>) = open.into_iter().partition(|s| closing.contains(&s.id));
        for slot in closed {
            self.close.extend(slot.tasks.iter().filter(|t| t.desired < TaskState::Remove).map(|t| t.id));
        }
        self.keep(&kept, replicas);
        let missing = (replicas as usize).saturating_sub(kept.len());
        self.open(slots, missing.min(MAX_PASS));
    }

    /// Reconciles the slots that remain.
    fn keep(&mut self, slots: &[SlotTasks<'_>], replicas: u32) {
        let next: Vec<Option<Next>> = slots.iter().map(|slot| self.next(slot)).collect();
        let progress = RolloutProgress { view: self.view, job: self.job, now: self.now };
        let unavailable = progress.unavailable(slots.iter().zip(next.iter().copied()));
        let mut stale = Vec::new();
        for (slot, next) in slots.iter().zip(next) {
            if let Some(Next::Start(new_task)) = next {
                self.new_tasks.push(new_task);
            }
            let Some(live) = slot.live() else { continue };
            self.stop_duplicates(slot, live);
            let current = is_current(self.job, live);
            if is_lost(self.view, live) {
                self.replace(slot, live, if current { live.attempt } else { 0 });
            } else if !current && !live.is_up() {
                // It is not serving, so replacing it early costs no availability.
                self.replace(slot, live, 0);
            } else if !current {
                stale.push(live.id);
            }
        }
        let next = rollout::stop_next(&stale, unavailable.slots, replicas);
        self.wake = unavailable.settles_at.filter(|_| next.len() < stale.len());
        self.stop.extend(next);
    }

    /// The next step if the slot is empty.
    fn next(&self, slot: &SlotTasks<'_>) -> Option<Next> {
        match slot.live() {
            None => Some(restart::next(self.view, self.job, self.spec, slot, self.now)),
            Some(_) => None,
        }
    }

    /// Stops a live task, and creates its successor in the same pass if the slot is freed immediately.
    fn replace(&mut self, slot: &SlotTasks<'_>, live: &Task, attempt: u32) {
        self.stop.push(live.id);
        if ends_at_once(self.view, live) && !slot.is_stopping(self.view) {
            self.new_tasks.push(NewTask { slot: slot.id, attempt, not_before: Timestamp::EPOCH });
        }
    }

    fn stop_duplicates(&mut self, slot: &SlotTasks<'_>, keep: &Task) {
        self.stop.extend(slot.tasks.iter().filter(|t| t.is_live() && t.id != keep.id).map(|t| t.id));
    }

    /// Opens the lowest slots that are neither open nor still stopping.
    fn open(&mut self, slots: &[SlotTasks<'_>], count: usize) {
        let used: BTreeSet<Slot> =
            slots.iter().filter(|s| s.is_open() || s.is_stopping(self.view)).map(|s| s.id).collect();
        let free = (0..=u32::MAX).map(Slot).filter(|slot| !used.contains(slot));
        let new_tasks =
            free.take(count).map(|slot| NewTask { slot, attempt: 0, not_before: Timestamp::EPOCH });
        self.new_tasks.extend(new_tasks);
    }

    fn commands(self) -> impl Iterator<Item = Command> {
        let close: Vec<_> = bounds::desire(TaskState::Remove, &self.close).collect();
        let stop: Vec<_> = bounds::desire(TaskState::Shutdown, &self.stop).collect();
        close.into_iter().chain(stop).chain(bounds::create(self.job.id, self.job.version, self.new_tasks))
    }
}
