//! Tracks the assignment set: a complete set, then chained increments. The next session keeps it if the leader's
//! hash matches, and otherwise asks for the differences.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::{InvalidList, TaskId, TaskState};
use quorate_wire::agent::{
    AssignedTask, Assignment, AssignmentSet, HeldSet, SetCheck, SetWanted, SharedSpec, Wanted, Workload,
    member_hash,
};

use crate::task::worker::{Changes, Unreadable};

/// The result of decoding a spec, if there is one.
type Decoded = Option<Result<Arc<Workload>, InvalidList>>;

/// The state needed to verify increments.
#[derive(Debug, Default)]
pub(super) struct Set {
    /// Number of the set in this session; `None` before the complete one.
    number: Option<u64>,
    members: BTreeMap<TaskId, Wanted>,
    hash: u64,
    /// The epoch of the last message. After an epoch change, managers may have lost acknowledged statuses, and
    /// only a complete set reveals which.
    epoch: u64,
    /// Whether the last message was taken without an error.
    is_valid: bool,
    /// Whether the leader's set has been requested.
    asked: bool,
    /// The specs that this session has carried, by ID.
    specs: BTreeMap<u64, Result<Arc<SharedSpec>, InvalidList>>,
    /// The members whose specs have yet to arrive. They would not in another session that only checks the set.
    awaited: BTreeSet<TaskId>,
}

impl Set {
    /// The set's hash, computed as on the leader.
    pub(super) const fn hash(&self) -> u64 {
        self.hash
    }

    /// Whether there is a set for the next leader to check.
    pub(super) fn is_whole(&self) -> bool {
        self.is_valid && self.awaited.is_empty()
    }

    /// Resets the sequence number and the specs for a new session.
    pub(super) fn begin(&mut self) {
        self.specs.clear();
        self.number = None;
        self.asked = false;
    }

    /// Compares the set with the leader's, and adopts the leader's sequence number if they match.
    ///
    /// # Errors
    /// The request to send if they do not.
    pub(super) fn check(&mut self, check: &SetCheck) -> Result<(), SetWanted> {
        let is_usable = self.is_whole() && self.epoch == check.fence.unwrap_or_default().epoch;
        let fits = is_usable && self.hash == check.set_hash;
        self.number = fits.then_some(check.results_in);
        self.asked = !fits;
        let held = || HeldSet { tasks: self.members.iter().map(|(id, wanted)| wanted.held(*id)).collect() };
        if fits { Ok(()) } else { Err(SetWanted { held: is_usable.then(held) }) }
    }

    /// Whether the leader sent this increment before it learned that the check had failed.
    pub(super) const fn is_obsolete(&self, increment: &AssignmentSet) -> bool {
        self.asked && !increment.resumes
    }

    /// Takes only the specs of an increment, to which the requested set may refer.
    pub(super) fn skip(&mut self, mut message: AssignmentSet) {
        self.add_specs(&mut message);
        self.release_specs(&message.released_specs);
    }

    fn add_specs(&mut self, message: &mut AssignmentSet) {
        let specs = std::mem::take(&mut message.specs).into_iter();
        self.specs.extend(specs.map(|(id, spec)| (id, SharedSpec::try_from(spec).map(Arc::new))));
    }

    fn release_specs(&mut self, ids: &[u64]) {
        for id in ids {
            self.specs.remove(id);
        }
    }

    /// The workload of an assignment that refers to one of the session's specs.
    fn bind(&self, assignment: &mut Assignment) -> Result<Decoded, String> {
        let id = assignment.spec_id;
        let spec = self.specs.get(&id).ok_or_else(|| format!("spec {id} was not sent in this session"))?;
        let bindings = assignment.bindings.take().unwrap_or_default();
        Ok(Some(spec.clone().and_then(|spec| Workload::new(spec, bindings)).map(Arc::new)))
    }

