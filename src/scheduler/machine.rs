//! Jobs that need a particular machine: the one with their device files, or with the rest of their placement group.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::recorded::placement as recorded;
use quorate_model::{JobKind, Node, Resources, SlotRole};
use quorate_state::{device_paths::DeviceNeeds, placement_group::PlacementGroup};

use crate::{
    group::{Group, Scope},
    ledger::Ledger,
};

/// The positions of the nodes that are not that machine, each with the reason.
pub(crate) fn obstacles(ledger: &Ledger<'_>, group: &Group<'_>) -> BTreeMap<u32, String> {
    // Such a task has no other node to choose.
    if matches!(group.affinity.scope, Scope::Only { .. }) && !is_trial_move(ledger, group) {
        return BTreeMap::new();
    }
    let devices = DeviceNeeds::of(ledger.view, group.spec);
    let homes = homes(ledger, group);
    if devices.is_empty() && homes.is_empty() {
        return BTreeMap::new();
    }
    let name = group.spec.placement_group().unwrap_or_default();
    let apart = match homes[..] {
        [home] => format!("group {name} belongs on {} (placement.group)", home.name),
        _ => format!("another job of group {name} cannot run there (placement.group)"),
    };
    let homes: BTreeSet<_> = homes.iter().map(|home| home.id).collect();
    let obstacle = |node: &Node| match devices.missing_on(node) {
        Some(path) => Some(recorded::missing_device(path)),
        None => (!homes.is_empty() && !homes.contains(&node.id)).then(|| apart.clone()),
    };
    (0..).zip(&ledger.nodes).filter_map(|(at, node)| Some((at, obstacle(node)?))).collect()
}

/// Whether the question is where a task that has a node could go instead.
fn is_trial_move(ledger: &Ledger<'_>, group: &Group<'_>) -> bool {
    group.tasks.first().and_then(|id| ledger.view.task(*id)).is_some_and(|task| task.node.is_some())
}

/// The nodes on which the tasks would be with their placement group. Empty if they may run anywhere.
fn homes<'a>(ledger: &Ledger<'a>, group: &Group<'_>) -> Vec<&'a Node> {
    // When a drain or a move of volumes takes one member away, the others follow it.
    if group.affinity.scope != Scope::Any {
        return Vec::new();
    }
    let Some(mut together) = PlacementGroup::of(ledger.view, group.spec) else { return Vec::new() };
    for member in &mut together.members {
        member.nodes.extend(ledger.placements_of(member.job.id).map(|at| ledger.nodes[at as usize].id));
    }
    let Some(own) = together.member(group.job) else { return Vec::new() };
    let mut homes = together.homes().nodes;
    // The tasks may be of an earlier version than the member's spec.
    homes.retain(|node| own.obstacle(node).is_none() && group.spec.placement.violated_by(node).is_none());
    // Running apart is better than not running. The task moves to its group once there is room.
    if replaces_lost_task(ledger, group) {
        let reserve = group.spec.reserve();
        homes
            .retain(|node| ledger.position(node.id).is_some_and(|at| reserve.fits(ledger.free[at as usize])));
    }
    // The first task decides for all.
    let roomy = with_room_for_all(ledger, &together, &homes);
    if roomy.is_empty() { homes } else { roomy }
}

fn replaces_lost_task(ledger: &Ledger<'_>, group: &Group<'_>) -> bool {
    let view = ledger.view;
    let tasks = group.tasks.iter().filter_map(|id| view.task(*id));
    let repairs = tasks.filter(|task| task.tracking.role != SlotRole::Surge);
    repairs.flat_map(|task| view.tasks_of_slot(task.job, task.slot)).any(|other| view.is_lost(other))
}

fn with_room_for_all<'a>(
    ledger: &Ledger<'_>,
    together: &PlacementGroup<'_>,
    nodes: &[&'a Node],
) -> Vec<&'a Node> {
    let mut total = Resources::default();
    let mut ports = BTreeSet::new();
    for spec in together.members.iter().map(|member| member.spec) {
        let tasks = if let JobKind::Service { replicas } = spec.kind { u64::from(replicas) } else { 1 };
        let each = spec.reserve();
        total.cpu_millis = total.cpu_millis.saturating_add(each.cpu_millis.saturating_mul(tasks));
        total.memory_bytes = total.memory_bytes.saturating_add(each.memory_bytes.saturating_mul(tasks));
        ports.extend(spec.host_ports());
    }
    let view = ledger.view;
    let has_port_taken = |node: &Node| {
        let holders = view.tasks_on(node.id).filter(|task| task.holds_resources());
        let mut taken = holders.filter_map(|task| view.spec_of(task)).flat_map(|spec| spec.host_ports());
        !ports.is_empty() && taken.any(|port| ports.contains(&port))
    };
    let has_room =
        |node: &Node| ledger.position(node.id).is_some_and(|at| total.fits(ledger.free[at as usize]));
    nodes.iter().copied().filter(|node| has_room(node) && !has_port_taken(node)).collect()
}

/// For each position, whether a slot of these tasks ran there last. The same path may be another device on another node, and
/// a group whose tasks are all replaced at once has nothing else to hold it. `None` if there is no such preference.
pub(crate) fn last_used(ledger: &Ledger<'_>, group: &Group<'_>) -> Option<Vec<bool>> {
    let spec = group.spec;
    // The preference would draw several replicas to one node.
    let has_own_device = spec.device_paths().next().is_some() && group.tasks.len() == 1;
    if !has_own_device && spec.placement_group().is_none() {
        return None;
    }
    let task = ledger.view.task(*group.tasks.first()?)?;
    let last = ledger.view.tasks_of_slot(task.job, task.slot).rev().find_map(|earlier| earlier.node)?;
    Some(ledger.nodes.iter().map(|node| node.id == last).collect())
}
