//! Judges the step that undoes an update. It ends with the deployment of the earlier version.

use quorate_state::{
    pb::{DeploymentStatus, IntentStep},
    stack_intent::{FailureKind, failure},
};

use super::survey::{Next, Survey};

pub(super) fn next(survey: &Survey<'_>, step: &IntentStep) -> Next {
    let service = &step.service;
    let latest = survey.job(step).and_then(|job| survey.view.deployment(job));
    let Some(rollback) = latest.filter(|latest| latest.rollback_of == step.version) else {
        let message = format!("service {service} was taken over by a later deployment");
        return Next::fail(failure(step, FailureKind::Superseded, &message));
    };
    let kind = match rollback.status() {
        DeploymentStatus::Running => return Next::Wait(format!("{service} to run its earlier version")),
        DeploymentStatus::Successful => return Next::done(),
        DeploymentStatus::Paused | DeploymentStatus::AwaitingPromotion => FailureKind::Stalled,
        _ => FailureKind::Failed,
    };
    let message = format!("the rollback of service {service} has not finished: {}", rollback.reason);
    Next::fail(failure(step, kind, &message))
}