    /// Applies a message to the set.
    ///
    /// # Errors
    /// A description of the mismatch. The set is then invalid and the caller must request a complete one.
    pub(super) fn take(&mut self, mut message: AssignmentSet, complete: bool) -> Result<Changes, String> {
        self.is_valid = false;
        self.add_specs(&mut message);
        let was_asked = std::mem::take(&mut self.asked);
        let resumes = was_asked && message.resumes;
        if complete {
            self.awaited.clear();
            self.members = BTreeMap::new();
            self.hash = 0;
        } else if !resumes && self.number != Some(message.applies_to) {
            let have = self.number.map_or("none".to_owned(), |number| number.to_string());
            return Err(format!(
                "received an increment for set {}, but the current set is {have}",
                message.applies_to
            ));
        }
        let mut changes =
            Changes { fence: message.fence.unwrap_or_default(), complete, ..Changes::default() };
        for mut assignment in message.assignments {
            let spec = match assignment.spec_id {
                0 => assignment.spec.take().map(|spec| Workload::try_from(spec).map(Arc::new)),
                _ => self.bind(&mut assignment)?,
            };
            self.assign(assignment, spec, &mut changes)?;
        }
        self.release_specs(&message.released_specs);
        for id in message.removals.into_iter().map(TaskId) {
            self.awaited.remove(&id);
            if let Some(wanted) = self.members.remove(&id) {
                self.hash = self.hash.wrapping_sub(member_hash(id, wanted));
            }
            changes.removals.push(id);
        }
        if self.hash != message.set_hash {
            return Err(format!("set {} does not match the leader's hash", message.results_in));
        }
        self.number = Some(message.results_in);
        self.epoch = changes.fence.epoch;
        self.is_valid = true;
        changes.awaited.clone_from(&self.awaited);
        Ok(changes)
    }

