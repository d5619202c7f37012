//! Stuck work never holds up work that can proceed.
//!
//! A serving replica that must leave its node, has room elsewhere and is within the disruption budget begins to move, whatever
//! has become of the other moves and of its own update. The waits are timed like those of `progress`.

use quorate_model::{Job, JobSpec, SlotRole, Task};
use quorate_state::pb::DeploymentStatus;

use super::{
    Invariant, Scene,
    progress::{REACTION_MS, Wait, WaitKind, check_waits, has_room, serves},
    room,
};
use crate::world::release_of;

pub(super) const INVARIANT: Invariant = Invariant {
    always: Some(|scene| check_waits(scene, WaitKind::Turn)),
    ..Invariant::new("stuck work holds up nothing", "a replica that can move does, even while others cannot")
};

/// The replicas of a job that wait for nothing but their turn. One of them must get it within the progress deadline.
pub(super) fn moves(scene: &Scene<'_>, job: &Job, spec: &JobSpec) -> Option<Wait> {
    let state = scene.state;
    let policy = state.update_policy(job, spec);
    let desired = state.desired_count(job);
    let primaries = state.tasks_of(job.id).filter(|task| task.tracking.role == SlotRole::Primary);
    let serving: Vec<&Task> = primaries.map(AsRef::as_ref).filter(|task| serves(scene, task)).collect();
    let has_budget = serving.len() > desired.saturating_sub(policy.budget(desired)) as usize;
    // A pending replica is older than the successor, so it would take the rack that a stop frees.
    let has_rival = room::is_distinct(spec) && state.tasks_of(job.id).any(|task| task.is_unplaced());
    let may_stop = has_budget && !has_rival;
    if spec.stays_on_node() || (spec.single_instance() && !may_stop) {
        return None;
    }

    // An open deployment may be holding its constraints back.
    let constraints_apply = state.deployment(job).is_none_or(|deployment| !deployment.is_open());
    let must_leave = |task: &Task| {
        state.node_of(task).is_some_and(|node| {
            node.drain.is_some() || (constraints_apply && spec.placement.violated_by(node).is_some())
        })
    };
    let has_failed = state.deployment(job).is_some_and(|one| one.status() == DeploymentStatus::Failed);
    let release = |task: &Task| state.spec_of(task).map(|own| release_of(own));
    let has_begun = |task: &Task| {
        let mut others = state.tasks_of_slot(job.id, task.slot).filter(|other| other.id != task.id);
        others.any(|other| {
            let has_had_node = other.node.is_some() || other.attempt > 0;
            let is_failed_update = has_failed && release(other) != release(task);
            other.is_live() && has_had_node && !is_failed_update
        })
    };
    let waiting = serving.iter().filter(|task| must_leave(task) && !has_begun(task) && has_room(state, task));
    let waiting: Vec<String> = waiting.map(|task| task.id.to_string()).collect();
    (!waiting.is_empty()).then(|| Wait {
        kind: WaitKind::Turn,
        what: format!("{} could have moved {}, and has not begun to", job.key(), waiting.join(" or ")),
        limit_ms: policy.progress_deadline.as_millis() as u64 + REACTION_MS,
    })
}

#[cfg(test)]
mod tests {
    use quorate_state::pb::{NodeDrain, rollout_operation::Kind};

    use super::*;
    use crate::invariants::fixture::{Case, service};

    fn verdict(spec: JobSpec, drained: &[&str]) -> String {
        let mut case = Case::serving(spec);
        for node in drained {
            case.observe(Kind::Drain(NodeDrain { node: (*node).into(), ..NodeDrain::default() }).into());
        }
        case.idle(700_000);
        case.scene(INVARIANT.always).err().unwrap_or_default()
    }

    #[test]
    fn trips_on_a_replica_that_stays_although_it_has_room() {
        assert!(verdict(service(1), &["n0"]).contains("could have moved t0"));
        assert_eq!(verdict(service(1), &["n0", "n1"]), "");
    }

    #[test]
    fn a_single_instance_may_wait_for_the_budget() {
        for (replicas, may_wait) in [(1, false), (2, true)] {
            let mut spec = service(replicas);
            spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
            assert_eq!(verdict(spec, &["n0"]).is_empty(), may_wait);
        }
    }
}
