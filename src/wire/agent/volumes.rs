//! Names the cluster volumes of an assignment.

use quorate_model::{JobSpec, Task};
use quorate_state::State;

use crate::{common::volume::Source, generated::agent::TaskSpec};

/// Replaces the source of each cluster volume with its name in the engine. A volume that was deleted keeps its source,
/// which the agent does not know and never mounts.
pub(super) fn bound(state: &State, task: &Task, spec: &JobSpec, mut sent: TaskSpec) -> TaskSpec {
    for request in spec.volume_requests() {
        let record = state.volume(spec.namespace.as_str(), &request.name(spec, task.slot));
        let source = sent.volumes.get_mut(request.key.as_str()).and_then(|volume| volume.source.as_mut());
        if let (Some(record), Some(Source::Named(named))) = (record, source) {
            named.source = record.spec().engine_name();
        }
    }
    sent
}
