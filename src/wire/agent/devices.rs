//! Names the devices of an assignment.

use quorate_model::{Task, device::variable};

use crate::generated::agent::DeviceVariable;

/// Each container's IDs, for its environment. They replace any value from the job, and the agent looks them up there.
pub(super) fn variables(task: &Task) -> Vec<DeviceVariable> {
    let runs = task.tracking.devices().chunk_by(|a, b| a.container == b.container && a.kind == b.kind);
    runs.filter_map(|run| {
        let first = run.first()?;
        let ids: Vec<&str> = run.iter().map(|one| one.id.as_str()).collect();
        Some(DeviceVariable {
            container: first.container.clone(),
            name: variable(&first.kind),
            value: ids.join(","),
        })
    })
    .collect()
}
