//! Puts tasks' specs into messages, once for each job version in a session.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use prost::Message as _;
use quorate_model::{JobId, JobSpec, JobVersion, NodeId, Task};
use quorate_state::State;
use quorate_wire::agent as pb;

/// The specs that an agent holds.
#[derive(Debug, Default)]
pub(super) struct Specs {
    sent: BTreeMap<(JobId, JobVersion), (u64, Arc<JobSpec>)>,
    last_id: u64,
}

impl Specs {
    /// Adds a task with its spec. Returns false if `admit` refuses the bytes that this takes.
    pub(super) fn add(
        &mut self,
        view: &State,
        task: &Task,
        message: &mut pb::AssignmentSet,
        admit: impl FnOnce(usize) -> bool,
    ) -> bool {
        let Some((spec, bare)) = view.spec_of(task).zip(pb::bare_assignment(view, task)) else { return true };
        let version = (task.job, task.version);
        let sent = self.sent.get(&version).filter(|(_, sent)| Arc::ptr_eq(sent, spec)).map(|(id, _)| *id);
        let shared = sent.is_none().then(|| pb::shared_spec(view, task, spec));
        let bindings = pb::bindings(view, task, spec);
        if !admit(bindings.encoded_len() + shared.as_ref().map_or(0, pb::TaskSpec::encoded_len)) {
            return false;
        }
        if let Some(shared) = shared {
            self.last_id += 1;
            message.specs.insert(self.last_id, shared);
            let replaced = self.sent.insert(version, (self.last_id, spec.clone()));
            message.released_specs.extend(replaced.map(|(id, _)| id));
        }
        let spec_id = sent.unwrap_or(self.last_id);
        message.assignments.push(pb::Assignment { spec_id, bindings: Some(bindings), ..bare });
        true
    }

    /// Lets the agent forget the specs that none of its tasks has.
    pub(super) fn release_unused(&mut self, view: &State, node: NodeId, message: &mut pb::AssignmentSet) {
        let mut unseen: BTreeSet<_> = self.sent.keys().copied().collect();
        let mut tasks = view.tasks_on(node);
        while !unseen.is_empty()
            && let Some(task) = tasks.next()
        {
            unseen.remove(&(task.job, task.version));
        }
        let unused = self.sent.extract_if(.., |version, _| unseen.contains(version));
        message.released_specs.extend(unused.map(|(_, (id, _))| id));
    }
}
