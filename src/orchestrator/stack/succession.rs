//! Decides the steps by which a job gives way to others of its stack.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobStatus, Task, TaskId};
use quorate_scheduler::schedule_around;
use quorate_state::{
    Command, State,
    pb::{
        SlotAction, SlotChange, Succession, SuccessionAction as Action, SuccessionStep,
        stack_operation::Action as Operation,
    },
};
use quorate_wire::api::{ServiceVerdict, StackServiceStatus, verdict::reason};

use crate::{
    conditions,
    preparation::{self, Successor, Verdict},
};

/// How long a stopped job stays down for a successor that finds no node.
const UNPLACED_PATIENCE: Duration = Duration::from_secs(10);

/// The next command of each succession.
pub(super) fn reconcile(view: &State, now: Timestamp) -> Vec<Command> {
    let mut statuses = BTreeMap::new();
    let mut commands = Vec::new();
    for record in view.list::<Succession>("") {
        let Some(job) = view.job_in(record, &record.job) else { continue };
        let Some(spec) = job.spec() else { continue };
        let stack = spec.job_options.stack.as_str();
        // A job's tasks count from its latest deployment on, so earlier attempts have no part in these.
        let statuses = statuses
            .entry((&job.namespace, stack))
            .or_insert_with(|| conditions::own_verdicts(view, &job.namespace, stack, 0, now));
        commands.extend(Progress { view, record, job, statuses, now }.next());
    }
    commands
}

fn command(step: SuccessionStep) -> Command {
    Operation::AdvanceSuccession(step).into()
}

/// One look at a succession.
struct Progress<'a> {
    view: &'a State,
    record: &'a Succession,
    job: &'a Job,
    statuses: &'a [StackServiceStatus],
    now: Timestamp,
}

impl<'a> Progress<'a> {
    fn next(&self) -> Option<Command> {
        let successors = &self.record.successors;
        let is_retiring = !successors.is_empty() && self.job.status != JobStatus::Purging;
        if is_retiring && successors.iter().all(|name| self.works(name)) {
            return Some(command(self.step(Action::Complete)));
        }
        let due = self.record.claims.iter().filter(|(_, taker)| self.is_due(taker));
        let names: Vec<String> = due.map(|(key, _)| key.clone()).collect();
        if !names.is_empty() {
            return Some(command(SuccessionStep { names, ..self.step(Action::Release) }));
        }
        if !is_retiring {
            return None;
        }
        let lacks_successor = successors.iter().any(|name| self.other(name).is_none());
        if lacks_successor && self.record.claims.is_empty() && self.waiters().next().is_none() {
            return Some(command(self.step(Action::Abandon)));
        }
        if self.job.status.wants_tasks() {
            self.make_room().or_else(|| self.stop())
        } else {
            self.come_back()
        }
    }

    fn step(&self, action: Action) -> SuccessionStep {
        SuccessionStep {
            namespace: self.record.namespace.clone(),
            job: self.record.job.clone(),
            seen: self.view.applied().index.0,
            action: action.into(),
            ..SuccessionStep::default()
        }
    }

