//! Routes whose requests fail.

use quorate_model::{JobId, network::AuthTarget};
use quorate_state::{State, pb::ServiceRecord};
use quorate_wire::{
    agent::{MapEndpoint, endpoint},
    api::ServiceVerdict,
    common::HttpRoute,
};

use super::{Condition, Service, Severity, Stack, tasks::is_starting};

/// Stands for the address of any node, where only the existence of a target matters.
const ANY_NODE: &str = "0.0.0.0";

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let mut all = Vec::new();
    for service in stack.active() {
        let Some(record) = stack.view.service(service.job) else { continue };
        // A retired route is meant to lose its tasks.
        for route in record.routes.iter().filter(|route| !route.retired) {
            let subject = subject(route);
            let forwards_requests = route.port != 0;
            if forwards_requests && targets(stack.view, record, route).next().is_none() {
                all.extend(unserved(stack, service, &subject));
            }
            let failing =
                route.forward_auths().filter_map(|auth| authentication(stack, record, &auth.url, &subject));
            all.extend(failing.map(|condition| condition.of(service)));
        }
    }
    all
}

pub(super) fn subject(route: &HttpRoute) -> String {
    let host = if route.host.is_empty() { "*" } else { &route.host };
    format!("route {host}{}", route.path)
}

/// The condition of a route or port that leads to no task.
pub(super) fn unserved(stack: &Stack<'_>, service: &Service<'_>, subject: &str) -> Option<Condition> {
    let name = service.name;
    let down = |reason, message: &str, remedy: String| {
        Condition::new(Severity::Down, reason, subject, message, remedy)
    };
    let condition = match service.status.verdict() {
        // The condition of the service says it all.
        ServiceVerdict::Paused | ServiceVerdict::Stopped => return None,
        _ if is_starting(service) => return None,
        _ if service.status.counts.is_none_or(|counts| counts.desired == 0) => {
            let remedy = format!("give it one: {}", stack.compose(&format!("scale {name}=1")));
            down("no-replicas", &format!("service {name} has no replicas"), remedy).quiet()
        }
        ServiceVerdict::Completed => {
            let remedy =
                format!("give it a restart policy, or run {}", stack.compose(&format!("start {name}")));
            down("no-ready-task", &format!("service {name} has exited"), remedy)
        }
        ServiceVerdict::Healthy => {
            let message = format!("the gateway has no way to reach the tasks of service {name}");
            down("unreachable", &message, "check the service's ports and network mode".to_owned()).blocking()
        }
        _ => down("no-ready-task", "no task is ready", format!("fix service {name}")).quiet(),
    };
    Some(condition.of(service))
}

fn authentication(stack: &Stack<'_>, record: &ServiceRecord, url: &str, subject: &str) -> Option<Condition> {
    let message = authentication_problem(stack.view, record, url)?;
    let other = stack.view.authenticator(record, &AuthTarget::parse(url)?.name);
    let own = other.and_then(|other| stack.services.iter().find(|service| service.job.id.0 == other.job));
    let severity = if own.is_some_and(is_starting) { Severity::Pending } else { Severity::Down };
    // It does not fail `up`, because the stack of the authentication service may be the next to be deployed.
    Some(Condition::new(
        severity,
        "authentication",
        subject,
        message,
        "start that service, or correct forwardAuth",
    ))
}

fn ready_tasks(view: &State, service: &ServiceRecord) -> impl Iterator<Item = MapEndpoint> {
    let ready = view.tasks_of(JobId(service.job)).filter(|task| task.status.is_ready());
    ready.filter_map(|task| endpoint(view, task.id.0)).filter(|task| task.ready)
}

/// The tasks that can take the requests of a route.
pub fn targets(
    view: &State,
    service: &ServiceRecord,
    route: &HttpRoute,
) -> impl Iterator<Item = MapEndpoint> {
    ready_tasks(view, service).filter(|task| task.route_target(route, ANY_NODE).is_some())
}

/// Why the gateway cannot ask the `forwardAuth` service at `url`.
#[must_use]
pub fn authentication_problem(view: &State, service: &ServiceRecord, url: &str) -> Option<String> {
    let AuthTarget { name, port, .. } = AuthTarget::parse(url)?;
    let Some(other) = view.authenticator(service, &name) else {
        return Some(format!("the authentication service {name} is not a job of this namespace"));
    };
    let mut tasks = ready_tasks(view, other).peekable();
    if tasks.peek().is_none() {
        return Some(format!("the authentication service {} has no ready task", other.name));
    }
    let is_reachable = tasks.any(|task| task.port_target(port, ANY_NODE).is_some());
    (!is_reachable).then(|| format!("the authentication service {} does not declare port {port}", other.name))
}
