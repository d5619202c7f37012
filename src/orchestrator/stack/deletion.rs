//! Judges the steps that delete a secret, config, network or volume.

use quorate_model::{Job, JobStatus, Name};
use quorate_state::{
    State,
    pb::{DeploymentStatus, IntentAction, IntentPhase, IntentStep, IntentUpdate, NodeStorage},
    stack_intent::IntentKind,
    volume::is_ready,
};
use quorate_wire::api::{ServiceVerdict, StackServiceStatus};

use super::survey::{Next, Survey, has_begun};

/// Whether jobs or versions of the stack are on their way out, so that what they use may yet become unused.
#[must_use]
pub fn is_settling(view: &State, namespace: &Name, stack: &str) -> bool {
    let is_updating = |job: &Job| {
        view.deployment(job).is_some_and(|one| one.status() == DeploymentStatus::Running && !one.initial)
    };
    view.stack_jobs(namespace, stack)
        .any(|job| job.status == JobStatus::Purging || view.is_retiring(job) || is_updating(job))
}

pub(super) fn next(survey: &mut Survey<'_>, step: &IntentStep) -> Next {
    let is_volume = step.action() == IntentAction::DeleteVolume;
    if has_begun(step) {
        return if is_volume { await_erasure(survey, step) } else { Next::done() };
    }
    let is_pruning = survey.intent.kind() == IntentKind::Up && !is_volume;
    if is_pruning { prune(survey, step) } else { Next::begin(Vec::new()) }
}

/// Pruning follows only an `up` that works, because a rollback needs the objects of the earlier revision.
fn prune(survey: &mut Survey<'_>, step: &IntentStep) -> Next {
    use ServiceVerdict::{Failed, Progressing, Stalled, Started};
    let Survey { view, intent, .. } = *survey;
    let statuses = survey.statuses(intent.recorded_revision);
    let any_is = |verdicts: [ServiceVerdict; 2]| {
        statuses.iter().map(StackServiceStatus::verdict).any(|one| verdicts.contains(&one))
    };
    if any_is([Stalled, Failed]) {
        let warnings = vec![format!("{} is not pruned until every service is healthy", step.name)];
        return Next::to(IntentPhase::Abandoned, IntentUpdate { warnings, ..Default::default() });
    }
    let is_settling =
        intent.namespace.parse().is_ok_and(|namespace| is_settling(view, &namespace, &intent.stack));
    if is_settling || any_is([Progressing, Started]) {
        return Next::Wait(format!("the services to be healthy before {} is pruned", step.name));
    }
    Next::begin(Vec::new())
}

fn await_erasure(Survey { view, intent, .. }: &Survey<'_>, step: &IntentStep) -> Next {
    let name = &step.name;
    let has_data = |storage: &&NodeStorage| {
        // The files of a path are never erased.
        let mut volumes = storage.deleting.iter().filter(|one| one.location.is_empty());
        volumes.any(|one| one.namespace == intent.namespace && one.name == *name)
    };
    let holders = view.list::<NodeStorage>("").filter(has_data).map(|storage| storage.node.as_str());
    let (erasing, away): (Vec<&str>, Vec<&str>) = holders.partition(|node| is_ready(view, node));
    // The services of a renewed volume are stopped meanwhile, and must not wait for the old data.
    if !erasing.is_empty() && intent.kind() != IntentKind::Up {
        // Clients join what is awaited with commas.
        return Next::Wait(format!("{} to erase the data of volume {name}", erasing.join(" and ")));
    }
    let warnings =
        away.iter().map(|node| format!("node {node} keeps the data of volume {name} until it returns"));
    Next::to(IntentPhase::Done, IntentUpdate { warnings: warnings.collect(), ..Default::default() })
}
