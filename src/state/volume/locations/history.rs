//! When a slot's earlier tasks decide its node, and when the records of its locations do.
//!
//! The two differ after a move, and for services that an earlier release ran on separate nodes with the same path. Each of
//! those has data of its own, and must stay with it.

use quorate_model::{JobSpec, JobVersion, NodeId, Slot, Task, TaskState, volume::overlaps};

use super::mounts;
use crate::{State, volume};

/// Whether a copy has taken the place of data that the job writes, on a node where the job may run.
#[must_use]
pub(crate) fn has_moved(state: &State, spec: &JobSpec) -> bool {
    mounts::written_records(state, spec).into_iter().any(|record| {
        let home = record.home().and_then(|home| volume::node(state, home));
        record.spec().role_changed_ms > 0
            && home.is_none_or(|node| spec.placement.violated_by(node).is_none())
    })
}

/// Whether tasks of `spec` must run where their predecessors did.
pub(crate) fn decides(state: &State, spec: &JobSpec) -> bool {
    if mounts::written(state, spec).is_empty() { spec.has_engine_volume() } else { !has_moved(state, spec) }
}

/// Whether `new` keeps data on its node that `old` has written.
fn continues(state: &State, old: &JobSpec, new: &JobSpec) -> bool {
    let earlier = mounts::all(state, old);
    let is_data =
        |one: &mounts::Mounted| one.keeps_node || (one.is_written && mounts::is_followed(state, new, one));
    mounts::all(state, new).into_iter().filter(is_data).any(|one| {
        earlier.iter().any(|old| (old.is_written || old.keeps_node) && overlaps(&old.location, &one.location))
    })
}

/// The node with the data of a slot, for the successor of its `primary` task.
pub(crate) fn inherited_node(state: &State, primary: &Task, version: JobVersion) -> Option<NodeId> {
    let used = primary.node.filter(|_| primary.status.state != TaskState::Rejected);
    let known = primary.tracking.volume_node();
    let old = state.spec_of(primary);
    let new = state.job(primary.job).and_then(|job| job.specs.get(&version));
    match old.zip(new.filter(|new| !mounts::written(state, new).is_empty())) {
        // A mount that has left the job no longer binds it.
        Some((old, new)) => used.or(known).filter(|_| continues(state, old, new)),
        None => used.filter(|_| old.is_some_and(|old| old.has_engine_volume())).or(known),
    }
}

/// The node to which its earlier tasks tie a slot.
pub(in crate::volume) fn node_of_slot(state: &State, spec: &JobSpec, slot: Slot) -> Option<NodeId> {
    let job = state.job_named(&spec.namespace, &spec.name)?;
    state.volume_node(state.tasks_of_slot(job.id, slot).next_back()?)
}

impl State {
    /// Whether the replicas of a job would stay on their nodes if `new` replaced its spec `old`, whatever the records say.
    #[must_use]
    pub fn keeps_nodes(&self, old: &JobSpec, new: &JobSpec) -> bool {
        continues(self, old, new) && !has_moved(self, new)
    }
}
