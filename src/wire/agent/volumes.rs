//! Names the cluster volumes of an assignment.

use quorate_model::{JobSpec, Task};
use quorate_state::{State, volume::image_volumes};

use crate::{
    common::volume::Source,
    generated::agent::{ImageVolumes, TaskSpec},
};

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
    let newest = state.job(task.job).and_then(|job| job.spec());
    sent.image_volumes = newest.filter(|newest| newest.keeps_image_volumes()).map(|newest| ImageVolumes {
        names: image_volumes::of_task(state, task).map(|record| record.spec().engine_name()).collect(),
        may_overlap: newest.update_policy().overlap_field().is_some(),
    });
    sent
}
