//! Sets of assignments: pure.

use std::collections::BTreeMap;

use quorate_model::{NodeId, Task, TaskId};
use quorate_state::State;
use quorate_wire::agent::Wanted;

/// The tasks assigned to one node.
pub(super) type TaskSet = BTreeMap<TaskId, Wanted>;

/// All tasks assigned to `node`.
///
/// A finished task stays in the set until it is removed, so that the agent keeps its container and logs.
pub(super) fn wanted(view: &State, node: NodeId) -> TaskSet {
    view.tasks_on(node).map(|t| (t.id, Wanted::of(t))).collect()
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
    fn orders_change_an_assignment_and_reports_do_not() {
        let (mut lab, _) = assigned();
        let before = lab.state.clone();
        let ids = lab.state.tasks().map(|task| task.id).collect::<Vec<_>>();
        lab.report(ids[0], TaskState::Running).unwrap();
        lab.done(Command::RestartTasks { tasks: vec![ids[1]] }).unwrap();
        lab.done(Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![ids[2]] }).unwrap();
        let unchanged: Vec<_> = lab.state.tasks().map(|task| is_unchanged(&before, task)).collect();
        assert_eq!(unchanged, [true, false, false, true]);
    }
}
