//! Counts the tasks that a node has room for, independently of the scheduler.
//!
//! It knows CPU, memory, host ports, constraints and `maxPerNode`. For a job with other needs it is an upper bound.

use quorate_model::{JobId, JobSpec, Node, Operator, Task};
use quorate_state::State;

use crate::generate::RACK;

/// Whether a matching node is large enough for one task.
pub(crate) fn fits_empty_node(state: &State, spec: &JobSpec) -> bool {
    let mut matching = state.nodes().filter(|node| spec.placement.violated_by(node).is_none());
    matching.any(|node| spec.reserve().fits(node.facts.allocatable()))
}

/// Whether `spec` allows only one replica per rack.
pub(super) fn is_distinct(spec: &JobSpec) -> bool {
    spec.placement.constraints.iter().any(|one| matches!(one.operator, Operator::Distinct(_)))
}

/// Whether another replica keeps `task` out of the node's rack.
pub(super) fn is_rack_taken(state: &State, task: &Task, spec: &JobSpec, node: &Node) -> bool {
    let others = state.tasks_of(task.job).filter(|other| other.slot != task.slot && other.holds_resources());
    is_distinct(spec)
        && others.filter_map(|other| state.node_of(other)).any(|used| used.label(RACK) == node.label(RACK))
}

/// How many more tasks of `spec` a node can take beside those for which `stays` holds.
pub(super) fn places(
    state: &State,
    (job, spec): (JobId, &JobSpec),
    node: &Node,
    stays: impl Fn(&Task) -> bool,
) -> u64 {
    let accepts =
        if spec.stays_on_node() { node.takes_pinned_task(spec.kind.is_global()) } else { node.takes_tasks() };
    if !accepts || spec.placement.violated_by(node).is_some() {
        return 0;
    }
    let mut free = node.facts.allocatable();
    let mut copies = 0;
    let mut port_taken = false;
    for task in state.tasks_on(node.id).filter(|task| task.holds_resources() && stays(task)) {
        let Some(other) = state.spec_of(task) else { continue };
        free = free.minus(other.reserve());
        copies += u64::from(task.job == job);
        port_taken |= other.host_ports().any(|port| spec.host_ports().any(|own| own == port));
    }
    let max_per_node = u64::from(spec.placement.max_per_node);
    let limits = [
        free.cpu_millis.checked_div(spec.reserve().cpu_millis),
        free.memory_bytes.checked_div(spec.reserve().memory_bytes),
        spec.host_ports().next().map(|_| u64::from(!port_taken)),
        (max_per_node > 0).then(|| max_per_node.saturating_sub(copies)),
    ];
    limits.into_iter().flatten().min().unwrap_or(u64::from(u32::MAX))
}
