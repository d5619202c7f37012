//! Passes pending tasks to the scheduler.

use std::sync::Arc;

use quorate_model::{Explanation, TaskId};
use quorate_state::{Command, Replacement, State};

use crate::{
    Outcome, Reconciler, Tick,
    bounds::{MAX_PASS, MAX_TASKS},
    slot,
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
        let all = tick.backlog.then(|| view.unplaced());
        let some = (!tick.backlog).then(|| tick.jobs(view).flat_map(|job| view.tasks_of(job.id)));
        for task in all.into_iter().flatten().chain(some.into_iter().flatten().filter(|t| t.is_unplaced())) {
            if task.not_before > now {
                outcome.wake_job(task.job, task.not_before);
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
        let vacated = vacated(view, tick);
        let mut plan = quorate_scheduler::schedule_around(view, &due, now, &vacated, tick.suspected);
        plan.placed.truncate(MAX_PASS);
        crate::locality::group_by_node(view, &mut plan.placed);
        let placements = plan.placed.chunks(MAX_TASKS);
        outcome.commands.extend(placements.map(|p| Command::AssignTasks { placements: p.to_vec() }));
        // A full pass has left placements out, and is repeated.
        if plan.placed.len() < MAX_PASS && tick.allows_preemption() {
            let preemptions = quorate_scheduler::preempt(view, &plan, now, &vacated, tick.jobs);
            preemptions.deferred.into_iter().for_each(|job| outcome.wake_job(job, now));
            if !preemptions.nominations.is_empty() {
                outcome.commands.push(quorate_state::preemption::preempt(preemptions.nominations));
            }
        }
        outcome.commands.extend(explain(view, plan.unplaced));
        outcome
    }
}

/// The tasks that ended during an update and are about to get a successor.
fn vacated(view: &State, tick: &Tick<'_>) -> Vec<TaskId> {
    let mut found = Vec::new();
    for job in tick.jobs(view).filter(|job| job.status.wants_tasks() && job.version.0 > 1) {
        let update = view.deployment(job).filter(|deployment| deployment.is_open() && !deployment.initial);
        let (Some(update), Some(spec)) = (update, job.spec()) else { continue };
        let tasks = slot::tasks(view, job.id);
        for task in slot::slots(&tasks).filter(|slot| slot.is_open()).map(|slot| slot.heads().primary) {
            // A new task that gives up fails its deployment, and a rollback then needs its room.
            let may_roll_back = update.in_progress() && task.version.0 >= update.version;
            if !task.is_live() && (may_roll_back || view.retry(spec, task) != Replacement::GivenUp) {
                found.push(task.id);
            }
        }
    }
    found
}

/// Emits only changed explanations, so that a pending task does not write to the log on every pass.
fn explain(view: &State, unplaced: Vec<(Arc<Explanation>, Vec<TaskId>)>) -> Vec<Command> {
    let mut commands = Vec::new();
    let (mut groups, mut listed) = (Vec::new(), 0);
    for (why, tasks) in unplaced {
        let news = |id: &TaskId| view.task(*id).is_some_and(|t| t.explanation.as_ref() != Some(&why));
        let changed: Vec<TaskId> = tasks.into_iter().filter(news).collect();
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
