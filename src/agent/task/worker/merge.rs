//! Merges consecutive changes of the assignment set: pure.

use std::collections::BTreeMap;

use super::Changes;

impl Changes {
    /// The changes that lead to the same set as `self` and then `later`.
    pub(crate) fn followed_by(mut self, mut later: Self) -> Self {
        let mut earlier: BTreeMap<_, _> = self.assigned.into_iter().map(|task| (task.id, task)).collect();
        for task in &mut later.assigned {
            let known = earlier.remove(&task.id).and_then(|known| known.workload);
            task.workload = task.workload.take().or(known);
        }
        if !later.complete {
            for id in &later.removals {
                earlier.remove(id);
            }
            later.assigned.extend(earlier.into_values());
        }
        self.removals.append(&mut later.removals);
        self.unreadable.append(&mut later.unreadable);
        Self {
            complete: self.complete || later.complete,
            removals: self.removals,
            unreadable: self.unreadable,
            ..later
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{TaskId, TaskState};
    use quorate_wire::agent::{AssignedTask, Assignment, TaskSpec};

    use super::*;

    fn task(id: u64, desired: TaskState, has_spec: bool) -> AssignedTask {
        let assignment = Assignment {
            task_id: id,
            namespace: "default".to_owned(),
            job: "web".to_owned(),
            desired_state: desired.number().into(),
            spec: has_spec.then(TaskSpec::default),
            ..Assignment::default()
        };
        assignment.try_into().unwrap()
    }

    fn running(ids: &[u64], complete: bool) -> Changes {
        let assigned = ids.iter().map(|id| task(*id, TaskState::Running, true)).collect();
        Changes { assigned, complete, ..Changes::default() }
    }

    #[test]
    fn an_increment_updates_and_removes_what_has_not_been_applied() {
        let increment = Changes {
            assigned: vec![task(1, TaskState::Shutdown, false)],
            removals: vec![TaskId(2)],
            ..Changes::default()
        };
        let merged = running(&[1, 2, 3], true).followed_by(increment);
        assert_eq!(merged.assigned, [task(1, TaskState::Shutdown, true), task(3, TaskState::Running, true)]);
        assert_eq!((merged.complete, merged.removals), (true, vec![TaskId(2)]));
    }

    #[test]
    fn a_complete_set_replaces_what_has_not_been_applied() {
        assert_eq!(running(&[1, 2], false).followed_by(running(&[2], true)), running(&[2], true));
    }

    #[test]
    fn a_spec_that_follows_joins_its_task() {
        let bare = vec![task(1, TaskState::Running, false)];
        let named =
            Changes { assigned: bare, awaited: [TaskId(1)].into(), complete: true, ..Changes::default() };
        assert_eq!(named.followed_by(running(&[1], false)), running(&[1], true));
    }
}
