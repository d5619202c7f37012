//! Services that lack ready replicas.

use quorate_model::JobSpec;
use quorate_state::{
    access::Permission,
    notification::{AlertKind, alert_key, last_failure, with_reason},
    pb::OpenAlert,
    volume::members,
};
use quorate_wire::api::{ServiceVerdict, verdict::reason};

use super::{Condition, Service, Severity, Stack, deployments, ports::published_port};

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let unconfirmed = stack.services.iter().filter_map(unconfirmed_stop);
    if stack.is_stopped() {
        return unconfirmed.collect();
    }
    let condition = |service: &Service<'_>| {
        let found = suspension(stack, service).or_else(|| failed_run(stack, service));
        Some(found.or_else(|| shortage(stack, service))?.of(service))
    };
    stack.services_and_guests().filter_map(condition).chain(unconfirmed).collect()
}

/// How bad it is that a service has a problem.
pub(super) fn impact(stack: &Stack<'_>, service: &Service<'_>) -> Severity {
    // Nobody visits a one-shot service. Those that wait for it have conditions of their own.
    let is_serving = service.status.counts.is_some_and(|counts| counts.ready > 0);
    let is_tolerable =
        is_serving || service.spec.kind.is_batch() || members::is_dispensable(stack.view, service.spec);
    if is_tolerable { Severity::Degraded } else { Severity::Down }
}

/// Whether a service is on its way, and nothing has gone wrong so far.
pub(super) fn is_starting(service: &Service<'_>) -> bool {
    let status = service.status;
    let has_lost_tasks = status.counts.is_some_and(|counts| counts.crash_looping + counts.unknown > 0);
    matches!(status.verdict(), ServiceVerdict::Progressing | ServiceVerdict::Started)
        && matches!(status.reason.as_str(), "" | reason::DEPENDENCY)
        && !has_lost_tasks
}

pub(super) fn has_visitors(spec: &JobSpec) -> bool {
    !spec.job_options.routes.is_empty() || published_port(spec).is_some()
}

fn suspension(stack: &Stack<'_>, service: &Service<'_>) -> Option<Condition> {
    let (severity, state, verb) = match service.status.verdict() {
        ServiceVerdict::Paused => (Severity::Warning, "paused", "unpause"),
        ServiceVerdict::Stopped if has_visitors(service.spec) => (Severity::Down, "stopped", "start"),
        ServiceVerdict::Stopped if !service.spec.kind.is_batch() => (Severity::Degraded, "stopped", "start"),
        _ => return None,
    };
    let remedy = format!("resume it: {}", stack.compose(&format!("{verb} {}", service.name)));
    Some(Condition::new(severity, state, service.subject(), format!("it is {state}"), remedy).quiet())
}

fn unconfirmed_stop(service: &Service<'_>) -> Option<Condition> {
    let status = service.status;
    let may_still_run = status.verdict() == ServiceVerdict::Stopped && status.reason == reason::NODE_DOWN;
    may_still_run.then(|| {
        Condition::new(
            Severity::Warning,
            reason::NODE_DOWN,
            service.subject(),
            &status.message,
            &status.remedy,
        )
        .of(service)
        .needs(Permission::ReadTask)
    })
}

fn failed_run(stack: &Stack<'_>, service: &Service<'_>) -> Option<Condition> {
    let run =
        stack.view.last_run(service.job.id).filter(|run| run.failed && service.job.status.wants_tasks())?;
    let remedy = format!("see its runs: quorate job runs {}", service.job.key());
    let condition = Condition::new(Severity::Degraded, "run-failed", service.subject(), &run.reason, remedy);
    Some(condition.quiet().needs(Permission::ReadTask))
}

fn shortage(stack: &Stack<'_>, service: &Service<'_>) -> Option<Condition> {
    let status = service.status;
    let subject = service.subject();
    let watch = format!("watch its tasks: quorate status {}", service.job.key());
    let is_looping = status.counts.is_some_and(|counts| counts.crash_looping > 0);
    let condition = match status.verdict() {
        ServiceVerdict::Stopped | ServiceVerdict::Completed => return None,
        _ if deployments::explains(service) => return None,
        _ if is_starting(service) => {
            Condition::new(Severity::Pending, "converging", subject, &status.message, watch)
        }
        _ if !status.remedy.is_empty() => {
            Condition::new(impact(stack, service), &status.reason, subject, &status.message, &status.remedy)
        }
        // A crash loop looks healthy during each of its short runs.
        _ if is_looping => {
            let last = last_failure(stack.view, stack.view.tasks_of(service.job.id).map(AsRef::as_ref));
            let message = with_reason("it has crashed repeatedly, and has not been stable since", &last);
            let remedy = format!("read its output: {}", stack.compose(&format!("logs {}", service.name)));
            Condition::new(impact(stack, service), reason::CRASH_LOOP, subject, message, remedy)
        }
        ServiceVerdict::Healthy => return None,
        _ => Condition::new(impact(stack, service), reason::NODE_DOWN, subject, &status.message, watch),
    };
    let is_quiet = is_announced(stack, service, &condition);
    Some(Condition { is_quiet, ..condition }.needs(Permission::ReadTask))
}

/// Whether the alert of a job or a node says the same.
fn is_announced(stack: &Stack<'_>, service: &Service<'_>, condition: &Condition) -> bool {
    let subject = format!("job {}", service.job.name);
    let key = alert_key(stack.namespace.as_str(), AlertKind::CrashLoop.as_str(), &subject);
    match condition.reason.as_str() {
        reason::DEPENDENCY => service.status.verdict() == ServiceVerdict::Failed,
        // That a lost node has taken a whole service with it is news.
        reason::NODE_DOWN => condition.severity < Severity::Down,
        _ => stack.view.get::<OpenAlert>(&key).is_some(),
    }
}
