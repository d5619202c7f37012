//! Reconciles global batches: one successful run per eligible node, including nodes that join later.

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobKind, JobSpec, JobStatus, NodeId, Slot, TaskState};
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
        for job in
            tick.jobs(view).filter(|job| !matches!(job.status, JobStatus::Stopped | JobStatus::Purging))
        {
            if let Some(spec) = job.spec().filter(|spec| spec.kind == JobKind::GlobalBatch)
                && !view.is_final(job)
                && may_run(view, job, tick.moment(view), &mut outcome)
            {
                outcome.commands.extend(plan(view, job, spec, tick.moment(view)));
            }
        }
        outcome
    }
}

fn plan(view: &State, job: &Job, spec: &JobSpec, now: Timestamp) -> Vec<Command> {
    let mut unvisited: BTreeSet<NodeId> = view.nodes().filter(|n| view.hosts(job, n)).map(|n| n.id).collect();
    let mut stop = Vec::new();
    let mut close = Vec::new();
    let mut new_tasks = Vec::new();
    let mut busy = false;
    let mut failed = false;
    let tasks = slot::tasks(view, job.id);
    for slot in slot::slots(&tasks) {
        let task = slot.newest;
        let wanted = unvisited.remove(&NodeId(slot.id.0));
        let current = job.is_current(task.version);
        let Some(node) = view.node(NodeId(slot.id.0)) else {
            close.extend(slot.tasks.iter().filter(|t| t.desired < TaskState::Remove).map(|t| t.id));
            continue;
        };
        if task.is_live() {
            let evicted = node.evicts_global_tasks() && is_evicted(view, task);
            if !current || evicted || (!wanted && task.node.is_none()) {
                stop.push(task.id);
            }
            busy |= !view.is_lost(task);
        } else if wanted && !(current && task.status.state == TaskState::Complete) {
            match restart::next(view, job, spec, &slot, now) {
                Next::Start(new_task) => new_tasks.push(new_task),
                Next::Wait => busy = true,
                Next::GivenUp => failed = true,
            }
        }
    }
    new_tasks.extend(unvisited.iter().map(|node| NewTask {
        slot: Slot(node.0),
        attempt: 0,
        not_before: Timestamp::EPOCH,
    }));
    let mut commands: Vec<Command> = bounds::desire(TaskState::Remove, &close).collect();
    if !job.status.wants_tasks() {
        let reopen = Kind::Reopen(pb::RolloutReopen { job: job.id.0, version: job.version.0 });
        let has_returned =
            tasks.iter().any(|task| task.is_live() && !view.is_lost(task) && !stop.contains(&task.id));
        commands.extend(bounds::desire(TaskState::Shutdown, &stop));
        commands.extend((has_returned || !new_tasks.is_empty()).then(|| reopen.into()));
        return commands;
    }
    commands.extend(bounds::desire(TaskState::Shutdown, &stop));
    // A run that may not be repeated must not be stopped while its node is away.
    busy |= spec.runs_at_most_once() && tasks.iter().any(|task| task.is_live());
    if !busy && new_tasks.is_empty() && (failed || job.succeeded > 0) {
        commands.push(ended(job, if failed { JobStatus::Failed } else { JobStatus::Complete }));
    } else if view.unmet_dependencies(job).is_empty() {
        commands.extend(bounds::create(job.id, job.version, new_tasks));
    }
    commands
}
