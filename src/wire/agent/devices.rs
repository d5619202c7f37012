//! Names the devices of an assignment.

use quorate_model::{Task, device::variable};

use crate::generated::agent::TaskSpec;

/// Lists each container's IDs in its environment, replacing any value from the job. The agent looks them up from there.
pub(super) fn named(task: &Task, mut sent: TaskSpec) -> TaskSpec {
    for run in task.tracking.devices().chunk_by(|a, b| a.container == b.container && a.kind == b.kind) {
        if let Some(first) = run.first()
            && let Some(container) = sent.containers.get_mut(&first.container)
        {
            let ids: Vec<&str> = run.iter().map(|one| one.id.as_str()).collect();
            container.env.insert(variable(&first.kind), ids.join(","));
        }
    }
    sent
}
