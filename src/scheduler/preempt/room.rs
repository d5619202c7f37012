//! What must leave one node before a pending task fits there.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{JobSpec, Node, NodeId, Task, TaskId, preemption::outranks};
use quorate_state::State;

use super::victims::{self, Victim};
use crate::{group::Need, promotions::Held};

/// The harm that a set of victims suffers. The fields are compared in order, and lower is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cost {
    highest_priority: u8,
    victims: usize,
    sum_of_priorities: u32,
}

impl Cost {
    fn of(victims: &[&Victim]) -> Self {
        let priorities = || victims.iter().map(|victim| victim.priority);
        Self {
            highest_priority: priorities().max().unwrap_or(0),
            victims: victims.len(),
            sum_of_priorities: priorities().map(u32::from).sum(),
        }
    }
}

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
    /// The capacity that is kept for tasks that will start on a standby copy.
    promotions: Vec<Held<'a>>,
    /// Nominees that run only in the forecast, and so cannot be stopped.
    pub(super) admitted: BTreeSet<TaskId>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(view: &'a State, vacated: &[TaskId], promotions: Vec<Held<'a>>) -> Self {
        let mut claims: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for task in view.claimants().chain(vacated.iter().filter_map(|id| view.task(*id))) {
            if let Some((node, spec)) = crate::claims::claimed(view, task) {
                claims.entry(node).or_default().push((task.id, spec));
            }
        }
        Self { claims, promotions, admitted: BTreeSet::new() }
    }

    /// The cheapest way to fit `task` on `node`, as far as capacity goes.
    pub(super) fn room(&self, state: &State, task: &Task, need: &Need, node: &Node) -> Option<Room> {
        let wanted = usage(need, state.placement_spec(task)?, |_| 0);
        let capacity = capacity(need, node);
        let exceeds_empty_node = wanted.iter().zip(&capacity).any(|(wanted, capacity)| wanted > capacity);
        if exceeds_empty_node {
            return None;
        }
        let priority = state.priority_of(task);
        // Room that is kept for another task is respected unless this one outranks it.
        let is_peer = |other: &Task| other.id != task.id && !outranks(priority, state.priority_of(other));
        let mut demand = wanted.clone();
        let mut leaving = Vec::new();
        let mut candidates = Vec::new();
        for other in state.tasks_on(node.id).filter(|other| other.holds_resources()) {
            // A task whose runtime is unreachable would not stop.
            let keeps_its_room = || other.status.unknown || (is_peer(other) && has_successor(state, other));
            if !other.is_live() && !keeps_its_room() {
                leaving.push(other.id);
                continue;
            }
            let frees = usage(need, state.spec_of(other)?, |kind| withdrawn(node, other, kind));
            add(&mut demand, &frees);
            if state.may_preempt(priority, other) && !self.admitted.contains(&other.id) {
                candidates.push(Victim { task: other.id, priority: state.priority_of(other), frees });
            }
        }
        for (id, spec) in self.claims.get(&node.id).into_iter().flatten() {
            let Some(claimant) = state.task(*id) else { continue };
            // A claimant that the forecast has placed needs its claim no more.
            let still_claims = claimant.is_unplaced() || !claimant.is_live();
            if still_claims && is_peer(claimant) {
                add(&mut demand, &usage(need, spec, |_| 0));
            }
        }
        for held in self.promotions.iter().filter(|held| held.node == node.id) {
            let is_counted = |one: &Task| one.id == task.id || self.admitted.contains(&one.id);
            let still_waits = !state.tasks_of_slot(held.job, held.slot).any(|one| is_counted(one));
            if still_waits && !outranks(priority, held.spec.priority) {
                add(&mut demand, &usage(need, held.spec, |_| 0));
            }
        }
        // A resource that the task does not want needs no victim, even if it is overcommitted.
        let shortage =
            |index: usize| if wanted[index] == 0 { 0 } else { demand[index].saturating_sub(capacity[index]) };
        let deficit: Vec<u64> = (0..wanted.len()).map(shortage).collect();
        let chosen = victims::choose(&deficit, &candidates)?;
        Some(Room {
            leaving,
            victims: chosen.iter().map(|victim| victim.task).collect(),
            cost: Cost::of(&chosen),
        })
    }
}

fn add(total: &mut [u64], amounts: &[u64]) {
    for (sum, amount) in total.iter_mut().zip(amounts) {
        *sum = sum.saturating_add(*amount);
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
