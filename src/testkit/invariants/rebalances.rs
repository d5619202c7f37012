//! Every rebalance ends. `availability` checks that its moves start first, and `quiet` that tasks stop moving.

use quorate_model::Job;

use super::{Invariant, Scene, Verdict, ensure};

pub(super) const INVARIANT: Invariant = Invariant {
    at_rest: Some(check),
    ..Invariant::new("rebalances end", "a rebalance completes, fails or is cancelled under any leader")
};

fn check(scene: &Scene<'_>) -> Verdict {
    // The default progress deadline, which ends a wait for unready replicas, is longer than a run.
    let waits = |job: &Job| {
        job.spec().is_some_and(|spec| spec.job_options.update.is_none())
            && scene.state.tasks_of(job.id).any(|task| !task.status.is_ready())
            && scene.state.rebalance_obstacle(job).is_some()
    };
    let running =
        scene.state.jobs().filter(|job| !waits(job)).find_map(|job| scene.state.running_rebalance(job.id));
    ensure(running.is_none(), || format!("still running: {running:?}"))
}

#[cfg(test)]
mod tests {
    use quorate_state::pb::{RebalanceControl, rollout_operation::Kind};

    use super::*;
    use crate::invariants::fixture::{Case, service};

    #[test]
    fn trips_on_a_rebalance_at_rest() {
        let mut case = Case::new();
        let job = case.lab.job(service(1)).unwrap();
        assert_eq!(case.scene(INVARIANT.at_rest), Ok(()));
        case.lab.done(Kind::Rebalance(RebalanceControl { jobs: vec![job.0], cancel: false }).into()).unwrap();
        assert!(case.scene(INVARIANT.at_rest).unwrap_err().contains("still running"));
    }
}
