//! Turns the end of a wait into warnings, or into an error with its exit code.

use quorate_wire::api::verdict::reason;
use quorate_wire::api::{
    ConditionSeverity, DeploymentStatus, GetDeploymentRequest, ServiceVerdict, StackFailure,
    StackFailureKind, StackOperation, StackOperationState, StackServiceStatus, StackStatus,
};

use super::step::{Goal, Row, Step, late_exit};
use super::{Follow, Outcome};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::wait::with_last_output;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::progress::HINT;
use crate::commands::job::warn;
use crate::render::words::printable;

/// Fails unless all of an operation was done.
pub(crate) fn check_operation(operation: &StackOperation) -> Result<(), Failure> {
    let unexplained = || match operation.state() {
        StackOperationState::Succeeded | StackOperationState::Validated => None,
        StackOperationState::Superseded => {
            Some(Failure::new(exit::CONFLICT, "a later request has taken over"))
        }
        _ => Some(Failure::new(exit::ERROR, "the operation has not succeeded")),
    };
    let failures = operation.failures.iter().map(operation_failure).collect();
    Failure::of_all(failures).or_else(unexplained).map_or(Ok(()), |failure| Err(failure.hint(HINT)))
}

fn operation_failure(failure: &StackFailure) -> Failure {
    let code = match failure.kind() {
        StackFailureKind::Failed => exit::FAILED,
        StackFailureKind::Stalled => exit::UNPLACED,
        StackFailureKind::NodeDown => exit::UNAVAILABLE,
        StackFailureKind::Superseded | StackFailureKind::Refused => exit::CONFLICT,
        StackFailureKind::Unspecified => exit::ERROR,
    };
    with_logs_hint(Failure::new(code, printable(&failure.message)), &failure.task)
}

fn with_logs_hint(failure: Failure, task: &str) -> Failure {
    if task.is_empty() { failure } else { failure.hint(format!("quorate logs {task}    show its output")) }
}

/// Fails if the services cannot reach the goal, because the operation has failed or one of them is gone.
pub(super) fn check_request(stack: &Stack, follow: &Follow, status: &StackStatus) -> Result<(), Failure> {
    if follow.goal == Goal::Operation {
        return Ok(());
    }
    if let Some(operation) = &follow.operation {
        // The cluster keeps trying a stalled service, so its status decides.
        let has_only_stalled = operation.state() == StackOperationState::Failed
            && operation.failures.iter().all(|failure| failure.kind() == StackFailureKind::Stalled);
        if !has_only_stalled {
            check_operation(operation)?;
        }
    }
    let is_listed = |name: &String| status.services.iter().any(|one| one.job == *name || one.name == *name);
    match follow.jobs.iter().chain(&follow.services).find(|name| !is_listed(name)) {
        Some(name) if status.omitted_services > 0 => {
            Err(Failure::new(exit::ERROR, format!("stack {stack} has too many services to report on {name}")))
        }
        Some(name) => Err(Failure::new(exit::CONFLICT, format!("{name} was removed while waiting"))),
        None => Ok(()),
    }
}

