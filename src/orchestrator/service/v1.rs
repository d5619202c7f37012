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
    let slots: Vec<SlotTasks<'_>> = slot::slots(&tasks).collect();
    plan.make(&slots, spec.kind.width());
    if let Some(at) = plan.wake {
        outcome.wake_job(job.id, at);
    }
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
        Self { view, job, spec, now, close: Vec::new(), stop: Vec::new(), new_tasks: Vec::new(), wake: None }
    }

    fn make(&mut self, slots: &[SlotTasks<'_>], replicas: u32) {
        let open: Vec<SlotTasks<'_>> = slots.iter().filter(|slot| slot.is_open()).copied().collect();
        let surplus = open.len().saturating_sub(replicas as usize);
        let closing = victims(self.view, &Tick::full(self.now), &open, surplus, true);
        let (closed, kept): (Vec<_>, Vec<_>) = open.into_iter().partition(|slot| closing.contains(&slot.id));
        for slot in closed {
            let remaining = slot.tasks.iter().filter(|task| task.desired < TaskState::Remove);
            self.close.extend(remaining.map(|task| task.id));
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
            let is_outdated = !is_current(self.job, live);
            if is_lost(self.view, live) {
                // Losing a node uses no attempt, and a new version starts its own count.
                let attempt = if is_outdated { 0 } else { live.attempt };
                self.replace(slot, live, attempt);
            } else if is_outdated && !live.is_up() {
                // It is not serving, so replacing it early costs no availability.
                self.replace(slot, live, 0);
            } else if is_outdated {
                stale.push(live.id);
            }
        }
        let stopping = rollout::stop_next(&stale, unavailable.slots, replicas);
        let some_must_wait = stopping.len() < stale.len();
        self.wake = unavailable.settles_at.filter(|_| some_must_wait);
        self.stop.extend(stopping);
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
        let duplicates = slot.tasks.iter().filter(|task| task.is_live() && task.id != keep.id);
        self.stop.extend(duplicates.map(|task| task.id));
    }

    /// Opens the lowest slots that are neither open nor still stopping.
    fn open(&mut self, slots: &[SlotTasks<'_>], count: usize) {
        let taken = slots.iter().filter(|slot| slot.is_open() || slot.is_stopping(self.view));
        let taken: BTreeSet<Slot> = taken.map(|slot| slot.id).collect();
        let free = (0..=u32::MAX).map(Slot).filter(|slot| !taken.contains(slot));
        self.new_tasks.extend(free.take(count).map(NewTask::first));
    }

    fn commands(self) -> impl Iterator<Item = Command> {
        let close: Vec<_> = bounds::desire(TaskState::Remove, &self.close).collect();
        let stop: Vec<_> = bounds::desire(TaskState::Shutdown, &self.stop).collect();
        close.into_iter().chain(stop).chain(bounds::create(self.job.id, self.job.version, self.new_tasks))
    }
}
