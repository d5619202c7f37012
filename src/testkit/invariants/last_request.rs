//! An operation on a stack ends, whichever leaders come and go, and never undoes a later request.

use quorate_model::JobStatus;

use super::{Invariant, Scene, Step, Verdict, ensure};
use crate::world::intent_action;

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check_step),
    at_rest: Some(check_rest),
    ..Invariant::new(
        "the last request wins",
        "each operation on a stack is finished, unless a later request supersedes it",
    )
};

fn check_step(step: &Step<'_>) -> Verdict {
    if intent_action(&step.envelope.command).is_none() {
        return Ok(());
    }
    for job in
        step.after.jobs().filter(|job| step.before.job(job.id).is_some_and(|old| old.status != job.status))
    {
        let wanted = step.journal.wishes.0.get(&job.id).copied();
        let stops_for_removal = job.status == JobStatus::Stopped && wanted == Some(JobStatus::Purging);
        ensure(wanted == Some(job.status) || stops_for_removal, || {
            format!(
                "an operation made {} {}, but the last request was for {wanted:?}",
                job.key(),
                job.status.as_str()
            )
        })?;
    }
    Ok(())
}

fn check_rest(scene: &Scene<'_>) -> Verdict {
    let running = scene.state.running_intents().next();
    ensure(running.is_none(), || format!("an operation has not ended: {running:?}"))?;
    // A start or restart may fail, but nothing can prevent a stop or a removal.
    for (id, wanted) in scene
        .journal
        .wishes
        .0
        .iter()
        .filter(|(_, one)| matches!(one, JobStatus::Stopped | JobStatus::Purging))
    {
        let status = scene.state.job(*id).map(|job| job.status);
        ensure(status.is_none_or(|status| status == *wanted), || {
            format!("job {id} is {status:?}, and should be {wanted:?}")
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_model::Name;
    use quorate_orchestrator::stack::{Request, Verb, plan};
    use quorate_state::pb::intent_operation::Action;

    use super::*;
    use crate::invariants::fixture::{Case, service};

    #[test]
    fn trips_on_an_unwanted_stop_and_on_one_that_is_missing_or_unfinished() {
        let mut case = Case::new();
        let mut spec = service(1);
        spec.job_options.stack = "shop".to_owned();
        let job = case.lab.job(spec).unwrap();
        case.journal.wishes.0.insert(job, JobStatus::Stopped);
        assert!(case.scene(INVARIANT.at_rest).unwrap_err().contains("should be Stopped"));

        case.journal.wishes.0.insert(job, JobStatus::Active);
        let namespace = Name::default_namespace();
        let stack = "shop".parse().unwrap();
        let request = Request { namespace, stack, services: Vec::new(), grace_ms: None, verb: Verb::Stop };
        let stop = Action::Record(plan(&case.lab.state, &request).unwrap());
        assert!(case.step(stop.into(), INVARIANT.step, |_| {}).unwrap_err().contains("the last request was"));
        assert!(case.scene(INVARIANT.at_rest).unwrap_err().contains("has not ended"));
    }
}