    fn other(&self, name: &str) -> Option<&'a Job> {
        self.view.job_in(self.record, name).filter(|job| job.status != JobStatus::Purging).map(AsRef::as_ref)
    }

    fn waiters(&self) -> impl Iterator<Item = &'a Job> {
        self.record.waiters.iter().filter_map(|name| self.other(name))
    }

    fn status(&self, name: &str) -> Option<&'a StackServiceStatus> {
        self.statuses.iter().find(|status| status.job == name && status.container.is_empty())
    }

    /// A server that exits with 0 has completed too, but it takes nobody's place.
    fn works(&self, name: &str) -> bool {
        let has_traffic = self.record.claims.values().any(|taker| taker == name);
        self.status(name).is_some_and(|status| match status.verdict() {
            ServiceVerdict::Healthy => true,
            ServiceVerdict::Completed => !has_traffic,
            _ => false,
        })
    }

    /// Whether the claims that go to `taker` move now. Once the job has no task for them, any ready one is better.
    fn is_due(&self, taker: &str) -> bool {
        let Some(other) = self.other(taker).filter(|_| self.job.status != JobStatus::Purging) else {
            return true;
        };
        let is_ready = |task: &Task| other.is_current(task.version) && self.view.is_ready(task);
        let has_ready_task = self.view.tasks_of(other.id).any(|task| is_ready(task));
        self.works(taker) || (has_ready_task && !self.view.serves_claims(self.job, self.record))
    }

    /// Turns the successors into waiters whose tasks have no node, but would get one without this job.
    fn make_room(&self) -> Option<Command> {
        let candidates = self.record.successors.iter().filter(|name| !self.record.waiters.contains(name));
        let tasks = candidates.filter_map(|name| self.other(name)).flat_map(|job| self.view.tasks_of(job.id));
        let refused = tasks.filter(|task| task.is_unplaced() && task.explanation.is_some());
        let refused: Vec<TaskId> = refused.map(|task| task.id).collect();
        if refused.is_empty() {
            return None;
        }
        let close = |task: &Task| SlotChange {
            action: SlotAction::Close.into(),
            task: task.id.0,
            ..SlotChange::default()
        };
        let live = self.view.tasks_of(self.job.id).filter(|task| task.is_live());
        let without =
            self.view.after_slot_changes(self.job.id, &Vec::from_iter(live.map(|task| close(task))));
        let placed = |state: &State| schedule_around(state, &refused, self.now, &[], &[]).placed;
        // An explanation may be out of date.
        let placed_anyway = placed(self.view);
        let mut gained = placed(&without);
        gained.retain(|(id, _)| placed_anyway.iter().all(|(other, _)| other != id));
        let jobs = gained.iter().filter_map(|(id, _)| self.view.job(self.view.task(*id)?.job));
        let names: Vec<String> = jobs.map(|job| job.name.to_string()).collect();
        (!names.is_empty()).then(|| command(SuccessionStep { names, ..self.step(Action::AddWaiters) }))
    }

    /// Stops the job once a waiter needs nothing else, and its nodes have the images of all.
    fn stop(&self) -> Option<Command> {
        let active: Vec<&Job> = self.waiters().filter(|job| job.status.wants_tasks()).collect();
        if !active.iter().any(|job| self.view.unmet_declared_dependencies(job).is_empty()) {
            return None;
        }
        let mut attempts = Vec::new();
        let mut is_prepared = true;
        for verdict in active.iter().flat_map(|waiter| self.preparations(waiter)) {
            is_prepared &= verdict == Verdict::Ready;
            match verdict {
                Verdict::Begin(attempt) => attempts.push(attempt),
                Verdict::Failed(failure) if self.are_waiters_new() => return Some(self.restore(failure)),
                Verdict::Ready | Verdict::Running(_) | Verdict::Failed(_) => {}
            }
        }
        if is_prepared { Some(command(self.step(Action::Stop))) } else { preparation::command(attempts) }
    }

    /// How far each node of the job is with a waiter that may follow it there.
    fn preparations(&self, waiter: &Job) -> Vec<Verdict> {
        let view = self.view;
        let Some(spec) = waiter.spec().filter(|spec| preparation::is_needed(spec)) else {
            return Vec::new();
        };
        let check = |task: &Task| {
            let node = view.node_of(task).filter(|node| spec.placement.violated_by(node).is_none())?;
            let successor = Successor { waiting: task, version: waiter.version, node: node.id };
            Some(preparation::check_for(view, waiter.id, successor, waiter.edited_at))
        };
        view.tasks_of(self.job.id).filter(|task| view.is_ready(task)).filter_map(|task| check(task)).collect()
    }

    /// Starts the job again if it was stopped for a waiter that has failed.
    fn come_back(&self) -> Option<Command> {
        // One that has proved itself meanwhile is stopped too, since the job did its work before.
        let are_all_first = self.waiters().all(|job| self.view.deployment(job).is_none_or(|one| one.initial));
        if !self.record.stopped || !are_all_first {
            return None;
        }
        if let Some(failure) = self.waiters().find_map(|job| self.failure_that_stopped(job)) {
            return Some(self.restore(failure.to_owned()));
        }
        let mut unproven =
            self.waiters().filter(|job| self.view.deployment(job).is_none_or(|one| one.is_open()));
        let failed =
            unproven.find_map(|job| self.status(job.name.as_str()).filter(|one| self.has_failed(job, one)));
        failed.map(|status| self.restore(format!("{}: {}", status.name, status.message)))
    }

    /// The failure for which another job that has come back has stopped this waiter. That hides the waiter's own verdict.
    fn failure_that_stopped(&self, waiter: &Job) -> Option<&'a str> {
        let mut others = self.view.list::<Succession>(&format!("{}/", self.record.namespace));
        let has_stopped_it = |other: &&Succession| {
            other.failed_revision == waiter.edited.0
                && waiter.edited > self.job.edited
                && !waiter.status.wants_tasks()
        };
        others.find(has_stopped_it).map(|other| other.failure.as_str())
    }

    fn has_failed(&self, waiter: &Job, status: &StackServiceStatus) -> bool {
        let is_overdue =
            |task: &Task| task.is_unplaced() && self.now.since(task.created_at) >= UNPLACED_PATIENCE;
        let has_tried = self.view.tasks_of(waiter.id).any(|task| task.created > self.job.edited);
        match status.verdict() {
            // Until then, the verdict may be that of an earlier attempt.
            _ if !has_tried && status.reason != reason::DEPENDENCY => false,
            ServiceVerdict::Failed => true,
            ServiceVerdict::Completed => !self.works(&status.job),
            ServiceVerdict::Stalled if status.reason == reason::UNPLACEABLE => {
                self.view.tasks_of(waiter.id).any(|task| is_overdue(task))
            }
            _ => false,
        }
    }

    /// Whether stopping the waiters takes nothing away that was running before, or that has proved itself since.
    fn are_waiters_new(&self) -> bool {
        self.waiters().all(|job| self.view.deployment(job).is_none_or(|one| one.initial && one.is_open()))
    }

    fn restore(&self, failure: String) -> Command {
        command(SuccessionStep { failure, ..self.step(Action::Restore) })
    }
}
