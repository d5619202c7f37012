//! Memory limits that a node cannot enforce.

use std::collections::BTreeSet;

use quorate_model::{
    RuntimeKind,
    capability::{MEMORY_LIMITS_REMEDY, NO_MEMORY_LIMITS},
    explain::abbreviate,
};

use super::{Condition, Service, Severity, Stack};

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    stack.active().filter_map(|service| discarded(stack, service)).collect()
}

fn discarded(stack: &Stack<'_>, service: &Service<'_>) -> Option<Condition> {
    let mut containers = service.spec.containers.values();
    if !containers.any(|one| one.runtime == RuntimeKind::Docker && one.limit.memory_bytes > 0) {
        return None;
    }
    let view = stack.view;
    let nodes =
        view.tasks_of(service.job.id).filter(|task| task.is_live()).filter_map(|task| view.node_of(task));
    let lacking = nodes.filter(|node| node.facts.capabilities.contains(NO_MEMORY_LIMITS));
    let names: BTreeSet<String> = lacking.map(|node| node.name.to_string()).collect();
    if names.is_empty() {
        return None;
    }
    let names = abbreviate(&Vec::from_iter(names));
    let message =
        format!("its memory limit is discarded on {names}, where the kernel has no memory controller");
    let subject = service.subject();
    Some(
        Condition::new(Severity::Warning, "no-memory-limit", subject, message, MEMORY_LIMITS_REMEDY)
            .of(service),
    )
}