/// Reports each service that has not reached the goal, and then the stack's conditions.
pub(super) async fn conclude(
    context: &Context,
    stack: &Stack,
    follow: Follow,
    status: &StackStatus,
    rows: &[Row<'_>],
) -> Result<Outcome, Failure> {
    let mut failures = Vec::new();
    for &(service, step) in rows {
        let why = printable(&service.message);
        match (step, follow.goal) {
            (Step::Done, _) => failures.extend(superseded(context, stack, &follow, service).await),
            (Step::Failed(code), goal) => failures.push(explain(context, stack, service, goal, code).await),
            (_, Goal::Started) => {
                warn(&context.global, &format!("{} has not started yet: {why}", subject(stack, service)));
            }
            (Step::Deferred, _) if service.verdict() == ServiceVerdict::Paused => {
                warn(&context.global, &format!("{} is paused", subject(stack, service)));
            }
            (Step::Deferred, _) => {
                say(&format!("{} is awaiting promotion\n  {}", service.job, service.remedy))
            }
            (Step::Pending | Step::Blocked, goal) => {
                failures.push(explain(context, stack, service, goal, late_exit(service)).await);
            }
        }
    }
    for job in &follow.removed {
        let message =
            format!("job {}/{job} has not been purged yet; the operation continues", stack.namespace);
        failures.push(Failure::new(exit::UNAVAILABLE, message).hint(HINT));
    }
    // The first failure is the headline, so a cause goes before what merely waited for it.
    failures.sort_by_key(|failure| failure.exit == exit::UNAVAILABLE);
    failures.extend(report_conditions(context, stack, follow.goal, status, rows));
    let is_pending = status.conditions.iter().any(|one| {
        one.severity() == ConditionSeverity::Pending
            && rows.iter().any(|(service, _)| service.name == one.service)
    });
    let have_all_arrived = rows.iter().all(|(_, step)| *step == Step::Done);
    let is_complete = have_all_arrived && (follow.goal == Goal::Started || !is_pending);
    let outcome = Outcome { operation: follow.operation, is_complete, health: status.health() };
    Failure::of_all(failures).map_or(Ok(outcome), Err)
}

/// Returns the conditions that fail the command, and warns of the others.
fn report_conditions(
    context: &Context,
    stack: &Stack,
    goal: Goal,
    status: &StackStatus,
    rows: &[Row<'_>],
) -> Vec<Failure> {
    let mut failures = Vec::new();
    for condition in &status.conditions {
        let step = rows.iter().find(|(service, _)| service.name == condition.service).map(|(_, step)| *step);
        let is_own = condition.service.is_empty() || step.is_some();
        let is_reported = step.is_some_and(|step| step != Step::Done) && !condition.blocking;
        let is_expected = goal == Goal::Started && condition.severity() == ConditionSeverity::Pending;
        let is_relevant = is_own || condition.severity() >= ConditionSeverity::Degraded;
        let problem = printable(&format!("{}: {}", condition.subject, condition.message));
        let remedy = (!condition.remedy.is_empty()).then(|| printable(&condition.remedy));
        if condition.blocking && is_own && goal != Goal::Scaled {
            let failure = Failure::new(exit::FAILED, format!("stack {stack} is deployed, but does not work"));
            // As a detail, the remedy stays with its problem when failures are merged.
            failures.push(remedy.into_iter().fold(failure.detail(problem), Failure::detail).hint(HINT));
        } else if is_relevant && !is_reported && !is_expected {
            let remedy = remedy.map(|remedy| format!("\n  {remedy}")).unwrap_or_default();
            warn(&context.global, &format!("{problem}{remedy}"));
        }
    }
    failures
}

fn subject(stack: &Stack, service: &StackServiceStatus) -> String {
    if service.container.is_empty() {
        format!("job {}/{}", stack.namespace, service.job)
    } else {
        format!("service {}", printable(&service.name))
    }
}

async fn explain(
    context: &Context,
    stack: &Stack,
    service: &StackServiceStatus,
    goal: Goal,
    code: u8,
) -> Failure {
    let outcome = match code {
        exit::CONFLICT => "was stopped while waiting",
        exit::UNPLACED => "was accepted, but its tasks cannot be placed",
        exit::UNAVAILABLE => "has not converged yet; the operation continues",
        _ if goal == Goal::Started => "did not start",
        _ if service.reason == reason::ROLLED_BACK && !service.updating => "was rolled back",
        _ => "did not become healthy",
    };
    let mut failure = Failure::new(code, format!("{} {outcome}", subject(stack, service)));
    if !service.message.is_empty() {
        failure = failure.detail(printable(&service.message));
    }
    if !service.message.contains(&service.start_error) {
        failure = failure.detail(printable(&service.start_error));
    }
    if code == exit::FAILED && !service.task.is_empty() {
        failure = with_last_output(context, failure, &service.task).await;
    }
    if service.remedy.is_empty() {
        return with_logs_hint(failure, &service.task).hint(HINT);
    }
    failure.hint(printable(&service.remedy))
}

/// The error for a service that is well only because a later version has replaced this command's.
async fn superseded(
    context: &Context,
    stack: &Stack,
    follow: &Follow,
    service: &StackServiceStatus,
) -> Option<Failure> {
    let version = follow.versions.get(&service.job).copied().filter(|own| *own < service.version)?;
    let request = GetDeploymentRequest {
        namespace: stack.namespace.clone(),
        job: service.job.clone(),
        version,
        read: None,
    };
    let own = context.client.get_deployment(request).await.ok()?.deployment?;
    // Scaling makes a version too, but lets the deployment go on.
    let has_taken_effect = matches!(own.status(), DeploymentStatus::Running | DeploymentStatus::Successful);
    let message = format!("{} was superseded by version {}", subject(stack, service), service.version);
    (!has_taken_effect)
        .then(|| Failure::new(exit::CONFLICT, message).hint("quorate compose history    see who changed it"))
}
