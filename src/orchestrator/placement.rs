//! Passes pending tasks to the scheduler.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_base::time::Timestamp;
use quorate_model::{Explanation, JobId, NodeId, Task, TaskId};
use quorate_state::{Command, State, pb::Nomination};

use crate::{
    Outcome, Reconciler, Tick,
    bounds::MAX_TASKS,
    preparation::{self, Successor, Verdict},
    vacated,
};

/// Assigns tasks to nodes, or records why no node fits.
pub(crate) struct Placement;

impl Reconciler for Placement {
    fn name(&self) -> &'static str {
        "placement"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let mut outcome = Outcome::default();
        let now = tick.moment(view);
        let mut due = Vec::new();
        for task in pending(view, tick) {
            let turn =
                crate::precedence::end_of_preemption(view, task).unwrap_or_default().max(task.not_before);
            if turn > now {
                outcome.wake_job(task.job, turn);
            } else {
                due.push(task.id);
            }
        }
        // Before scheduling, so that the tasks that must wait take no room from others.
        let waiting = crate::quota::hold_back(view, &mut due);
        outcome.commands.extend(explain(view, waiting));
        if due.is_empty() {
            return outcome;
        }
        let vacated = vacated::in_pass(view, tick);
        let mut plan = crate::precedence::schedule_in_turn(view, tick, due, &vacated);
        crate::precedence::give_way(view, tick, &mut plan, &mut outcome);
        let limit = tick.track.limit();
        plan.placed.truncate(limit);
        crate::locality::group_by_node(view, &mut plan.placed);
        let placements = plan.placed.chunks(MAX_TASKS);
        outcome.commands.extend(placements.map(|chunk| Command::AssignTasks { placements: chunk.to_vec() }));
        // A full pass has left placements out, and is repeated.
        let is_full = plan.placed.len() >= limit;
        if !is_full && tick.allows_preemption() {
            let preemptions = quorate_scheduler::preempt(view, &plan, now, &vacated, tick.jobs);
            preemptions.deferred.into_iter().for_each(|job| outcome.wake_job(job, now));
            outcome.commands.extend(preempt_when_prepared(view, tick, preemptions.nominations));
        }
        outcome.commands.extend(explain(view, plan.unplaced));
        outcome
    }
}

/// Stops the victims on the nodes that are ready for their nominees, and has the other nodes prepare.
fn preempt_when_prepared(view: &State, tick: &Tick<'_>, mut nominations: Vec<Nomination>) -> Vec<Command> {
    let verdict = |nomination: &Nomination| {
        let node = NodeId(nomination.node.filter(|_| !nomination.victims.is_empty())?);
        let waiting = view.task(TaskId(nomination.task))?;
        let successor = Successor { waiting, version: waiting.version, node };
        preparation::applies(tick, view.spec_of(waiting)?)
            .then(|| preparation::check(view, successor, Timestamp::EPOCH))
    };
    let mut attempts = Vec::new();
    let mut unprepared = BTreeSet::new();
    nominations.retain(|nomination| {
        match verdict(nomination) {
            // A later nominee may count on what the victims of an earlier one leave over.
            None | Some(Verdict::Ready) => return !unprepared.contains(&nomination.node),
            Some(Verdict::Begin(attempt)) => attempts.push(attempt),
            Some(Verdict::Running(_)) => {}
            Some(Verdict::Failed(_)) => return false,
        }
        unprepared.insert(nomination.node);
        false
    });
    let preemption = (!nominations.is_empty()).then(|| quorate_state::preemption::preempt(nominations));
    preemption.into_iter().chain(preparation::command(attempts)).collect()
}

/// The unplaced tasks that this pass covers.
fn pending<'a>(view: &'a State, tick: &Tick<'_>) -> Vec<&'a Arc<Task>> {
    if tick.backlog {
        let mut owned: BTreeMap<JobId, bool> = BTreeMap::new();
        let mut is_own = |job: JobId| *owned.entry(job).or_insert_with(|| tick.track.owns(view, job));
        return view.unplaced().filter(|task| is_own(task.job)).collect();
    }
    let jobs = tick.jobs(view).map(|job| job.id).chain(tick.retried.iter().copied());
    jobs.flat_map(|job| view.tasks_of(job)).filter(|task| task.is_unplaced()).collect()
}

/// Emits only changed explanations, so that a pending task does not write to the log on every pass.
fn explain(view: &State, unplaced: Vec<(Arc<Explanation>, Vec<TaskId>)>) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut groups = Vec::new();
    let mut listed = 0;
    for (why, tasks) in unplaced {
        let changed = to_explain(view, &why, tasks);
        for part in changed.chunks(MAX_TASKS) {
            if listed + part.len() > MAX_TASKS {
                commands.push(Command::ExplainTasks { groups: std::mem::take(&mut groups) });
                listed = 0;
            }
            listed += part.len();
            groups.push((why.clone(), part.to_vec()));
        }
    }
    if !groups.is_empty() {
        commands.push(Command::ExplainTasks { groups });
    }
    commands
}

/// The tasks whose explanation is to become `why`.
///
/// Its counts change with every node that joins. A large job can have thousands of pending tasks, after losing nodes or from an
/// earlier release. Only the first of them follows the counts; the others are rewritten when the cause changes.
fn to_explain(view: &State, why: &Arc<Explanation>, tasks: Vec<TaskId>) -> Vec<TaskId> {
    let same_cause = |old: &Explanation| {
        old.reasons.iter().map(|reason| reason.filter).eq(why.reasons.iter().map(|reason| reason.filter))
    };
    let mut listed = BTreeSet::new();
    let is_outdated = |task: &&Arc<Task>| {
        let is_first = listed.insert(task.job);
        let Some(old) = &task.explanation else { return true };
        let is_large =
            || view.job(task.job).and_then(|job| job.spec()).is_some_and(|spec| spec.kind.defers_replicas());
        let follows_counts = || is_first || !is_large();
        old != why && (!same_cause(old) || follows_counts())
    };
    tasks.into_iter().filter_map(|id| view.task(id)).filter(is_outdated).map(|task| task.id).collect()
}
