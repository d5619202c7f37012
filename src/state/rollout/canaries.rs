//! The number of canaries, as the state machine enforces it.
//!
//! A leader that does not learn the outcome of a step plans again, and may choose other slots. Both steps can be committed,
//! so a step must count the canaries that began after its plan.

use std::collections::BTreeSet;

use quorate_model::{Job, JobSpec, Slot, SlotRole, Task, TaskState};

use crate::{
    State,
    feature::Feature,
    pb::{SlotAction, SlotChange},
};

/// The canaries of a deployment, for a step that was planned without knowing all of them.
pub(super) struct Canaries {
    /// The first job version that the deployment holds back.
    version: u32,
    slots: BTreeSet<Slot>,
    limit: usize,
}

impl Canaries {
    /// `None` unless a canary began after the revision `seen`. Otherwise the leader's count stands: it knows the exceptions,
    /// such as a canary on a down node.
    pub(super) fn if_changed_since(state: &State, job: &Job, spec: &JobSpec, seen: u64) -> Option<Self> {
        // Entries of older cluster versions must replay with the result that they had.
        if !state.has(Feature::Refreshes) {
            return None;
        }
        let deployment = state.deployment(job).filter(|latest| latest.is_open() && !latest.promoted)?;
        let is_canary = |task: &Task| {
            let slot_is_open = task.desired < TaskState::Remove;
            task.tracking.role == SlotRole::Surge && task.version.0 >= deployment.version && slot_is_open
        };
        let canaries = || state.tasks_of(job.id).filter(|task| is_canary(task));
        canaries().any(|task| task.created.0 > seen).then(|| Self {
            version: deployment.version,
            slots: canaries().map(|task| task.slot).collect(),
            limit: state.update_policy(job, spec).canary.of(state.desired_count(job)) as usize,
        })
    }

    /// Returns whether the change to `slot` is allowed, and accounts for it.
    pub(super) fn take(&mut self, slot: Slot, change: &SlotChange) -> bool {
        let starts_canary = change.action() == SlotAction::Surge && change.version >= self.version;
        if !starts_canary || self.slots.contains(&slot) {
            return true;
        }
        let has_room = self.slots.len() < self.limit;
        if has_room {
            self.slots.insert(slot);
        }
        has_room
    }
}
