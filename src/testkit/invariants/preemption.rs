//! A task is preempted only if the operator allows it, for a pending task of a clearly higher priority.

use quorate_model::Task;

use super::{Invariant, Scene, Step, Verdict, ensure};

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    at_rest: Some(check_nominees),
    ..Invariant::new("preemption follows priority", "it is opt-in, and needs a priority that is higher by 10")
};

fn check(step: &Step<'_>) -> Verdict {
    let state = step.before;
    let priority =
        |task: &Task| state.job(task.job).and_then(|job| job.spec()).map_or(0, |spec| spec.priority);
    for victim in step.changed_tasks().filter(|task| state.task(task.id).is_some_and(|old| old.is_live())) {
        let Some(by) = victim.tracking.preempted_by() else { continue };
        ensure(state.preemption_enabled(), || {
            format!("{} was preempted while preemption is off", victim.id)
        })?;
        let outranked = state
            .task(by.task)
            .is_some_and(|one| one.is_unplaced() && priority(one) >= priority(victim) + 10);
        ensure(outranked, || format!("{by} does not outrank {}", victim.id))?;
    }
    Ok(())
}

fn check_nominees(scene: &Scene<'_>) -> Verdict {
    let waiting = scene.state.unplaced().find(|task| task.tracking.nominated().is_some());
    ensure(waiting.is_none(), || format!("capacity is still held for {waiting:?}"))
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobSpec, NodeId, TaskId};
    use quorate_state::{
        pb::Nomination,
        preemption::{configure, preempt},
    };

    use super::*;
    use crate::invariants::fixture::{Case, StepParts, service, with_spec};

    fn urgent(priority: u8) -> JobSpec {
        JobSpec { name: "api".parse().unwrap(), priority, ..service(1) }
    }

    fn verdict(modify: impl FnOnce(&mut StepParts)) -> Verdict {
        let mut case = Case::with_pending(urgent(60));
        case.lab.done(configure(true)).unwrap();
        let nomination = Nomination { task: 1, node: Some(0), victims: vec![0], ..Nomination::default() };
        let verdict = case.step(preempt(vec![nomination]), INVARIANT.step, modify);
        assert!(case.scene(INVARIANT.at_rest).unwrap_err().contains("still held"));
        case.start(TaskId(1), NodeId(0));
        assert_eq!(case.scene(INVARIANT.at_rest), Ok(()));
        verdict
    }

    #[test]
    fn trips_without_permission_or_priority_and_on_an_unused_nomination() {
        assert_eq!(verdict(|_| {}), Ok(()));
        let off = verdict(|parts| {
            parts.before.done(configure(false)).unwrap();
        });
        assert!(off.unwrap_err().contains("preemption is off"));
        let close = verdict(|parts| parts.before.state = with_spec(&parts.before.state, &urgent(59)));
        assert!(close.unwrap_err().contains("does not outrank"));
    }
}
