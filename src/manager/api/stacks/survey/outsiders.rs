//! Refuses a job that would start beside a container from outside the cluster, or without the data that such a one has.

use quorate_model::{Invalid, JobSpec};
use quorate_state::{
    State,
    volume::{self, locations, locations::mounts},
};
use quorate_wire::api::TakeoverTreatment;

use super::{Survey, excludes, mount_refusal, stored, was_mounted};
use crate::api::stacks::takeover::plan::Site;

impl Survey {
    /// The node would hold such a task back for as long as the other container runs.
    pub(super) fn check_writers(&self, state: &State, spec: &JobSpec) -> Result<(), Invalid> {
        let is_new = |one: &mounts::Mounted| one.is_written && !was_mounted(state, spec, &one.location);
        for mounted in mounts::followed(state, spec).into_iter().filter(is_new) {
            let location = &mounted.location;
            let home =
                locations::find(state, spec.namespace.as_str(), location).and_then(|record| record.home());
            for (node, data) in &self.0 {
                let may_run_there =
                    home.map_or_else(|| !excludes(state, spec, node.as_str()), |home| home == node.as_str());
                let writer = data.as_ref().and_then(|data| data.outside_writers.get(location));
                if let Some(container) = writer.filter(|_| may_run_there) {
                    let reason = format!(
                        "container {container} on {node} writes {location}, and a second writer could corrupt it: stop \
                         that container, mount it read-only, or list a path that both write in x-quorate.sharedPaths"
                    );
                    return Err(mount_refusal(spec, location, reason));
                }
            }
        }
        Ok(())
    }

    /// Refuses a new job whose new volume would start empty, although the Compose project of its stack has the data.
    pub(super) fn check_projects(&self, state: &State, spec: &JobSpec) -> Result<(), Invalid> {
        if stored(state, spec).is_some() {
            return Ok(());
        }
        for (node, data) in &self.0 {
            let project = data.as_ref().and_then(|data| data.project.as_ref());
            let Some((project, node)) = project.zip(volume::node(state, node.as_str())) else { continue };
            for item in (Site { state, node, project }).items_of(spec) {
                let is_new = state.volume(spec.namespace.as_str(), &item.data.volume).is_none();
                let starts_empty =
                    item.data.treatment() == TakeoverTreatment::Copy && is_new && !item.has_upload;
                if let Some(source) =
                    item.data.source.as_ref().filter(|source| starts_empty && source.has_content)
                {
                    let reason = format!(
                        "volume {} would start empty, although the Docker Compose project {} has its data in {} on {}: \
                         take the project over with `quorate compose up`, which needs the permission \"use host-mount\", \
                         or pass --no-take-over",
                        item.data.volume,
                        project.name,
                        source.title(),
                        node.name
                    );
                    return Err(mount_refusal(spec, &item.data.volume, reason));
                }
            }
        }
        Ok(())
    }
}
