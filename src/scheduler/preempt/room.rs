//! What must leave one node before a pending task fits there.

use std::collections::BTreeMap;

use quorate_model::{JobSpec, Node, NodeId, Task, TaskId, preemption::outranks};
use quorate_state::State;

use super::victims::{self, Victim};
use crate::group::Need;

/// Lower is better: the victims' highest priority, their number, and the sum of their priorities.
pub(super) type Cost = (u8, usize, u32);

/// A way to make room on a node.
pub(super) struct Room {
    /// Tasks that are already stopping.
    pub(super) leaving: Vec<TaskId>,
    pub(super) victims: Vec<TaskId>,
    pub(super) cost: Cost,
}

/// Looks for room in forecasts of one view.
pub(super) struct Survey<'a> {
    /// The capacity that deployments keep for their slots.
    claims: BTreeMap<NodeId, Vec<(TaskId, &'a JobSpec)>>,
    /// Nominees that run only in the forecast, and so cannot be stopped.
    pub(super) admitted: std::collections::BTreeSet<TaskId>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(view: &'a State, vacated: &[TaskId]) -> Self {
        let mut claims: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for task in view.claimants().chain(vacated.iter().filter_map(|id| view.task(*id))) {
            if let Some((node, spec)) = crate::claims::claimed(view, task) {
                claims.entry(node).or_default().push((task.id, spec));
            }
        }
        Self { claims, admitted: [].into() }
    }

    /// The cheapest way to fit `task` on `node`, as far as capacity goes.
    pub(super) fn room(&self, state: &State, task: &Task, need: &Need, node: &Node) -> Option<Room> {
        let wanted = usage(need, state.placement_spec(task)?, |_| 0);
        let capacity = capacity(need, node);
        if wanted.iter().zip(&capacity).any(|(wanted, capacity)| wanted > capacity) {
            return None;
        }
        let priority = state.priority_of(task);
        let is_peer = |other: &Task| other.id != task.id && !outranks(priority, state.priority_of(other));
        let mut total = wanted.clone();
        let mut leaving = Vec::new();
        let mut open = Vec::new();
        let mut count =
            |amount: &[u64]| total.iter_mut().zip(amount).for_each(|(a, b)| *a = a.saturating_add(*b));
        for other in state.tasks_on(node.id).filter(|other| other.holds_resources()) {
            let kept = || other.status.unknown || (is_peer(other) && has_successor(state, other));
            if !other.is_live() && !kept() {
                leaving.push(other.id);
                continue;
            }
            let frees = usage(need, state.spec_of(other)?, |kind| withdrawn(node, other, kind));
            count(&frees);
            if state.may_preempt(priority, other) && !self.admitted.contains(&other.id) {
                open.push(Victim { task: other.id, priority: state.priority_of(other), frees });
            }
        }
        for (id, spec) in self.claims.get(&node.id).into_iter().flatten() {
            if state
                .task(*id)
                .is_some_and(|other| is_peer(other) && (other.is_unplaced() || !other.is_live()))
            {
                count(&usage(need, spec, |_| 0));
            }
        }
        let short = |at: usize| if wanted[at] == 0 { 0 } else { total[at].saturating_sub(capacity[at]) };
        let chosen = victims::choose(&(0..wanted.len()).map(short).collect::<Vec<_>>(), &open)?;
        let priorities = || chosen.iter().map(|one| one.priority);
        let cost = (priorities().max().unwrap_or(0), chosen.len(), priorities().map(u32::from).sum());
        Some(Room { leaving, victims: chosen.iter().map(|one| one.task).collect(), cost })
    }
}

/// Whether the replacement of a stopping task waits for its capacity. One with a claim is counted separately.
fn has_successor(state: &State, task: &Task) -> bool {
    let mut slot = state.tasks_of_slot(task.job, task.slot);
    task.tracking.preempted_by().is_none()
        && slot.any(|next| next.is_unplaced() && next.tracking.claim().is_none())
}

/// How many of a task's devices the node no longer offers. Stopping the task would not free them.
fn withdrawn(node: &Node, task: &Task, kind: &str) -> u64 {
    let offered = |id: &str| node.facts.devices.iter().any(|one| one.kind == kind && one.id == id);
    task.tracking.devices().iter().filter(|one| one.kind == kind && !offered(&one.id)).count() as u64
}

/// What a task of `spec` uses of each resource of `need`: device kinds, CPU, memory, task slots and host ports.
fn usage(need: &Need, spec: &JobSpec, withdrawn: impl Fn(&str) -> u64) -> Vec<u64> {
    let reserve = spec.reserve();
    let counts = spec.devices();
    let devices =
        |kind: &String| u64::from(counts.get(kind).copied().unwrap_or(0)).saturating_sub(withdrawn(kind));
    let ports = need.ports.iter().map(|port| u64::from(spec.host_ports().any(|own| own == *port)));
    need.devices
        .keys()
        .map(devices)
        .chain([reserve.cpu_millis, reserve.memory_bytes, 1])
        .chain(ports)
        .collect()
}

/// What an empty node has, in the order of [`usage`].
fn capacity(need: &Need, node: &Node) -> Vec<u64> {
    let facts = &node.facts;
    let all = node.facts.allocatable();
    let devices = |kind: &String| facts.devices.iter().filter(|one| one.kind == *kind).count() as u64;
    let slots = if facts.max_tasks == 0 { u64::MAX } else { u64::from(facts.max_tasks) };
    let ports = need.ports.iter().map(|_| 1);
    need.devices.keys().map(devices).chain([all.cpu_millis, all.memory_bytes, slots]).chain(ports).collect()
}