    fn assign(&mut self, assignment: Assignment, spec: Decoded, changes: &mut Changes) -> Result<(), String> {
        let id = TaskId(assignment.task_id);
        let observed_seq = assignment.observed_seq;
        let number = assignment.desired_state;
        let desired = u16::try_from(number).ok().and_then(TaskState::from_number);
        let desired = desired
            .ok_or_else(|| format!("task {id} has unknown desired state {number}: upgrade this agent"))?;
        let wanted = Wanted { desired, restarts_asked: assignment.restarts_asked, control: 0 };
        if let Some(old) = self.members.insert(id, wanted) {
            self.hash = self.hash.wrapping_sub(member_hash(id, old));
        }
        self.hash = self.hash.wrapping_add(member_hash(id, wanted));
        if assignment.spec_follows {
            self.awaited.insert(id);
        } else {
            self.awaited.remove(&id);
        }
        match AssignedTask::try_from(assignment)
            .and_then(|task| Ok(AssignedTask { workload: spec.transpose()?, ..task }))
        {
            Ok(assigned) => changes.assigned.push(assigned),
            Err(invalid) => {
                let reason = format!("this agent cannot read the task: {invalid}");
                changes.unreadable.push(Unreadable { task: id, observed_seq, reason });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use quorate_wire::agent::set_hash;

    fn assignment(id: u64, desired: TaskState) -> Assignment {
        Assignment {
            task_id: id,
            namespace: "default".to_owned(),
            job: "web".to_owned(),
            desired_state: desired.number().into(),
            ..Assignment::default()
        }
    }

    fn wanted(desired: TaskState) -> Wanted {
        Wanted { desired, restarts_asked: 0, control: 0 }
    }

    fn message(applies_to: u64, tasks: &[u64], removals: &[u64], after: &[u64]) -> AssignmentSet {
        AssignmentSet {
            applies_to,
            results_in: applies_to + 1,
            assignments: tasks.iter().map(|id| assignment(*id, TaskState::Running)).collect(),
            removals: removals.to_vec(),
            set_hash: set_hash(after.iter().map(|id| (TaskId(*id), wanted(TaskState::Running)))),
            ..AssignmentSet::default()
        }
    }

    #[test]
    fn tasks_share_a_spec_of_the_session_until_it_is_released() {
        let referring = |mut sent: AssignmentSet| {
            sent.assignments.iter_mut().for_each(|one| one.spec_id = 7);
            sent
        };
        let mut set = Set::default();
        set.skip(AssignmentSet { specs: [(7, Default::default())].into(), ..AssignmentSet::default() });
        let first = set.take(referring(message(0, &[1], &[], &[1])), true).unwrap();
        let last = AssignmentSet { released_specs: vec![7], ..referring(message(1, &[2], &[], &[1, 2])) };
        let second = set.take(last, false).unwrap();
        let specs = [first, second].map(|changes| changes.assigned[0].workload.clone().unwrap().spec.clone());
        assert!(Arc::ptr_eq(&specs[0], &specs[1]));
        let late = set.take(referring(message(2, &[3], &[], &[1, 2, 3])), false);
        assert_eq!(late.unwrap_err(), "spec 7 was not sent in this session");
    }

    #[test]
    fn a_set_that_lacks_specs_passes_no_check() {
        let mut set = Set::default();
        let mut sent = message(0, &[1], &[], &[1]);
        sent.assignments[0].spec_follows = true;
        assert_eq!(set.take(sent, true).unwrap().awaited, [TaskId(1)].into());
        assert!(!set.is_whole());
        assert!(set.take(message(1, &[1], &[], &[1]), false).unwrap().awaited.is_empty());
        assert!(set.is_whole());
    }

    #[test]
    fn changes_chain_onto_a_complete_set() {
        let mut set = Set::default();
        let complete = set.take(message(0, &[1, 2], &[], &[1, 2]), true).unwrap();
        assert!(complete.complete && complete.assigned.len() == 2);
        let change = set.take(message(1, &[3], &[1], &[2, 3]), false).unwrap();
        assert_eq!((change.complete, change.removals), (false, vec![TaskId(1)]));
        assert_eq!(set.number, Some(2));
    }

    #[test]
    fn what_does_not_chain_is_a_gap() {
        let mut set = Set::default();
        let before = set.take(message(0, &[1], &[], &[1]), false).unwrap_err();
        assert_eq!(before, "received an increment for set 0, but the current set is none");
        set.take(message(0, &[1], &[], &[1]), true).unwrap();
        let skipped = set.take(message(2, &[2], &[], &[1, 2]), false).unwrap_err();
        assert_eq!(skipped, "received an increment for set 2, but the current set is 1");
        let other = set.take(message(1, &[2], &[], &[1, 2, 3]), false).unwrap_err();
        assert!(other.contains("does not match the leader's hash"), "{other}");
    }

    #[test]
    fn one_unreadable_task_does_not_take_the_others_along() {
        let mut set = Set::default();
        let mut both = message(0, &[1, 2], &[], &[1, 2]);
        both.assignments[0].job = "No Name".to_owned();
        let changes = set.take(both, true).unwrap();
        assert_eq!((changes.assigned.len(), changes.unreadable.len()), (1, 1));
        assert!(changes.unreadable[0].reason.contains("No Name"), "{:?}", changes.unreadable);
        let mut unknown = message(1, &[3], &[], &[1, 2, 3]);
        unknown.assignments[0].desired_state = 9_999;
        assert!(set.take(unknown, false).unwrap_err().contains("upgrade this agent"));
    }

    proptest! {
        #[test]
        fn the_running_hash_is_that_of_the_whole_set(
            moves in prop::collection::vec((0_u64..8, 0_usize..4), 1..40),
        ) {
            let states = [TaskState::Ready, TaskState::Running, TaskState::Shutdown];
            let mut set = Set::default();
            let mut model = BTreeMap::new();
            set.take(AssignmentSet { results_in: 1, ..AssignmentSet::default() }, true).unwrap();
            for (number, (id, what)) in (1_u64..).zip(moves) {
                let mut change = AssignmentSet { applies_to: number, results_in: number + 1, ..AssignmentSet::default() };
                match states.get(what) {
                    Some(desired) => {
                        model.insert(TaskId(id), wanted(*desired));
                        change.assignments.push(assignment(id, *desired));
                    }
                    None => {
                        model.remove(&TaskId(id));
                        change.removals.push(id);
                    }
                }
                change.set_hash = set_hash(model.clone());
                prop_assert!(set.take(change, false).is_ok());
            }
        }
    }
}
