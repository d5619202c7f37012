//! Builds the assignment messages of one session: pure.
//!
//! Stops, restarts and removals are small, and always go into the next message. New tasks go in as far as their
//! namespace's share of the unread bytes allows, and the others follow in later increments. A complete set names every
//! task, with or without its spec, so that it is authoritative however large the specs are.

mod specs;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorate_model::{Name, NodeId, Task, TaskId};
use quorate_state::State;
use quorate_wire::agent::{self as pb, Wanted};

use self::specs::Specs;
use super::set::{self, TaskSet};

/// One namespace's share of the unread specs. The spec that reaches a limit may exceed it.
const NAMESPACE_BYTES: usize = 2 << 20;
/// The unread specs of all namespaces.
const UNREAD_BYTES: usize = 8 << 20;
/// A namespace that needs no more than this passes although others have used up [`UNREAD_BYTES`].
const SMALL_BYTES: usize = 16 << 10;
/// The specs in any message. With the list of tasks, it must stay below the 64 MiB that agents accept.
const MAX_BYTES: usize = 52 << 20;

/// The bytes of specs that the agent may not have read yet.
#[derive(Debug, Default)]
struct Unread {
    by_namespace: BTreeMap<Name, usize>,
    total: usize,
}

impl Unread {
    /// Counts a spec of `bytes` if the namespace may send it.
    fn admit(&mut self, namespace: &Name, bytes: usize) -> bool {
        let own = self.by_namespace.entry(namespace.clone()).or_default();
        let is_small = *own + bytes <= SMALL_BYTES && self.total < MAX_BYTES;
        let admitted = is_small || (*own < NAMESPACE_BYTES && self.total < UNREAD_BYTES);
        if admitted {
            *own += bytes;
            self.total += bytes;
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
    /// The tasks that a complete set named without their specs.
    awaited: BTreeSet<TaskId>,
    specs: Specs,
    unread: Unread,
    has_backlog: bool,
}

impl Feed {
    /// Starts with an agent that is assumed to have the node's tasks.
    pub(super) fn new(view: &State, node: NodeId, hello: &pb::Hello) -> Self {
        let assigned = set::wanted(view, node);
        Self {
            node,
            hash: set::hash(&assigned),
            assigned,
            awaited: BTreeSet::new(),
            specs: Specs::new(hello),
            unread: Unread::default(),
            has_backlog: false,
        }
    }

    /// The hash of the set after the last message.
    pub(super) const fn hash(&self) -> u64 {
        self.hash
    }

    /// Whether the agent was given the task.
    pub(super) fn contains(&self, task: TaskId) -> bool {
        self.assigned.contains_key(&task)
    }

    /// Whether tasks wait until the agent has read the earlier messages.
    pub(super) const fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    /// Records that the earlier messages have left the queue.
    pub(super) fn drained(&mut self) {
        self.unread = Unread::default();
    }

    /// The changes since the last message, as far as they fit. The caller adds the fence and the sequence numbers.
    pub(super) fn increment(&mut self, view: &State) -> Option<pb::AssignmentSet> {
        let mut message = pb::AssignmentSet::default();
        let wanted = set::wanted(view, self.node);
        for (id, _) in self.assigned.extract_if(.., |id, _| !wanted.contains_key(id)) {
            self.awaited.remove(&id);
            message.removals.push(id.0);
        }
        let mut full = BTreeSet::new();
        self.specs.begin_message();
        for (id, now) in wanted {
            let known = self.assigned.get(&id).copied();
            let needs_spec = known.is_none() || self.awaited.contains(&id);
            if !needs_spec && known == Some(now) {
                continue;
            }
            let Some(task) = view.task(id) else { continue };
            if needs_spec && self.add_with_spec(view, task, &mut full, &mut message) {
                self.awaited.remove(&id);
                self.assigned.insert(id, now);
            } else if known.is_some_and(|known| known != now) {
                add_bare(view, task, needs_spec, &mut message);
                self.assigned.insert(id, now);
            }
        }
        self.has_backlog = !full.is_empty();
        let is_empty = message.assignments.is_empty() && message.removals.is_empty();
        (!is_empty).then(|| self.finish(view, message, false))
    }

    /// Every task of the node. The caller adds the fence and the sequence number.
    pub(super) fn complete(&mut self, view: &State) -> pb::AssignmentSet {
        let mut message = pb::AssignmentSet::default();
        self.assigned = view.tasks_on(self.node).map(|task| (task.id, Wanted::of(task))).collect();
        self.awaited.clear();
        self.specs.begin_message();
        let tasks: Vec<&Task> =
            self.assigned.keys().filter_map(|id| view.task(*id)).map(|task| &**task).collect();
        let mut full = BTreeSet::new();
        if self.specs.are_cached() {
            for task in tasks {
                if !self.add_with_spec(view, task, &mut full, &mut message) {
                    add_bare(view, task, true, &mut message);
                    self.awaited.insert(task.id);
                }
            }
        } else {
            self.add_smallest_first(view, tasks, &mut message);
        }
        self.has_backlog = !full.is_empty();
        self.finish(view, message, true)
    }

    /// Adds a task unless its namespace is `full`, or becomes so.
    fn add_with_spec(
        &mut self,
        view: &State,
        task: &Task,
        full: &mut BTreeSet<Name>,
        message: &mut pb::AssignmentSet,
    ) -> bool {
        let Some(namespace) = view.job(task.job).map(|job| &job.namespace) else { return true };
        if full.contains(namespace) {
            return false;
        }
        let added = self.specs.add(view, task, message, |bytes| self.unread.admit(namespace, bytes));
        if !added {
            full.insert(namespace.clone());
        }
        added
    }

    /// An older agent cannot wait for a spec. Of the tasks that get none, it keeps those that it has and rejects the others.
    fn add_smallest_first(&mut self, view: &State, mut tasks: Vec<&Task>, message: &mut pb::AssignmentSet) {
        let mut sizes = BTreeMap::new();
        tasks.sort_by_cached_key(|task| {
            let size =
                || view.spec_of(task).map_or(0, |spec| pb::shared_spec(view, task, spec).encoded_len());
            SMALL_BYTES.max(*sizes.entry((task.job, task.version)).or_insert_with(size))
        });
        let mut total = 0;
        for task in tasks {
            let has_room = total < MAX_BYTES;
            let count = |bytes: usize| {
                total += bytes;
                true
            };
            if !(has_room && self.specs.add(view, task, message, count)) {
                add_bare(view, task, false, message);
            }
        }
    }

    fn finish(&mut self, view: &State, mut message: pb::AssignmentSet, complete: bool) -> pb::AssignmentSet {
        if complete || !message.removals.is_empty() {
            self.specs.release_unused(view, self.node, &mut message);
        }
        self.hash = set::hash(&self.assigned);
        pb::AssignmentSet { set_hash: self.hash, ..message }
    }
}

fn add_bare(view: &State, task: &Task, spec_follows: bool, message: &mut pb::AssignmentSet) {
    let bare = pb::bare_assignment(view, task);
    message.assignments.extend(bare.map(|bare| pb::Assignment { spec_follows, ..bare }));
}
