//! Builds the assignment messages of one session: pure.
//!
//! Stops, restarts and removals are small, and always go into the next message. New tasks go in as far as their
//! namespace's share of the message allows, and the others follow in later increments. A complete set names every
//! task, with or without its spec, so that it is authoritative however large the specs are.

mod specs;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Name, NodeId, Task, TaskId, TaskState};
use quorate_state::State;
use quorate_wire::agent::{self as pb, Wanted, member_hash};

use self::specs::Specs;
use super::{
    set::{self, TaskSet},
    urgency::Urgency,
};

/// One namespace's share of the specs in a message. The spec that reaches a limit may exceed it.
const NAMESPACE_BYTES: usize = 2 << 20;
/// The specs of all namespaces in a message.
const MESSAGE_BYTES: usize = 8 << 20;
/// A namespace that needs no more than this passes although others have used up [`MESSAGE_BYTES`].
const SMALL_BYTES: usize = 16 << 10;
/// The specs in any message. With the list of tasks, it must stay below the 64 MiB that agents accept.
const MAX_BYTES: usize = 52 << 20;

/// Finding the unused specs reads all of a node's tasks. It waits until that is at most this many for each removed one.
const TASKS_READ_PER_REMOVAL: usize = 16;

/// The bytes of the specs in a message.
#[derive(Debug, Default)]
struct Shares {
    by_namespace: BTreeMap<Name, usize>,
    total: usize,
    /// The namespaces that were refused a spec. Their later tasks wait too.
    full: BTreeSet<Name>,
}

impl Shares {
    /// Counts a spec of `bytes` if the namespace may send it.
    fn admit(&mut self, namespace: &Name, bytes: usize) -> bool {
        let own = self.by_namespace.entry(namespace.clone()).or_default();
        let is_small = *own + bytes <= SMALL_BYTES && self.total < MAX_BYTES;
        let admitted = is_small || (*own < NAMESPACE_BYTES && self.total < MESSAGE_BYTES);
        if admitted {
            *own += bytes;
            self.total += bytes;
        } else {
            self.full.insert(namespace.clone());
        }
        admitted
    }
}

/// What an agent has been sent in its session.
#[derive(Debug)]
pub(super) struct Feed {
    node: NodeId,
    assigned: TaskSet,
    /// The hash of `assigned`.
    hash: u64,
    /// The tasks whose specs did not fit. Those that a complete set named are in `assigned` too.
    backlog: BTreeSet<TaskId>,
    specs: Specs,
    removals_since_release: usize,
    /// Whether the agent's set is that of an earlier session, as far as the leader knows.
    may_resume: bool,
}

