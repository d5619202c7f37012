//! No write raises a namespace's usage above its quota. Usage is recounted from the jobs, not read from their charges.

use std::collections::BTreeMap;

use quorate_model::{JobKind, JobSpec, JobStatus};
use quorate_state::{State, pb::QuotaRecord};

use super::{Invariant, Step, Verdict, ensure};

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    ..Invariant::new("quotas hold", "usage never grows beyond a limit, and the stored usage is exact")
};

type Usage = BTreeMap<String, u64>;

fn amount(usage: &Usage, resource: &str) -> u64 {
    usage.get(resource).copied().unwrap_or(0)
}

fn add(usage: &mut Usage, spec: &JobSpec, tasks: u64) {
    let reserve = spec.reserve();
    let gpus = spec.devices().get("gpu").copied().unwrap_or(0);
    let each =
        [("cpu", reserve.cpu_millis), ("memory", reserve.memory_bytes), ("device/gpu", u64::from(gpus))];
    let totals = each.map(|(resource, each)| (resource, each * tasks));
    for (resource, total) in totals.into_iter().chain([("tasks", tasks), ("jobs", 1)]).filter(|one| one.1 > 0)
    {
        *usage.entry(resource.to_owned()).or_default() += total;
    }
}

fn recount(state: &State, namespace: &str) -> Usage {
    let mut usage = Usage::new();
    for job in state.jobs().filter(|job| job.namespace.as_str() == namespace) {
        let nodes = state.granted_nodes(job).len() as u32;
        let Some(spec) = job.spec().filter(|_| job.status == JobStatus::Active || nodes > 0) else {
            continue;
        };
        let tasks = match spec.kind {
            _ if spec.is_template() => 0,
            JobKind::Service { replicas } => replicas,
            JobKind::Batch { completions, parallelism } => parallelism.min(completions),
            JobKind::Global | JobKind::GlobalBatch => nodes,
        };
        add(&mut usage, spec, u64::from(tasks));
    }
    usage
}

/// A resource whose usage grows to more than its limit.
fn overdrawn<'a>(quota: &'a QuotaRecord, before: &Usage, after: &Usage) -> Option<(&'a String, &'a u64)> {
    quota
        .limits
        .iter()
        .find(|(resource, limit)| amount(after, resource) > amount(before, resource).max(**limit))
}

/// Whether the quota has no room for another run of a template.
pub(super) fn forbids_run(state: &State, spec: &JobSpec) -> bool {
    state.quota(spec.namespace.as_str()).is_some_and(|quota| {
        let before = recount(state, &quota.namespace);
        let mut after = before.clone();
        add(&mut after, spec, u64::from(spec.kind.width()));
        overdrawn(quota, &before, &after).is_some()
    })
}

fn check(step: &Step<'_>) -> Verdict {
    for quota in step.after.list::<QuotaRecord>("") {
        let namespace = quota.namespace.as_str();
        let used = recount(step.after, &quota.namespace);
        ensure(used == quota.used, || format!("a recount gives {used:?} for {quota:?}"))?;
        if step.before.quota(namespace).is_none() {
            continue;
        }
        let limit = overdrawn(quota, &recount(step.before, namespace), &used);
        ensure(limit.is_none(), || format!("{namespace} grew beyond {limit:?} to {used:?}"))?;
        for task in step.changed_tasks().filter(|task| step.before.task(task.id).is_none()) {
            let global = step.after.spec_of(task).is_some_and(|spec| spec.kind.is_global());
            let job = step.after.job(task.job).filter(|job| global && job.namespace.as_str() == namespace);
            let charged = job.is_none_or(|job| step.after.granted_nodes(job).contains(&task.slot.0));
            ensure(charged, || format!("a global job is not charged for {task:?}"))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_state::{
        Command,
        pb::{QuotaSet, quota_operation::Action},
    };

    use super::*;
    use crate::invariants::fixture::{Case, StepParts, service, with_spec};

    fn limit(tasks: u64) -> Command {
        let limits = [("tasks".to_owned(), tasks)].into();
        Action::Set(QuotaSet { namespace: "default".to_owned(), limits, remove: Vec::new() }).into()
    }

    fn verdict(modify: impl FnOnce(&mut StepParts)) -> Verdict {
        let mut case = Case::new();
        case.lab.done(limit(3)).unwrap();
        case.step(Command::ApplyJob { spec: service(3).into(), expect: None }, INVARIANT.step, modify)
    }

    #[test]
    fn trips_on_growth_beyond_a_limit_and_on_a_wrong_total() {
        assert_eq!(verdict(|_| {}), Ok(()));
        let beyond = verdict(|parts| {
            parts.after.done(limit(2)).unwrap();
        });
        assert!(beyond.unwrap_err().contains("grew beyond"));
        let wrong = verdict(|parts| parts.after.state = with_spec(&parts.after.state, &service(1)));
        assert!(wrong.unwrap_err().contains("a recount gives"));
    }
}
