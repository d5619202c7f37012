//! Keeps a check from passing for a stack that is down already, or has a service that keeps crashing.

use std::collections::BTreeSet;

use quorate_model::{Job, Name, SlotRole};
use quorate_state::{State, access::Permission};
use quorate_wire::api::{GapSeverity, StackHealth, SurvivalGap, SurvivalReport, SurvivalVerdict};

use super::{Scope, gap::Kind};
use crate::{
    conditions::{Report, command},
    stack::service_name,
};

/// Fails a report that would pass, if a stack in its scope is down or a service is crash-looping. `status` is that of a stack.
///
/// The gap does not count against the promise. That is about the loss of a machine, and the stack's status already has the cause.
pub fn fail_if_down(
    report: &mut SurvivalReport,
    view: &State,
    scope: Scope<'_>,
    status: impl Fn(&Name, &str) -> Option<Report>,
) {
    if report.verdict() != SurvivalVerdict::Survives {
        return;
    }
    let specs = scope.jobs(view).into_iter().filter_map(|job| view.job(job)?.spec());
    let stacks: BTreeSet<(&Name, &str)> = specs
        .map(|spec| (&spec.namespace, spec.job_options.stack.as_str()))
        .filter(|(_, stack)| !stack.is_empty())
        .collect();
    let mut statuses = stacks.into_iter().filter_map(|(namespace, stack)| status(namespace, stack));
    let (introduction, gap) = match statuses.find(|one| one.status.health() == StackHealth::Down) {
        Some(down) => ("Down", gap_of(&down)),
        None => {
            let mut jobs = scope.jobs(view).into_iter().filter_map(|job| view.job(job));
            let Some(gap) = jobs.find_map(|job| crash_loop(view, job)) else { return };
            ("Failing", gap)
        }
    };
    report.set_verdict(SurvivalVerdict::Fails);
    report.scenarios.iter_mut().for_each(|scenario| scenario.set_verdict(SurvivalVerdict::Fails));
    report.summary = format!("{introduction} without the loss of a machine ({})", gap.message);
    report.gaps.insert(0, gap);
}

/// Between two crashes a task is ready, so the simulation takes it for one that works.
fn crash_loop(view: &State, job: &Job) -> Option<SurvivalGap> {
    job.spec().filter(|spec| job.status.wants_tasks() && !spec.is_exempt_from_survival())?;
    let mut replicas =
        view.tasks_of(job.id).filter(|task| task.is_live() && task.tracking.role == SlotRole::Primary);
    replicas.any(|task| task.tracking.is_crash_looping()).then(|| SurvivalGap {
        kind: Kind::Tasks.as_str().to_owned(),
        severity: GapSeverity::Fatal.into(),
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        service: service_name(job).to_owned(),
        message: format!("{} keeps crashing", service_name(job)),
        remedy: format!("see {}", command(job.namespace.as_str(), &format!("logs {}", job.name))),
        ..SurvivalGap::default()
    })
}

fn gap_of(down: &Report) -> SurvivalGap {
    let name = &down.status.name;
    // Whoever may run a check may read the jobs, but not every other object.
    let worst = down.conditions.first().filter(|worst| worst.permission == Permission::ReadJob);
    let cause = worst.map(|worst| format!(": {}: {}", worst.subject, worst.message)).unwrap_or_default();
    SurvivalGap {
        kind: Kind::Tasks.as_str().to_owned(),
        severity: GapSeverity::Fatal.into(),
        message: format!("stack {name} is down{cause}"),
        remedy: format!("see {}", command(&down.status.namespace, &format!("status --stack {name}"))),
        ..SurvivalGap::default()
    }
}
