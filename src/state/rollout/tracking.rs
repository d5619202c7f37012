//! Maintains each task's [`Tracking`].

use std::sync::Arc;

use quorate_model::{JobVersion, PlacementHints, Revision, SlotRole, Task, TaskState, TaskStatus, Tracking};

use super::SlotHeads;
use crate::State;

/// How many nodes a slot remembers having failed on.
const MAX_FAILED_NODES: usize = 8;

/// The tracking of a task after it gets the status `new`.
pub(crate) fn observe(state: &State, at: Revision, task: &Task, new: &TaskStatus) -> Tracking {
    let (old, mut tracking) = (&task.status, task.tracking.clone());
    if !state.has_deployments() {
        return tracking;
    }
    let lapses = |status: &TaskStatus| status.health.as_ref().map_or(0, |health| health.lapses);
    let assigned = new.state == TaskState::Assigned;
    // Only the newest status is reported, so the counters reveal what happened in between.
    let restarted = new.restarts > old.restarts || new.running_since != old.running_since;
    if assigned || old.is_running() != new.is_running() || (restarted && new.is_running()) {
        tracking.running_changed = state.now();
    }
    let interrupted = restarted || lapses(new) > lapses(old);
    if assigned || old.is_ready() != new.is_ready() || (interrupted && new.is_ready()) {
        tracking.ready_changed = state.now();
    }
    // A lost node or runtime says nothing about the task's version.
    let ended = new.state.is_terminal() && new.state != TaskState::Orphaned && !old.unknown;
    if task.is_live() && (ended || new.restarts > old.restarts.max(task.restarts_asked)) {
        tracking.crashed = at;
    }
    tracking
}

/// The tracking of a new task in a slot that has had tasks before.
pub(crate) fn inherit(
    state: &State,
    heads: SlotHeads<'_>,
    role: SlotRole,
    version: JobVersion,
    attempt: u32,
) -> Tracking {
    let primary = heads.primary;
    let previous = heads.surge.filter(|_| role == SlotRole::Surge).unwrap_or(primary);
    let job = state.job(primary.job);
    let mounted = primary.status.state != TaskState::Rejected
        && state.spec_of(primary).is_some_and(|spec| spec.has_engine_volume());
    let updating = job.and_then(|job| state.deployment(job)).is_some_and(|d| d.is_open() && !d.initial);
    let claims = updating
        && role == SlotRole::Primary
        && primary.desired < TaskState::Remove
        && primary.tracking.preempted_by().is_none();
    let mut failed_on = if attempt == 0 { Vec::new() } else { previous.tracking.failed_on().to_vec() };
    if let Some(node) = previous.node.filter(|_| attempt > 0 && previous.status.state.is_failure()) {
        failed_on.retain(|other| *other != node);
        failed_on.push(node);
        failed_on.drain(..failed_on.len().saturating_sub(MAX_FAILED_NODES));
    }
    let hints = PlacementHints {
        volume_node: primary.node.filter(|_| mounted).or(primary.tracking.volume_node()),
        claim: primary.node.or(primary.tracking.claim()).filter(|_| claims),
        failed_on,
        ..PlacementHints::default()
    };
    let same = previous.version == version || job.is_some_and(|job| previous.version >= job.same_since);
    Tracking {
        role,
        crashed: if same { previous.tracking.crashed } else { Revision(0) },
        hints: (hints != PlacementHints::default()).then(|| Arc::new(hints)),
        ..Tracking::default()
    }
}
