//! The leader never lowers a service's ready replicas below its budget.
//!
//! Only a drain's deadline and preemption override that. Readiness and the budget are worked out here
//! independently of the state machine's own check.

use std::collections::BTreeMap;

use quorate_model::{Job, JobKind, JobSpec, Node, NodeStatus, Slot, Task, TaskState};
use quorate_state::{Command, State, pb::intent_operation::Action};

use super::{Invariant, Step, Verdict, ensure};
use crate::world::intent_action;

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    ..Invariant::new("services stay available", "no update, rollback, drain or scale-down exceeds the budget")
};

/// The maximum time that a plan is in flight within its term, in milliseconds.
const PLAN_AGE_MS: u64 = 100;

fn check(step: &Step<'_>) -> Verdict {
    let command = &step.envelope.command;
    let observation = matches!(command, Command::ReportStatuses { .. } | Command::SetNodeStatus { .. });
    if observation {
        return Ok(());
    }
    // A user's `kill` stops a job and its tasks in one entry.
    let is_order = matches!(intent_action(command), Some(Action::Record(_)));
    let is_killed =
        |job: &Job| is_order && step.after.job(job.id).is_some_and(|job| !job.status.wants_tasks());
    for job in step.before.jobs().filter(|job| job.status.wants_tasks() && !is_killed(job)) {
        // A plan made just before the job was started again.
        let edited = step.journal.last_edit.get(&job.id).copied().max(step.journal.last_maintenance);
        let crossed = matches!(command, Command::SetDesired { .. })
            && edited.is_some_and(|at| at + PLAN_AGE_MS >= step.now_ms);
        if let Some(spec) = job.spec().filter(|spec| !spec.kind.is_batch() && !crossed) {
            check_job(step, job, spec)?;
        }
    }
    Ok(())
}

fn check_job(step: &Step<'_>, job: &Job, spec: &JobSpec) -> Verdict {
    let before = ready(step.before, job);
    let after = ready(step.after, job);
    let lost = before.iter().filter(|(slot, _)| !after.contains_key(slot)).map(|(_, found)| found);
    let (forced, chosen): (Vec<&(&Task, &Node)>, Vec<_>) = lost.partition(|(task, node)| match spec.kind {
        _ if step.after.task(task.id).is_some_and(|task| task.tracking.preempted_by().is_some()) => true,
        JobKind::Global => node.evicts_global_tasks() || spec.placement.violated_by(node).is_some(),
        _ => node.drain_expired(),
    });
    let closed = |task: &Task| step.after.task(task.id).is_none_or(|task| task.desired == TaskState::Remove);
    let replaced = chosen.iter().filter(|(task, _)| !closed(task)).count();
    for (task, _) in chosen {
        let policy = step.before.update_policy(job, spec);
        let desired = step.before.desired_count(job);
        let promoted = step.before.deployment(job).is_none_or(|deployment| deployment.promoted);
        let primary = step.before.tasks_of_slot(job.id, task.slot).find(|t| t.is_live()).map_or(*task, |t| t);
        let single = spec.single_instance() || job.specs[&primary.version].single_instance();
        let stops_first = single
            || step.moves_with_data(task)
            || step.hands_over_data()
            || (!job.is_current(primary.version) && !policy.start_first && promoted);
        let budget = if stops_first { policy.parallelism.of(desired) as usize } else { 0 };
        // Scaling down has no budget, but may share a step with replacements that do.
        let minimum = (desired as usize).saturating_sub(if closed(task) { replaced } else { budget });
        ensure(after.len() + forced.len() >= minimum, || {
            format!(
                "stopping {} leaves {} with {} ready replicas, below {minimum}",
                task.id,
                job.key(),
                after.len()
            )
        })?;
    }
    Ok(())
}

fn ready<'a>(state: &'a State, job: &Job) -> BTreeMap<Slot, (&'a Task, &'a Node)> {
    let tasks = state.tasks_of(job.id).filter(|task| task.is_live() && task.status.is_ready());
    let placed = tasks.filter_map(|task| Some((task.slot, (&**task, &**state.node(task.node?)?))));
    placed.filter(|(_, (_, node))| node.status == NodeStatus::Ready).collect()
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobId, NodeId, TaskId};
    use quorate_state::lab;

    use super::*;
    use crate::invariants::fixture::{Case, service};

    #[test]
    fn trips_on_a_stop_beyond_the_budget() {
        for (order, stopped, holds) in [("", 1, true), ("", 2, false), ("start-first", 1, false)] {
            let mut case = Case::running();
            case.create(JobId(0), 1, 1);
            case.start(TaskId(1), NodeId(1));
            let mut spec = lab::with_image(service(2), "app:2");
            spec.job_options.update.get_or_insert_default().order = order.to_owned();
            case.lab.job(spec).unwrap();
            let stop = Command::SetDesired {
                desired: TaskState::Shutdown,
                tasks: (0..stopped).map(TaskId).collect(),
            };
            assert_eq!(case.step(stop, INVARIANT.step, |_| {}).is_ok(), holds, "{order} {stopped}");
        }
    }
}
