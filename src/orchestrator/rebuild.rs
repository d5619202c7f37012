//! Lets a replica whose data is gone start empty, if its application replicates that data.

use std::collections::BTreeSet;

use quorate_model::{JobId, Slot};
use quorate_state::{
    State,
    pb::{ReplicaRebuild, volume_operation::Action},
    volume::{Trial, replicated},
};

use crate::{Outcome, Reconciler, Tick, successors::RECHECK_INTERVAL};

/// Sets aside the replicated volumes that are lost, or whose node was removed.
pub(crate) struct Rebuild;

impl Reconciler for Rebuild {
    fn name(&self) -> &'static str {
        "rebuild"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let mut outcome = Outcome::default();
        for job in tick.jobs(view).filter(|job| job.status.wants_tasks()) {
            let Some(spec) = job.spec().filter(|spec| spec.replicates_data()) else { continue };
            let live = || view.tasks_of(job.id).filter(|task| task.is_live());
            // A replica on a silent node only seems to be ready.
            if live().any(|task| tick.suspects(task)) {
                continue;
            }
            let mut slots: BTreeSet<Slot> =
                live().filter(|task| !view.is_ready(task)).map(|task| task.slot).collect();
            slots.retain(|slot| replicated::can_rebuild(view, spec, *slot));
            if slots.is_empty() {
                continue;
            }
            // One at a time, because each takes a node from the next.
            let mut rebuilds = slots.iter().map(|slot| ReplicaRebuild { job: job.id.0, slot: slot.0 });
            match rebuilds.find(|rebuild| has_node(view, tick, rebuild)) {
                Some(rebuild) => outcome.commands.push(Action::RebuildReplica(rebuild).into()),
                None => outcome.wake_job(job.id, tick.moment(view).saturating_add(RECHECK_INTERVAL)),
            }
        }
        outcome
    }
}

/// Whether the empty replica could run. Until it can, its machine may still join again with the data.
fn has_node(view: &State, tick: &Tick<'_>, rebuild: &ReplicaRebuild) -> bool {
    let job = JobId(rebuild.job);
    let Some(task) = view.tasks_of_slot(job, Slot(rebuild.slot)).rfind(|task| task.is_live()) else {
        return false;
    };
    // Its node is still a member, and has reported the loss itself.
    if view.pinned_node(task).is_some() {
        return true;
    }
    let mut trial = Trial(view.clone());
    trial.rebuild(rebuild);
    // An earlier empty replica that is still pending competes for the same nodes.
    let pending = Vec::from_iter(view.tasks_of(job).filter(|one| one.is_unplaced()).map(|one| one.id));
    let before = quorate_scheduler::schedule_around(view, &pending, tick.moment(view), &[], tick.suspected);
    let after =
        quorate_scheduler::schedule_around(&trial.0, &pending, tick.moment(view), &[], tick.suspected);
    after.placed.len() > before.placed.len()
}
