//! Tags that have moved, or cannot be checked. The services still run what was deployed, so these are only warnings.

use quorate_state::{access::Permission, image_update};

use super::{Condition, Severity, Stack};
use crate::image_updates::wording::{self, Notice};

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let mut all = Vec::new();
    for update in image_update::of_stack(stack.view, stack.namespace, stack.name) {
        let notices = [wording::of_digest(stack.view, update), wording::of_check(stack.view, update)];
        for Notice { reason, message, remedy, .. } in notices.into_iter().flatten() {
            let subject = format!("image {}", update.tag);
            // The reason of a failed deployment can quote a task.
            all.push(
                Condition::new(Severity::Warning, reason, subject, message, remedy)
                    .needs(Permission::ReadTask),
            );
        }
    }
    all
}
