//! Orders large placements by node.
//!
//! Spreading visits the nodes in turn. In that order, every command would send each agent a message with a single task,
//! and every status report would touch a different part of the task tables.

use quorate_model::{JobId, JobVersion, NodeId, TaskId, Tracking};
use quorate_state::State;

use crate::MAX_TASKS;

/// Gives each node consecutive tasks, where interchangeable ones fill several commands. No node's share changes.
pub(crate) fn group_by_node(view: &State, placed: &mut [(TaskId, NodeId)]) {
    if placed.len() <= MAX_TASKS {
        return;
    }
    let classes: Vec<_> = placed.iter().map(|(task, _)| class(view, *task)).collect();
    let mut start = 0;
    for equal in classes.chunk_by(|one, other| one.is_some() && one == other) {
        let run = &mut placed[start..start + equal.len()];
        start += run.len();
        if run.len() > MAX_TASKS {
            let mut nodes: Vec<NodeId> = run.iter().map(|(_, node)| *node).collect();
            nodes.sort_unstable();
            run.iter_mut().zip(nodes).for_each(|((_, node), sorted)| *node = sorted);
        }
    }
}

/// Tasks of one class may swap nodes. `None` if the task's slot has a bearing on its node.
fn class(view: &State, task: TaskId) -> Option<(JobId, JobVersion)> {
    let task = view.task(task).filter(|task| task.tracking == Tracking::default())?;
    let spec = view.spec_of(task)?;
    (!spec.kind.is_global() && spec.volumes.is_empty()).then_some((task.job, task.version))
}
