//! Sets of assignments and their differences: pure.

use std::collections::BTreeMap;

use quorate_model::{NodeId, TaskId};
use quorate_state::State;
use quorate_wire::agent::{self as pb, Wanted};

/// The tasks assigned to one node.
pub(super) type TaskSet = BTreeMap<TaskId, Wanted>;

/// The changes to send to an agent.
#[derive(Debug, Default)]
pub(super) struct Difference {
    pub(super) assignments: Vec<pb::Assignment>,
    pub(super) removals: Vec<u64>,
}

impl Difference {
    pub(super) fn is_empty(&self) -> bool {
        self.assignments.is_empty() && self.removals.is_empty()
    }
}

/// All tasks assigned to `node`.
///
/// A finished task stays in the set until it is removed, so that the agent keeps its container and logs.
pub(super) fn wanted(view: &State, node: NodeId) -> TaskSet {
    view.tasks_on(node).map(|t| (t.id, Wanted::of(t))).collect()
}

/// What changed from `assigned` to `wanted`.
pub(super) fn difference(view: &State, assigned: &TaskSet, wanted: &TaskSet) -> Difference {
    let mut out = Difference::default();
    for (id, now) in wanted {
        let known = assigned.get(id);
        if known == Some(now) {
            continue;
        }
        let Some(task) = view.task(*id) else { continue };
        let Some(mut assignment) = quorate_wire::agent::assignment(view, task) else { continue };
        if known.is_some() {
            assignment.spec = None;
        }
        out.assignments.push(assignment);
    }
    out.removals = assigned.keys().filter(|id| !wanted.contains_key(id)).map(|id| id.0).collect();
    out
}

/// The hash that both sides compare.
pub(super) fn hash(set: &TaskSet) -> u64 {
    quorate_wire::agent::set_hash(set.iter().map(|(id, wanted)| (*id, *wanted)))
}
