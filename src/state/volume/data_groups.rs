//! `placement.dataGroup`: the jobs of a stack whose volumes form one [group](super::groups), although no task mounts them all.

use quorate_model::{JobSpec, Node, Slot};

use super::{
    image_volumes,
    locations::{history, mounts},
    slot_home,
};
use crate::State;

/// Whether a job's data can be copied with that of others. A setting for the whole stack passes over the rest.
#[must_use]
pub fn can_join(state: &State, spec: &JobSpec) -> bool {
    let has_data_per_replica = spec.kind.width() > 1
        && (spec.volume_requests().any(|request| request.options.per_slot)
            || !image_volumes::of_job(state, spec).is_empty());
    let opts_out =
        spec.is_exempt_from_survival() || spec.job_options.standby.as_ref().is_some_and(|own| own.disabled);
    !spec.kind.is_global() && !has_data_per_replica && !opts_out && !spec.declares_replication()
}

/// The data group that a job belongs to.
#[must_use]
pub fn name_of<'a>(state: &State, spec: &'a JobSpec) -> Option<&'a str> {
    spec.data_group().filter(|_| can_join(state, spec))
}

fn has_local_data(state: &State, spec: &JobSpec) -> bool {
    spec.volume_requests().any(|request| request.options.is_local())
        || !image_volumes::of_job(state, spec).is_empty()
        || !mounts::written(state, spec).is_empty()
}

/// The node on which a job must create its data, because the rest of its data group is there. If the job may not run on that
/// node, it runs apart.
pub(super) fn node_for_new_data<'a>(state: &'a State, spec: &JobSpec, slot: Slot) -> Option<&'a Node> {
    let name = name_of(state, spec).filter(|_| has_local_data(state, spec))?;
    if slot_home(state, spec, spec, slot).is_some() || history::node_of_slot(state, spec, slot).is_some() {
        return None;
    }
    let specs = state.stack_jobs(&spec.namespace, &spec.job_options.stack).filter_map(|job| job.spec());
    let members = specs.filter(|other| name_of(state, other) == Some(name) && has_local_data(state, other));
    let mut homes = members.filter_map(|other| state.node(slot_home(state, other, other, Slot(0))?));
    homes.find(|node| node.takes_tasks() && spec.placement.violated_by(node).is_none()).map(AsRef::as_ref)
}
