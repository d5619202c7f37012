//! No task is assigned beside a task that it avoids, or that avoids it. The simulated rules are required and per node.

use quorate_model::{JobSpec, JobVersion, Task};
use quorate_state::State;

use super::{Invariant, Step, Verdict, ensure};

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    ..Invariant::new("anti-affinity holds", "jobs that avoid each other are not placed on one node")
};

/// Whether all versions whose rules may apply to the task avoid the job of `other`: its own, the later ones, and the last
/// stable one while a deployment is halted.
fn avoids(state: &State, task: &Task, other: &Task) -> bool {
    let (Some(job), Some(other)) = (state.job(task.job), state.job(other.job)) else { return false };
    let names = |spec: &JobSpec| {
        let mut rules =
            spec.job_options.placement.iter().flat_map(|placement| &placement.job_anti_affinities);
        rules.any(|rule| rule.job == other.name.as_str())
    };
    let stable =
        state.halted_deployment(job).and_then(|halted| job.specs.get(&JobVersion(halted.from_version)));
    job.specs.range(task.version..).map(|(_, spec)| spec).chain(stable).all(|spec| names(spec))
}

fn check(step: &Step<'_>) -> Verdict {
    let state = step.after;
    for task in
        step.changed_tasks().filter(|task| step.before.task(task.id).is_none_or(|old| old.node.is_none()))
    {
        let mut beside =
            task.node.into_iter().flat_map(|node| state.tasks_on(node)).filter(|other| other.is_live());
        let other = beside.find(|other| avoids(state, task, other) || avoids(state, other, task));
        ensure(other.is_none(), || format!("{} was placed beside {other:?}", task.id))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_model::{NodeId, TaskId};
    use quorate_state::Command;

    use super::*;
    use crate::{
        invariants::fixture::{Case, service, with_spec},
        tenant_jobs::avoiding,
    };

    #[test]
    fn trips_whichever_job_has_the_rule() {
        let api = JobSpec { name: "api".parse().unwrap(), ..service(1) };
        for spec in [avoiding(api.clone(), "web"), avoiding(service(1), "api")] {
            let verdict = |node| {
                let assign = Command::AssignTasks { placements: vec![(TaskId(1), NodeId(node))] };
                Case::with_pending(api.clone()).step(assign, INVARIANT.step, |parts| {
                    parts.after.state = with_spec(&parts.after.state, &spec);
                })
            };
            assert_eq!(verdict(1), Ok(()));
            assert!(verdict(0).unwrap_err().contains("t1 was placed beside"));
        }
    }
}
