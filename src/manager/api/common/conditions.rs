//! Conditions in responses.

use quorate_model::JobSpec;
use quorate_orchestrator::conditions::{Condition, Sites};
use quorate_state::State;
use quorate_wire::{api as pb, common::HttpRoute};

use crate::{access, core::Core, stack_reports};

/// A condition as the caller may see it. Leaving it out would show a broken stack as healthy.
pub(crate) fn shown(namespace: &str, mut condition: Condition) -> pb::StackCondition {
    if !access::allows(condition.permission, Some(namespace)) {
        condition.kind.clone_into(&mut condition.subject);
        condition.message.clone_from(&condition.reason);
        condition.remedy = format!("the details need the permission {}", condition.permission);
    }
    pb::StackCondition {
        kind: condition.kind.to_owned(),
        severity: condition.severity.into(),
        service: condition.service,
        subject: condition.subject,
        reason: condition.reason,
        message: condition.message,
        remedy: condition.remedy,
        blocking: condition.is_blocking,
    }
}

/// A condition and its remedy in one line.
pub(crate) fn line(condition: &pb::StackCondition) -> String {
    format!("{}: {}; {}", condition.subject, condition.message, condition.remedy)
}

/// What would keep visitors from a job's routes, however well its tasks run.
pub(crate) fn site_warnings(core: &Core, view: &State, spec: &JobSpec) -> Vec<String> {
    let routes = spec.http_routes();
    if routes.is_empty() {
        return Vec::new();
    }
    let namespace = spec.namespace.as_str();
    let read = |route: &HttpRoute| stack_reports::certificate(core, view, namespace, route);
    let found = Sites::new(view, core.clock.now()).of_routes(namespace, &routes, &read);
    let serious = found.into_iter().filter(|one| one.severity >= pb::ConditionSeverity::Degraded);
    serious.map(|one| line(&shown(namespace, one))).collect()
}
