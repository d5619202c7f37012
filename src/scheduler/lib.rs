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

mod assess;
mod claims;
mod devices;
mod explain;
mod group;
mod ledger;
mod machine;
mod place;
mod preempt;
mod promotions;
mod queue;
mod rebalance;
mod relocation;
mod room;
mod rules;
mod score;
mod spread;
mod topology;
mod volumes;

use std::{collections::BTreeMap, sync::Arc};

use quorate_base::time::Timestamp;
use quorate_model::{Explanation, NodeId, TaskId};
use quorate_state::State;

pub use assess::{Score, Term, Verdict, assess};
use claims::Claims;
use group::Need;
use ledger::Ledger;
pub use preempt::{Preemptions, preempt};
use promotions::Promotions;
pub use rebalance::{Move, next_move};
pub use relocation::Relocation;
pub use room::room;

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
/// Skips tasks that are not pending, are still backing off at `now`, or wait for their predecessor to stop. Successors
/// in a deployment go first, then higher priority, then the older group.
#[must_use]
pub fn schedule(view: &State, pending: &[TaskId], now: Timestamp) -> Scheduled {
    schedule_around(view, pending, now, &[], &[])
}

/// Like [`schedule`], and also keeps the capacity of `vacated`: ended tasks of a deployment that have no successor yet.
/// Nothing is placed on the `suspected` nodes, which are silent but not down yet.
#[must_use]
pub fn schedule_around(
    view: &State,
    pending: &[TaskId],
    now: Timestamp,
    vacated: &[TaskId],
    suspected: &[NodeId],
) -> Scheduled {
    let groups = group::collect(view, pending, now);
    if groups.is_empty() {
        return Scheduled::default();
    }
    let mut ledger = Ledger::new(view);
    ledger.suspected.extend(suspected);
    let mut placed = Vec::new();
    let mut unplaced = Vec::new();
    let mut claims = Claims::new(view);
    claims.hold_nominated(&mut ledger, view.nominees().map(|task| task.id));
    claims.hold(&mut ledger, &view.claimants().map(|task| task.id).collect::<Vec<_>>());
    claims.hold(&mut ledger, vacated);
    let mut promotions = Promotions::reserve(&mut ledger);
    let (successors, others) = groups.split_at(groups.partition_point(|group| group.affinity.claims));
    for group in successors {
        let need = Need::of(view, &ledger, group);
        claims.release(&mut ledger, &group.tasks);
        let left = &group.tasks[promotions.place(&mut ledger, group, &need, &mut placed)..];
        if !left.is_empty() {
            unplaced.push((Arc::new(explain::explain(&mut ledger, &need)), left.to_vec()));
            claims.hold_nominated(&mut ledger, left.iter().copied());
            claims.hold(&mut ledger, left);
        }
    }
    // A successor may have left the room that it had claimed.
    promotions.renew(&mut ledger);
    // From here on nodes only fill up, so a need that failed once will fail again, unless it may use reserved room.
    let mut hopeless: BTreeMap<Need, Vec<TaskId>> = BTreeMap::new();
    for group in others {
        let need = Need::of(view, &ledger, group);
        if let Some(waiting) = hopeless.get_mut(&need).filter(|_| promotions.is_empty()) {
            waiting.extend(&group.tasks);
            continue;
        }
        let done = promotions.place(&mut ledger, group, &need, &mut placed);
        if done < group.tasks.len() && need.follows_a_job() {
            // That job may be placed later in this pass, which causes another one.
            unplaced.push((Arc::new(explain::explain(&mut ledger, &need)), group.tasks[done..].to_vec()));
        } else if done < group.tasks.len() {
            hopeless.entry(need).or_default().extend(&group.tasks[done..]);
        }
    }
    for (need, mut tasks) in hopeless {
        tasks.sort_unstable();
        unplaced.push((Arc::new(explain::explain(&mut ledger, &need)), tasks));
    }
    Scheduled { placed, unplaced }
}
