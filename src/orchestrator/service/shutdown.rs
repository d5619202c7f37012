//! Which tasks move off a node that is shutting down.
//!
//! Such a node stops all its tasks at once, but keeps its lease until the slowest has ended and its data has been sent. Waiting
//! for it to be marked down would make a reboot a longer outage than a power loss.

use quorate_model::{Node, NodeStatus, Task};
use quorate_state::volume::standby::shutdown::is_announced;

use super::{Context, replica::Replica};

/// Whether a shutdown of `node` is a reason to move `task`. The others are left to `node_loss`.
pub(super) fn moves(context: &Context<'_>, task: &Task, node: &Node) -> bool {
    // A node that is down still has the condition with which it went down.
    if node.status != NodeStatus::Ready || !is_announced(node) {
        return false;
    }
    let awaits_return = !context.spec.replace_after().is_zero() || context.spec.keeps_returning_task();
    // Even if it may start on a fresh volume, it should get its data back if the node returns within its lease.
    let has_data = context.view.spec_of(task).is_some_and(|spec| spec.has_local_volume());
    !awaits_return && !has_data && !context.is_single_instance(task)
}

/// Whether the slot's node has shut down, and a copy that is starting elsewhere is ahead of any new replacement.
pub(super) fn awaits_copy(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    let view = context.view;
    let has_announced = |task: &Task| view.node_of(task).is_some_and(|node| is_announced(node));
    let is_starting =
        |copy: &Task| copy.is_live() && copy.holds_resources() && !view.is_lost(copy) && !has_announced(copy);
    let has_shut_down = replica.is_lost(context) && has_announced(replica.primary);
    has_shut_down && replica.incoming(context).is_none() && replica.surge.is_some_and(is_starting)
}
