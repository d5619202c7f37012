//! Reconciles global batches: one successful run per eligible node, including nodes that join later.

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobKind, JobSpec, JobStatus, NodeId, Slot, Task, TaskId, TaskState};
use quorate_state::{
    Command, State,
    pb::{self, rollout_operation::Kind},
};

use crate::{
    Outcome, Reconciler, Tick,
    batch::{ended, may_run},
    bounds::{self, NewTask},
    restart::{self, Next},
    slot::{self, is_evicted},
};

/// Starts and retries the tasks of global batches, and sets the jobs' status.
pub(crate) struct GlobalBatch;

impl Reconciler for GlobalBatch {
    fn name(&self) -> &'static str {
        "global-batch"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let mut outcome = Outcome::default();
        let now = tick.moment(view);
        // A job that has completed or failed is included, because it may be reopened.
        for job in
            tick.jobs(view).filter(|job| !matches!(job.status, JobStatus::Stopped | JobStatus::Purging))
        {
            if let Some(spec) = job.spec().filter(|spec| spec.kind == JobKind::GlobalBatch)
                && !view.is_final(job)
                && may_run(view, job, now, &mut outcome)
            {
                outcome.commands.extend(plan(view, job, spec, now));
            }
        }
        outcome
    }
}

fn plan(view: &State, job: &Job, spec: &JobSpec, now: Timestamp) -> Vec<Command> {
    let tasks = slot::tasks(view, job.id);
    let Survey { close, stop, new_tasks, has_work, has_failed } = Survey::of(view, job, spec, &tasks, now);
    let mut commands: Vec<Command> = bounds::desire(TaskState::Remove, &close).collect();
    commands.extend(bounds::desire(TaskState::Shutdown, &stop));

    // The job ended without the nodes that were down or had not joined.
    if !job.status.wants_tasks() {
        let has_returned =
            tasks.iter().any(|task| task.is_live() && !view.is_lost(task) && !stop.contains(&task.id));
        if has_returned || !new_tasks.is_empty() {
            commands.push(Kind::Reopen(pb::RolloutReopen { job: job.id.0, version: job.version.0 }).into());
        }
        return commands;
    }

    // A run that may not be repeated must not be stopped while its node is away.
    let awaits_only_run = spec.runs_at_most_once() && tasks.iter().any(|task| task.is_live());
    let is_idle = !has_work && !awaits_only_run && new_tasks.is_empty();
    if is_idle && has_failed {
        commands.push(ended(job, JobStatus::Failed));
    } else if is_idle && job.succeeded > 0 {
        commands.push(ended(job, JobStatus::Complete));
    } else if view.unmet_dependencies(job).is_empty() {
        commands.extend(bounds::create(job.id, job.version, new_tasks));
    }
    commands
}

/// What the slots of a global batch need. They are numbered like their nodes.
#[derive(Default)]
struct Survey {
    /// The tasks of nodes that were removed.
    close: Vec<TaskId>,
    stop: Vec<TaskId>,
    new_tasks: Vec<NewTask>,
    /// Whether a task is live and not on a down node, or a retry waits for its predecessor to stop.
    has_work: bool,
    /// Whether the job has given up on some node.
    has_failed: bool,
}

impl Survey {
    fn of(view: &State, job: &Job, spec: &JobSpec, tasks: &[&Task], now: Timestamp) -> Self {
        let mut survey = Self::default();
        let hosts = view.nodes().filter(|node| view.hosts(job, node));
        let mut unvisited: BTreeSet<NodeId> = hosts.map(|node| node.id).collect();
        for slot in slot::slots(tasks) {
            let is_eligible = unvisited.remove(&NodeId(slot.id.0));
            let Some(node) = view.node(NodeId(slot.id.0)) else {
                let remaining = slot.tasks.iter().filter(|task| task.desired < TaskState::Remove);
                survey.close.extend(remaining.map(|task| task.id));
                continue;
            };
            let task = slot.newest;
            let is_current = job.is_current(task.version);
            let has_succeeded = is_current && task.status.state == TaskState::Complete;
            if task.is_live() {
                let missed_drain_deadline = node.evicts_global_tasks() && is_evicted(view, task);
                // A task that is already placed may finish on a node that is no longer eligible.
                let cannot_start = !is_eligible && task.node.is_none();
                if !is_current || missed_drain_deadline || cannot_start {
                    survey.stop.push(task.id);
                }
                survey.has_work |= !view.is_lost(task);
            } else if is_eligible && !has_succeeded {
                match restart::next(view, job, spec, &slot, now) {
                    Next::Start(new_task) => survey.new_tasks.push(new_task),
                    Next::Wait => survey.has_work = true,
                    Next::GivenUp => survey.has_failed = true,
                }
            }
        }
        survey.new_tasks.extend(unvisited.iter().map(|node| NewTask::first(Slot(node.0))));
        survey
    }
}
