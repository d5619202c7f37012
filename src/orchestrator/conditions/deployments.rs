//! Deployments that have failed, were rolled back or wait for a user.

use quorate_state::access::Permission;
use quorate_wire::api::verdict::reason::{
    AWAITING_PROMOTION, DEPLOYMENT_FAILED, DEPLOYMENT_PAUSED, ROLLED_BACK,
};

use super::{Condition, Service, Severity, Stack, tasks::impact};

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    stack
        .services
        .iter()
        .filter(|service| explains(service))
        .map(|service| condition(stack, service))
        .collect()
}

/// Whether the verdict on a service is about its deployment.
pub(super) fn explains(service: &Service<'_>) -> bool {
    matches!(
        service.status.reason.as_str(),
        AWAITING_PROMOTION | DEPLOYMENT_PAUSED | DEPLOYMENT_FAILED | ROLLED_BACK
    )
}

fn condition(stack: &Stack<'_>, service: &Service<'_>) -> Condition {
    let status = service.status;
    let counts = status.counts.unwrap_or_default();
    let is_held = matches!(status.reason.as_str(), AWAITING_PROMOTION | DEPLOYMENT_PAUSED);
    let severity =
        if is_held && counts.ready >= counts.desired { Severity::Pending } else { impact(stack, service) };
    let message = format!("{} ({}/{} ready)", status.message, counts.ready, counts.desired);
    let condition = Condition::new(severity, &status.reason, service.subject(), message, &status.remedy);
    // The alert deployment-failed covers the others.
    Condition { is_quiet: !is_held, ..condition }.of(service).needs(Permission::ReadTask)
}
