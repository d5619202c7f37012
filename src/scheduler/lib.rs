//! Pure task placement, with explanations of failures.
//!
//! [`schedule`] takes a view of the state and the pending tasks, and returns a node for each task that fits and an
//! explanation for the rest. It is deterministic: the node id breaks ties. The plan is optimistic, so the state machine
//! checks every placement again.
//!
//! How: the nodes are laid out in arrays (`Ledger`); equal tasks (same job
//! and version) form a group; a group is filtered against the nodes once, and
//! its candidates wait in a heap by score, so that a further task of the group
//! costs a logarithm and not another scan. Filters that depend on the node
//! alone (ready, runtime, constraints) are evaluated once per class of groups.

mod explain;
mod group;
mod ledger;
mod place;

use std::{collections::BTreeMap, sync::Arc};

use quorate_base::time::Timestamp;
use quorate_model::{Explanation, NodeId, TaskId};
use quorate_state::State;

use group::Need;
use ledger::Ledger;

/// What one pass decided.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Scheduled {
    /// Node per task, in the order of placement.
    pub placed: Vec<(TaskId, NodeId)>,
    /// Unplaced tasks, grouped by explanation. Each node counts towards the first filter that it fails after all of
    /// `placed`.
    pub unplaced: Vec<(Arc<Explanation>, Vec<TaskId>)>,
}

/// Finds nodes for `pending`.
///
/// Skips tasks that are not pending or are still backing off at `now`. Higher priority goes first, then the older
/// group.
#[must_use]
pub fn schedule(view: &State, pending: &[TaskId], now: Timestamp) -> Scheduled {
    let groups = group::collect(view, pending, now);
    if groups.is_empty() {
        return Scheduled::default();
    }
    let mut ledger = Ledger::new(view);
    let mut placed = Vec::new();
    // Nodes only fill up during a pass, so a need that failed once will fail again.
    let mut hopeless: BTreeMap<Need, Vec<TaskId>> = BTreeMap::new();
    for group in &groups {
        let need = Need::of(view, group);
        if let Some(waiting) = hopeless.get_mut(&need) {
            waiting.extend(&group.tasks);
            continue;
        }
        let done = place::place(&mut ledger, group, &need, &mut placed);
        if done < group.tasks.len() {
            hopeless.entry(need).or_default().extend(&group.tasks[done..]);
        }
    }
    let unplaced = hopeless
        .into_iter()
        .map(|(need, mut tasks)| {
            tasks.sort_unstable();
            (Arc::new(explain::explain(&mut ledger, &need)), tasks)
        })
        .collect();
    Scheduled { placed, unplaced }
}
