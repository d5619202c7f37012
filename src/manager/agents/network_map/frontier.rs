//! Decides when no node sends traffic to a task any more.

use std::collections::BTreeSet;

use quorate_state::State;
use quorate_wire::agent::endpoint;

/// How far all live nodes have applied the map.
pub(super) struct Frontier {
    pub(super) view: State,
    /// The revision of the map's last change. The view may be newer, but has the same map.
    pub(super) revision: u64,
    /// Every live node has applied the changes up to here that concern it. `None` if that is unknown for one of them.
    pub(super) applied: Option<u64>,
    /// The withdrawn tasks to which a gateway still has requests.
    pub(super) draining: BTreeSet<u64>,
}

/// An agent's wait for one task.
pub(super) struct Withdrawal {
    /// The revision of the state when the agent asked. An older map could be from before the task became ready.
    asked_at: u64,
    /// The first map without the task. It is remembered so that later changes cannot postpone the result.
    since: Option<u64>,
}

impl Withdrawal {
    pub(super) fn new(view: &State) -> Self {
        Self { asked_at: view.applied().index.0, since: None }
    }

    pub(super) fn is_complete(&mut self, task: u64, frontier: &Frontier) -> bool {
        let is_current = frontier.view.applied().index.0 >= self.asked_at;
        if !is_current || endpoint(&frontier.view, task).is_some_and(|endpoint| endpoint.ready) {
            self.since = None;
            return false;
        }
        let since = *self.since.get_or_insert(frontier.revision);
        frontier.applied.is_some_and(|applied| applied >= since) && !frontier.draining.contains(&task)
    }
}
