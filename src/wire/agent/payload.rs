//! Adds the payload of a run to its assignments.

use quorate_model::{JobSpec, Task, batch::payload_reference};
use quorate_state::State;

use crate::generated::agent::TaskSpec;

/// The spec for an agent. If the task has a payload, each container refers to it like a config.
pub(super) fn task_spec(state: &State, task: &Task, spec: &JobSpec) -> TaskSpec {
    let mut sent = TaskSpec::from(spec);
    if spec.kind.is_batch() && state.run(task.job).is_some_and(|run| run.payload.is_some()) {
        for container in sent.containers.values_mut() {
            container.options.get_or_insert_default().configs.push(payload_reference());
        }
    }
    sent
}
