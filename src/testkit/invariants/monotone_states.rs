//! A task's state only advances, its node never changes, and terminal states are final.

use super::{Invariant, Step, Verdict, ensure};

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    ..Invariant::new("task states only grow", "per task the state only moves forward, no resurrection")
};

fn check(step: &Step<'_>) -> Verdict {
    for old in step.before.tasks() {
        let Some(new) = step.after.task(old.id) else {
            ensure(old.status.state.is_terminal(), || {
                format!("{} vanished while it was {}", old.id, old.status.state)
            })?;
            continue;
        };
        let forward = new.status.state >= old.status.state && new.desired >= old.desired;
        let ended = !old.status.state.is_terminal() || new.status.state == old.status.state;
        let fixed = (step.after.node_of(old).is_none() || old.node == new.node)
            && (old.job, old.version, old.slot, old.attempt) == (new.job, new.version, new.slot, new.attempt);
        ensure(forward && ended && fixed, || format!("{old:?} became {new:?}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_model::{TaskId, TaskState};
    use quorate_state::Command;

    use super::*;
    use crate::invariants::fixture::Case;

    #[test]
    fn trips_on_a_step_back_and_on_a_vanished_task() {
        let stop = || Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![TaskId(0)] };
        assert_eq!(Case::running().step(stop(), INVARIANT.step, |_| {}), Ok(()));
        let back = Case::running().step(stop(), INVARIANT.step, |parts| {
            std::mem::swap(&mut parts.before, &mut parts.after);
        });
        assert!(back.unwrap_err().contains("became"));
        let vanished = Case::running().step(stop(), INVARIANT.step, |parts| parts.after = Case::new().lab);
        assert!(vanished.unwrap_err().contains("vanished while it was running"));
    }
}