impl Feed {
    /// Starts with an agent that has been sent nothing.
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            node,
            assigned: TaskSet::new(),
            hash: 0,
            backlog: BTreeSet::new(),
            specs: Specs::default(),
            removals_since_release: 0,
            may_resume: false,
        }
    }

    /// Assumes that the agent has the node's tasks from an earlier session.
    pub(super) fn assume_current(&mut self, view: &State) {
        self.reset(set::wanted(view, self.node));
        self.may_resume = true;
        // The hash does not show whether the agent has received these.
        self.backlog
            .extend(view.tasks_on(self.node).filter(|task| task.is_control_pending()).map(|task| task.id));
    }

    /// The hash of the set after the last message.
    pub(super) const fn hash(&self) -> u64 {
        self.hash
    }

    /// Whether tasks wait for the next message.
    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// The tasks that the agent has or should have.
    pub(super) fn all_tasks(&self, view: &State) -> BTreeSet<TaskId> {
        self.assigned.keys().copied().chain(view.tasks_on(self.node).map(|task| task.id)).collect()
    }

    /// What is new about the `changed` tasks, as far as it fits. The caller adds the fence and the sequence numbers.
    pub(super) fn increment(
        &mut self,
        view: &State,
        mut changed: BTreeSet<TaskId>,
    ) -> Option<pb::AssignmentSet> {
        let mut message = pb::AssignmentSet::default();
        let mut shares = Shares::default();
        let backlog = std::mem::take(&mut self.backlog);
        changed.extend(&backlog);
        for id in changed {
            let known = self.assigned.get(&id).copied();
            let Some(task) = view.task(id).filter(|task| task.node == Some(self.node)) else {
                message.removals.extend(known.map(|_| id.0));
                self.record(id, None);
                continue;
            };
            let now = Wanted::of(task);
            let needs_spec = known.is_none() || backlog.contains(&id);
            if needs_spec && self.add_with_spec(view, task, &mut shares, &mut message) {
                self.record(id, Some(now));
            } else if known.is_some_and(|known| known != now) {
                add_bare(view, task, needs_spec, &mut message);
                self.record(id, Some(now));
            }
        }
        let is_empty = message.assignments.is_empty() && message.removals.is_empty();
        (!is_empty).then(|| self.finish(view, message, false))
    }

    /// The differences from the set that the agent holds. `None` if it needs the complete set.
    pub(super) fn resume(&mut self, view: &State, held: &pb::HeldSet) -> Option<pb::AssignmentSet> {
        // The agent must learn that such a task was given up, which changes no assignment.
        let has_orphaned_task = view.tasks_on(self.node).any(|task| task.status.state == TaskState::Orphaned);
        if !std::mem::take(&mut self.may_resume) || has_orphaned_task {
            return None;
        }
        self.reset(held.tasks.iter().map(Wanted::from_held).collect::<Option<_>>()?);
        let differences = self.increment(view, self.all_tasks(view)).unwrap_or_default();
        Some(pb::AssignmentSet { resumes: true, set_hash: self.hash, ..differences })
    }

    /// Every task of the node. The caller adds the fence and the sequence number.
    pub(super) fn complete(&mut self, view: &State) -> pb::AssignmentSet {
        let mut message = pb::AssignmentSet::default();
        self.reset(set::wanted(view, self.node));
        self.may_resume = false;
        let mut shares = Shares::default();
        for task in view.tasks_on(self.node) {
            if !self.add_with_spec(view, task, &mut shares, &mut message) {
                add_bare(view, task, true, &mut message);
            }
        }
        self.finish(view, message, true)
    }

    fn reset(&mut self, assigned: TaskSet) {
        self.hash = set::hash(&assigned);
        self.assigned = assigned;
        self.backlog.clear();
    }

    /// Records what the agent was sent for a task; `None` is its removal.
    fn record(&mut self, id: TaskId, wanted: Option<Wanted>) {
        let old = match wanted {
            Some(wanted) => self.assigned.insert(id, wanted),
            None => self.assigned.remove(&id),
        };
        let hash = |wanted: Option<Wanted>| wanted.map_or(0, |wanted| member_hash(id, wanted));
        self.hash = self.hash.wrapping_sub(hash(old)).wrapping_add(hash(wanted));
    }

    /// Adds a task to the message, or to the backlog if its namespace has used up its share.
    fn add_with_spec(
        &mut self,
        view: &State,
        task: &Task,
        shares: &mut Shares,
        message: &mut pb::AssignmentSet,
    ) -> bool {
        let Some(namespace) = view.job(task.job).map(|job| &job.namespace) else { return true };
        let position = message.assignments.len();
        let added = !shares.full.contains(namespace)
            && self.specs.add(view, task, message, |bytes| shares.admit(namespace, bytes));
        if !added {
            self.backlog.insert(task.id);
        }
        if let Some(assignment) = message.assignments.get_mut(position) {
            assignment.urgent =
                task.is_live() && !task.status.is_ready() && Urgency::of(view, task).is_prompt();
        }
        added
    }

    fn finish(&mut self, view: &State, mut message: pb::AssignmentSet, complete: bool) -> pb::AssignmentSet {
        self.removals_since_release += message.removals.len();
        let is_release_due = !message.removals.is_empty()
            && self.removals_since_release * TASKS_READ_PER_REMOVAL >= self.assigned.len();
        if complete || is_release_due {
            self.removals_since_release = 0;
            self.specs.release_unused(view, self.node, &mut message);
        }
        pb::AssignmentSet { set_hash: self.hash, ..message }
    }
}

fn add_bare(view: &State, task: &Task, spec_follows: bool, message: &mut pb::AssignmentSet) {
    let bare = pb::bare_assignment(view, task);
    message.assignments.extend(bare.map(|bare| pb::Assignment { spec_follows, ..bare }));
}
