//! Previews a drain and reports its progress.

use std::sync::Arc;

use quorate_base::time::Timestamp;
use quorate_model::{NodeId, SlotRole, Task, TaskId};
use quorate_scheduler::Relocation;
use quorate_state::{State, volume::replicated};

/// What a drain does with a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainStep {
    /// It moves when its turn comes.
    Waiting,
    /// Its replacement is starting.
    Replacing,
    /// It was asked to stop.
    Stopping,
    /// It belongs to a batch, and may finish until the deadline.
    Finishing,
    /// It belongs to a global job, and stops last.
    Global,
    /// It belongs to a global job, and stays.
    Ignored,
    /// It stops without a replacement, because the other replicas have its data.
    Dispensable,
    /// It cannot move, and runs until the deadline.
    Blocked,
}

/// One task of a node that is or would be drained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainTask {
    /// Which task.
    pub task: TaskId,
    /// What happens to it.
    pub step: DrainStep,
    /// The task that takes over its slot, once there is one.
    pub replacement: Option<TaskId>,
    /// Details for users. May be empty.
    pub reason: String,
}

/// Reports on each unfinished task of a node, whether or not its drain has begun.
#[must_use]
pub fn drain_report(view: &State, node: NodeId, ignore_global: bool) -> Vec<DrainTask> {
    let mut relocation = Relocation::new(view);
    let tasks = view.tasks_on(node).filter(|task| task.is_live() || view.is_stopping([task.as_ref()]));
    let report = |task: &Arc<Task>| {
        let spec = view.job(task.job)?.spec()?;
        let other = view.tasks_of_slot(task.job, task.slot).rfind(|t| t.is_live() && t.node != task.node);
        let replacement = other.filter(|_| task.tracking.role != SlotRole::Surge);
        let (step, reason) = match replacement {
            _ if !task.is_live() => (DrainStep::Stopping, String::new()),
            _ if spec.kind.is_global() && ignore_global => (DrainStep::Ignored, String::new()),
            _ if spec.kind.is_batch() => (DrainStep::Finishing, String::new()),
            _ if spec.kind.is_global() => (DrainStep::Global, String::new()),
            _ if replicated::is_dispensable(view, spec, task.slot) => (DrainStep::Dispensable, String::new()),
            _ if spec.replicates_data() => (DrainStep::Blocked, NEEDED.to_owned()),
            _ if crate::slot::is_pinned(view, spec, task) => (DrainStep::Blocked, PINNED.to_owned()),
            Some(new) => replacing(view, new),
            None => match relocation.reserve(task) {
                Err(why) => (DrainStep::Blocked, why.to_string()),
                Ok(()) if spec.single_instance() => stopping_first(view, task),
                Ok(()) => (DrainStep::Waiting, String::new()),
            },
        };
        Some(DrainTask { task: task.id, step, replacement: replacement.map(|new| new.id), reason })
    };
    tasks.filter_map(report).collect()
}

const PINNED: &str = "its volume is on this node; --move-volumes moves cluster volumes, and placement.allowFreshVolume leaves others behind";
const NEEDED: &str = "its volume is on this node, and no majority of the replicas is ready without it";
const STOPS_FIRST: &str = "it stops before its replacement starts, because the job allows a single instance";

fn stopping_first(view: &State, task: &Task) -> (DrainStep, String) {
    match crate::preparation::status(view, task) {
        Some((why, true)) => (DrainStep::Blocked, why),
        Some((activity, false)) => (DrainStep::Waiting, activity),
        None => (DrainStep::Waiting, STOPS_FIRST.to_owned()),
    }
}

fn replacing(view: &State, new: &Task) -> (DrainStep, String) {
    if let Some(why) = &new.explanation {
        return (DrainStep::Blocked, why.to_string());
    }
    let reason = match view.node_of(new) {
        Some(node) if view.is_ready(new) => format!("ready on {}, waiting for minHealthy", node.name),
        Some(node) => format!("starting on {}", node.name),
        None if new.not_before > Timestamp::EPOCH => "the last replacement failed; retrying".to_owned(),
        None => String::new(),
    };
    (DrainStep::Replacing, reason)
}
