//! Names the cluster volumes of an assignment.

use std::collections::BTreeMap;

use quorate_model::{JobSpec, Task};
use quorate_state::{State, volume::image_volumes};

use crate::generated::agent::ImageVolumes;

/// The engine's name of each cluster volume. A volume that was deleted keeps its source, which the agent does not know and
/// never mounts.
pub(super) fn sources(state: &State, task: &Task, spec: &JobSpec) -> BTreeMap<String, String> {
    spec.volume_requests()
        .filter_map(|request| {
            let record = state.volume(spec.namespace.as_str(), &request.name(spec, task.slot))?;
            Some((request.key.to_string(), record.spec().engine_name()))
        })
        .collect()
}

/// The image volumes of the task's slot, if its job keeps them.
pub(super) fn inherited(state: &State, task: &Task) -> Option<ImageVolumes> {
    let newest = state.job(task.job).and_then(|job| job.spec());
    newest.filter(|newest| newest.keeps_image_volumes()).map(|newest| ImageVolumes {
        names: image_volumes::of_task(state, task).map(|record| record.spec().engine_name()).collect(),
        may_overlap: newest.update_policy().overlap_field().is_some(),
    })
}
