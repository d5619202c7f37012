//! Estimates how many more tasks of a job fit.

use quorate_model::{JobId, JobSpec, NodeId, TaskId};
use quorate_state::State;

use crate::{
    group::{Affinity, Group, Need},
    ledger::Ledger,
    place::place,
};

/// How many new tasks of `spec` the nodes have room for, up to `limit`. Nothing is placed on the `suspected` nodes.
///
/// It is an upper bound: pending tasks, claims, quotas, addresses and volumes are not counted.
#[must_use]
pub fn room(view: &State, job: JobId, spec: &JobSpec, suspected: &[NodeId], limit: usize) -> usize {
    // Placing only copies the IDs into the result.
    let tasks = vec![TaskId(u64::MAX); limit];
    let group = Group { job, spec, priority: spec.priority, affinity: Affinity::default(), tasks };
    let mut ledger = Ledger::new(view);
    ledger.suspected.extend(suspected);
    let need = Need::of(view, &ledger, &group);
    place(&mut ledger, &group, &need, &mut Vec::new())
}
