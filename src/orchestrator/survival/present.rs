//! Keeps a check from passing for a stack that is down already.

use std::collections::BTreeSet;

use quorate_model::Name;
use quorate_state::{State, access::Permission};
use quorate_wire::api::{GapSeverity, StackHealth, SurvivalGap, SurvivalReport, SurvivalVerdict};

use super::{Scope, gap::Kind};
use crate::conditions::{Report, command};

/// Fails a report that would pass, if a stack in its scope is down. `status` is that of a stack.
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
    let Some(down) = statuses.find(|one| one.status.health() == StackHealth::Down) else { return };
    let gap = gap_of(&down);
    report.set_verdict(SurvivalVerdict::Fails);
    report.scenarios.iter_mut().for_each(|scenario| scenario.set_verdict(SurvivalVerdict::Fails));
    report.summary = format!("Down without the loss of a machine ({})", gap.message);
    report.gaps.insert(0, gap);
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
