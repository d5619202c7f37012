//! Sets of assignments and their differences: pure.

use std::collections::BTreeMap;

use quorate_model::{NodeId, Task, TaskId};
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

/// What changed from `assigned` to `wanted`. With `share`, a run of equal specs is sent once.
pub(super) fn difference(view: &State, assigned: &TaskSet, wanted: &TaskSet, share: bool) -> Difference {
    let mut last_spec: Option<usize> = None;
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
        } else if share && last_spec.is_some_and(|at| out.assignments[at].spec == assignment.spec) {
            (assignment.spec, assignment.same_spec) = (None, true);
        } else {
            last_spec = Some(out.assignments.len());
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

/// Whether `task` has the same assignment as in `before`, as it does after a status report.
pub(super) fn is_unchanged(before: &State, task: &Task) -> bool {
    before.task(task.id).is_some_and(|old| old.node == task.node && Wanted::of(old) == Wanted::of(task))
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobKind, JobVersion, Resources, Slot, TaskState};
    use quorate_state::{Command, NewTasks, lab};

    use super::*;

    /// One node with two tasks each of two different jobs.
    fn assigned() -> (lab::Lab, NodeId) {
        let mut lab = lab::Lab::new();
        let node = lab.node(1, Resources { cpu_millis: 8_000, memory_bytes: 8 << 30 }).unwrap();
        for name in ["web", "db"] {
            let spec = lab::spec(name, JobKind::Service { replicas: 2 }).unwrap();
            let job = lab.job(lab::with_image(spec, name)).unwrap();
            let groups = vec![NewTasks { first: Slot(0), count: 2, attempt: 0, not_before: lab.now }];
            lab.done(Command::CreateTasks { job, version: JobVersion(1), groups }).unwrap();
        }
        let placements = lab.state.tasks().map(|task| (task.id, node)).collect();
        lab.done(Command::AssignTasks { placements }).unwrap();
        (lab, node)
    }

    #[test]
    fn equal_specs_are_shared_only_with_an_agent_that_asks() {
        let (lab, node) = assigned();
        for share in [false, true] {
            let sent = difference(&lab.state, &TaskSet::new(), &wanted(&lab.state, node), share).assignments;
            assert_eq!(
                sent.iter().map(|one| one.same_spec).collect::<Vec<_>>(),
                [false, share, false, share]
            );
            assert!(sent.iter().all(|one| one.spec.is_none() == one.same_spec));
        }
    }

    #[test]
    fn orders_change_an_assignment_and_reports_do_not() {
        let (mut lab, _) = assigned();
        let (before, ids) = (lab.state.clone(), lab.state.tasks().map(|task| task.id).collect::<Vec<_>>());
        lab.report(ids[0], TaskState::Running).unwrap();
        lab.done(Command::RestartTasks { tasks: vec![ids[1]] }).unwrap();
        lab.done(Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![ids[2]] }).unwrap();
        let unchanged: Vec<_> = lab.state.tasks().map(|task| is_unchanged(&before, task)).collect();
        assert_eq!(unchanged, [true, false, false, true]);
    }
}
