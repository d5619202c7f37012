//! What becomes of a slot whose node is up, but has lost the runtime. A task that still runs there is left alone.

use quorate_state::pb::{SlotAction, SlotChange};

use super::{Context, replica::Replica};
use crate::{
    slot::RUNTIME_PATIENCE,
    successors::{self, RECHECK_INTERVAL},
};

/// The change that replaces a primary task which cannot run, if another node can take its successor.
pub(super) fn replace(context: &Context<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    let task = replica.primary;
    let view = context.view;
    task.node?;
    let since = view.disabled_since(task).filter(|_| !view.is_bound_to_node(task))?;
    if !context.reached(since.saturating_add(RUNTIME_PATIENCE.max(context.spec.replace_after()))) {
        return None;
    }
    let change = replica.start_without_blame(context, SlotAction::Refill);
    // Without a successor it keeps its container, which restarts as soon as the runtime is back.
    if !successors::unplaceable(view, context.tick, context.job.id, &[change]).is_empty() {
        context.recheck_after(RECHECK_INTERVAL);
        return None;
    }
    Some(change)
}
