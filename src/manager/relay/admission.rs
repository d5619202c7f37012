//! Limits how many task logs one request reads concurrently. Pure logic.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_model::{NodeId, TaskId};

use super::select::{MAX_TASKS, Source};

/// Maximum concurrent logs per node for one request.
pub(super) const MAX_PER_NODE: usize = 32;

/// The tasks being read and those queued behind them.
#[derive(Debug, Default)]
pub(super) struct Admission {
    taken: BTreeMap<TaskId, Option<NodeId>>,
    per_node: BTreeMap<Option<NodeId>, usize>,
    waiting: VecDeque<Source>,
    /// Tasks that have been queued or excluded.
    known: BTreeSet<TaskId>,
    /// Whether a task was queued or released since the last `fill`.
    changed: bool,
}

impl Admission {
    /// Queues tasks that have not been seen before.
    pub(super) fn offer(&mut self, sources: impl IntoIterator<Item = Source>) {
        let known = &mut self.known;
        let before = self.waiting.len();
        self.waiting.extend(sources.into_iter().filter(|source| known.insert(source.task.id)));
        self.changed |= self.waiting.len() > before;
    }

    /// Whether the task has been queued or excluded.
    pub(super) fn knows(&self, task: TaskId) -> bool {
        self.known.contains(&task)
    }

    /// Prevents these tasks from being queued.
    pub(super) fn exclude(&mut self, tasks: impl IntoIterator<Item = TaskId>) {
        self.known.extend(tasks);
    }

    /// Forgets removed tasks. This is safe because task IDs are never reused.
    pub(super) fn forget(&mut self, exists: impl Fn(TaskId) -> bool) {
        self.known.retain(|task| exists(*task));
    }

    /// Admits queued tasks in order, up to the limits. Returns immediately if nothing changed.
    pub(super) fn fill(&mut self) -> Vec<Source> {
        let mut admitted = Vec::new();
        if !std::mem::take(&mut self.changed) {
            return admitted;
        }
        // Tasks on nodes at their limit keep their queue positions.
        let mut passed_over = Vec::new();
        while self.taken.len() < MAX_TASKS
            && let Some(source) = self.waiting.pop_front()
        {
            let node = source.task.node;
            let here = self.per_node.entry(node).or_default();
            if *here < MAX_PER_NODE {
                *here += 1;
                self.taken.insert(source.task.id, node);
                admitted.push(source);
            } else {
                passed_over.push(source);
            }
        }
        passed_over.into_iter().rev().for_each(|source| self.waiting.push_front(source));
        admitted
    }

    /// Releases the capacity of a task whose log has ended.
    pub(super) fn release(&mut self, task: TaskId) {
        if let Some(node) = self.taken.remove(&task)
            && let Some(here) = self.per_node.get_mut(&node)
        {
            *here -= 1;
            if *here == 0 {
                self.per_node.remove(&node);
            }
            self.changed = true;
        }
    }

    /// The queued tasks.
    pub(super) fn waiting(&self) -> &VecDeque<Source> {
        &self.waiting
    }

    /// Whether no task is active or queued.
    pub(super) fn is_empty(&self) -> bool {
        self.taken.is_empty() && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relay::select::tests::source;

    fn ids(sources: &[Source]) -> Vec<u64> {
        sources.iter().map(|source| source.task.id.0).collect()
    }

    #[test]
    fn per_node_limit_admits_tasks_in_order() {
        let mut admission = Admission::default();
        admission.offer((0..40).map(|id| source(id, 1)));
        admission.offer((30..50).map(|id| source(id, 2)));
        let admitted = ids(&admission.fill());
        assert_eq!(admitted, (0..32).chain(40..50).collect::<Vec<_>>(), "nobody comes twice");
        assert_eq!(admission.fill().len(), 0);
        admission.release(TaskId(3));
        admission.release(TaskId(3));
        admission.release(TaskId(45));
        assert_eq!(ids(&admission.fill()), [32], "the bound is the node's");
        assert_eq!(admission.waiting().len(), 7);
        admission.offer([source(3, 1)]);
        assert_eq!(admission.waiting().len(), 7, "it was read");
    }

    #[test]
    fn those_that_wait_are_looked_at_only_when_somebody_came_or_left_and_keep_their_order() {
        let mut admission = Admission::default();
        admission.offer((0..34).map(|id| source(id, 1)));
        admission.offer((34..600).map(|id| source(id, id as u32)));
        assert_eq!(admission.fill().len(), MAX_TASKS);
        assert!(!admission.changed);
        admission.offer([source(5, 1)]);
        admission.release(TaskId(599));
        assert!(!admission.changed, "no task is new or held a slot");
        admission.release(TaskId(0));
        assert!(admission.changed);
        assert_eq!(ids(&admission.fill()), [32]);
        let waiting: Vec<_> = admission.waiting().iter().map(|source| source.task.id.0).collect();
        assert_eq!((waiting[..2].to_vec(), waiting.is_sorted()), (vec![33, 258], true));
    }

    #[test]
    fn total_limit_applies_and_removed_tasks_are_forgotten() {
        let mut admission = Admission::default();
        admission.exclude([TaskId(0)]);
        admission.offer((0..1000).map(|id| source(id, id as u32)));
        assert_eq!(admission.fill().len(), MAX_TASKS);
        (0..1000).for_each(|id| admission.release(TaskId(id)));
        assert!(!admission.is_empty());
        admission.forget(|task| task.0 > 900);
        assert!(admission.knows(TaskId(901)) && !admission.knows(TaskId(900)));
    }
}
