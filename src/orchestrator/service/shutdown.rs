//! Which tasks move off a node that is shutting down.
//!
//! Such a node stops all its tasks at once, but keeps its lease until the slowest has ended and its data has been sent. Waiting
//! for it to be marked down would make a reboot a longer outage than a power loss.

use quorate_model::{JobSpec, Node, NodeStatus, Task, Volume, volume::is_system_path};
use quorate_state::{
    placement_group::{Member, PlacementGroup},
    volume::standby::shutdown::is_announced,
};

use super::{Context, replica::Replica};

/// Whether a shutdown of `node` is a reason to move `task`. The others are left to `node_loss`.
pub(super) fn moves(context: &Context<'_>, task: &Task, node: &Node) -> bool {
    // A node that is down still has the condition with which it went down.
    if node.status != NodeStatus::Ready || !is_announced(node) {
        return false;
    }
    let own_spec = context.view.spec_of(task);
    let has_data = own_spec.is_some_and(|spec| spec.has_local_volume() || writes_to_storage(spec));
    let stays = has_data || awaits_return(context.spec) || context.is_single_instance(task);
    !stays && !draws_others_along(context, node)
}

/// Whether the job's tasks are kept for as long as their node may return, although they could run elsewhere.
fn awaits_return(spec: &JobSpec) -> bool {
    // Such a task gets its data back if the node returns within its lease. That data may be in a host path.
    let may_leave_data = spec.allows_fresh_volume();
    let asks_for_wait = !spec.replace_after().is_zero() || spec.keeps_returning_task();
    let must_not_overlap = spec.single_instance() || writes_to_storage(spec);
    may_leave_data || asks_for_wait || must_not_overlap
}

/// Whether the job may write to a volume or path. If that is shared, an early successor would be a second writer.
fn writes_to_storage(spec: &JobSpec) -> bool {
    let is_storage = |volume: &Volume| match volume {
        Volume::Named { .. } => true,
        // Many files mount /etc/localtime or a socket without `:ro`.
        Volume::Bind { source } => !is_system_path(source),
        Volume::Tmpfs { .. } => false,
    };
    let mounts = spec.containers.values().flat_map(|container| &container.mounts);
    mounts
        .filter(|mount| !mount.read_only)
        .filter_map(|mount| spec.volumes.get(&mount.volume))
        .any(is_storage)
}

/// Whether a placement rule could make a task that should stay on `node` follow the job's move.
fn draws_others_along(context: &Context<'_>, node: &Node) -> bool {
    let view = context.view;
    let should_stay = |member: &Member<'_>| {
        let is_drawn = member.nodes.contains(&node.id) && !member.spec.stays_on_node();
        is_drawn && (awaits_return(member.spec) || view.has_followers(member.job))
    };
    view.has_followers(context.job)
        || PlacementGroup::of(view, context.spec).is_some_and(|group| group.members.iter().any(should_stay))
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
