//! Images that the loss of one node would leave to a registry. One that a task cannot get fails that task instead.

use quorate_model::{ContainerSpec, NodeId};
use quorate_state::image::copies;

use super::{Condition, Severity, Stack};
use crate::image_copies::COPIES;

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let mut all = Vec::new();
    for service in stack.active() {
        let lacking =
            service.spec.containers.values().filter_map(|container| missing_spare(stack, container));
        all.extend(lacking.map(|condition| condition.of(service)));
    }
    all
}

fn missing_spare(stack: &Stack<'_>, container: &ContainerSpec) -> Option<Condition> {
    let view = stack.view;
    let records = || copies::of(view, stack.namespace, container);
    let failed = records().find(|copy| !copy.problem.is_empty() && copy.released_ms == 0)?;
    let holders = records().filter_map(|copy| copies::holder(view, copy)).count();
    let subject = format!("image {}", container.image.as_deref()?);
    let message = format!(
        "node {} could not get a spare copy: {}",
        view.node(NodeId(failed.node))?.name,
        failed.problem
    );
    let remedy =
        format!("check that node's disk and its way to the registry; see {}", stack.command("image ls"));
    (holders < COPIES).then(|| Condition::new(Severity::Warning, "no-spare", subject, message, remedy))
}
