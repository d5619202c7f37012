//! Refuses an update whose new tasks can never run beside the old ones.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Invalid, Job, JobSpec, Node, NodeId, SlotRole};

use crate::{Rejection, State};

/// Only the job's own tasks count as obstacles, because other jobs may end and nodes may return. `all` is whether the
/// update also replaces tasks that already run `spec`.
pub(super) fn check(
    state: &State,
    job: &Job,
    spec: &JobSpec,
    all: bool,
    canaries: bool,
) -> Result<(), Rejection> {
    let policy = spec.update_policy();
    if !canaries && !policy.start_first {
        return Ok(());
    }
    let mut own: BTreeMap<NodeId, Vec<&JobSpec>> = BTreeMap::new();
    let mut ready = 0;
    let mut outdated = 0;
    for task in state.tasks_of(job.id).filter(|t| t.tracking.role == SlotRole::Primary && state.is_ready(t)) {
        let (Some(node), Some(running)) = (task.node, job.specs.get(&task.version)) else { continue };
        own.entry(node).or_default().push(running);
        ready += 1;
        outdated += u32::from(all || !running.runs_like(spec));
    }
    let desired = if spec.kind.is_global() { ready } else { spec.kind.width() };
    if ready > desired {
        // Scaling down makes room first.
        return Ok(());
    }
    let needed = outdated.min(if canaries { policy.canary.of(desired) } else { 1 });
    let pinned = spec.stays_on_node() && own.values().flatten().all(|running| running.stays_on_node());
    let mut places = 0_u64;
    let mut obstacles = BTreeSet::new();
    for node in state.nodes().filter(|node| spec.placement.violated_by(node).is_none()) {
        let (count, obstacle) = room(node, spec, own.get(&node.id).map_or(&[], Vec::as_slice), pinned);
        places = places.saturating_add(count);
        obstacles.insert(obstacle);
    }
    if places >= u64::from(needed) {
        return Ok(());
    }
    if obstacles.is_empty() {
        obstacles.insert("placement.constraints");
    }
    let (path, what, advice) = if canaries {
        ("update.canary", "the canaries", "use fewer canaries")
    } else {
        ("update.order", "start-first", "use stop-first")
    };
    let limits = Vec::from_iter(obstacles).join(" and ");
    let room = format!("the nodes have room for {places} of {needed} more beside the job's running tasks");
    let reason = format!("{what} can never fit: {room}, limited by {limits}; add a node or {advice}");
    Err(Rejection::JobInvalid(Invalid::new(path, reason).into()))
}

/// How many tasks of `spec` fit on a node beside `running`, and what limits them.
fn room(node: &Node, spec: &JobSpec, running: &[&JobSpec], pinned: bool) -> (u64, &'static str) {
    let free = running.iter().fold(node.facts.allocatable(), |free, other| free.minus(other.reserve()));
    let reserve = spec.reserve();
    let ports = spec.host_ports().collect::<BTreeSet<_>>();
    let taken = running.iter().any(|other| other.host_ports().any(|port| ports.contains(&port)));
    let below = |limit: u32| (limit > 0).then(|| u64::from(limit).saturating_sub(running.len() as u64));
    let devices = spec.devices().into_iter().filter_map(|(kind, count)| {
        let offered = node.facts.devices.iter().filter(|one| one.kind == kind).count() as u64;
        let used = running.iter().filter_map(|other| other.devices().remove(&kind)).map(u64::from).sum();
        offered.saturating_sub(used).checked_div(count.into())
    });
    let limits = [
        ((!ports.is_empty()).then_some(u64::from(!taken)), "host ports"),
        (below(spec.placement.max_per_node), "placement.maxPerNode"),
        (below(node.facts.max_tasks), "the agents' task limits"),
        (free.cpu_millis.checked_div(reserve.cpu_millis), "CPU"),
        (free.memory_bytes.checked_div(reserve.memory_bytes), "memory"),
        (devices.min(), "devices"),
        (pinned.then_some(running.len() as u64), "tasks that must stay on their nodes"),
    ];
    let limits = limits.into_iter().filter_map(|(count, what)| Some((count?, what)));
    limits.min_by_key(|(count, _)| *count).unwrap_or((u64::MAX, ""))
}
