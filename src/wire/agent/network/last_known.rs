//! The endpoints that a service keeps when all of its ready tasks are on down nodes.
//!
//! A down node may have lost only its managers. Its tasks then still serve, and withdrawing the last of them would cause
//! the outage that it is meant to avoid.

use std::collections::BTreeMap;

use quorate_base::time::Timestamp;
use quorate_model::{JobId, Task, TaskId};
use quorate_state::State;

use super::{endpoint, was_serving};
use crate::generated::agent as pb;

/// Nodes marked down within this many leases of each other were lost together.
const TOGETHER_LEASES: u32 = 2;

/// Computes the endpoints of the map, looking through each job at most once.
pub(super) struct MapEndpoints<'a> {
    state: &'a State,
    last_losses: BTreeMap<JobId, Option<Timestamp>>,
}

impl<'a> MapEndpoints<'a> {
    pub(super) const fn of(state: &'a State) -> Self {
        Self { state, last_losses: BTreeMap::new() }
    }

    /// Like [`endpoint`], but the last known endpoints of a service stay ready.
    pub(super) fn get(&mut self, id: u64) -> Option<pb::MapEndpoint> {
        let mut endpoint = endpoint(self.state, id)?;
        endpoint.ready = endpoint.ready || self.is_last_known(self.state.task(TaskId(id))?);
        Some(endpoint)
    }

    /// A task whose node went down long before the others' is probably dead, and gets no share of the traffic.
    fn is_last_known(&mut self, task: &Task) -> bool {
        let state = self.state;
        let Some(lost_at) = state.lost_since(task).filter(|_| was_serving(state, task)) else { return false };
        let last_loss = *self.last_losses.entry(task.job).or_insert_with(|| last_loss(state, task.job));
        last_loss.is_some_and(|last| last.since(lost_at) <= state.settings().node_lease * TOGETHER_LEASES)
    }
}

/// When the job's last serving task was lost; `None` if one is on a ready node.
fn last_loss(state: &State, job: JobId) -> Option<Timestamp> {
    let mut serving = state.tasks_of(job).filter(|task| was_serving(state, task));
    serving.try_fold(Timestamp::EPOCH, |last, task| Some(last.max(state.lost_since(task)?)))
}
