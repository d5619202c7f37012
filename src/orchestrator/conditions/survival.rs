//! A promise of `survive: node-loss` that does not hold. The leader records that, so a status needs no simulation.

use quorate_state::promise;

use super::{Condition, Severity, Stack};

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let broken = promise::broken_by_stack(stack.view, stack.namespace.as_str(), stack.name);
    let is_promised = || stack.active().any(|service| service.spec.survives_node_loss());
    let Some(broken) = broken.filter(|_| is_promised()) else { return Vec::new() };
    let subject = match broken.service.as_str() {
        "" => broken.subject.clone(),
        service => format!("service {service}"),
    };
    let message = format!("it would not survive {}", broken.message);
    let remedy = format!("{}; see {}", broken.remedy, stack.compose("check"));
    // It has an alert of its own.
    let condition = Condition::new(Severity::Degraded, &broken.reason, subject, message, remedy).quiet();
    vec![Condition { service: broken.service.clone(), ..condition }]
}
