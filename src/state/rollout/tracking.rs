//! Maintains each task's [`Tracking`].

use std::{sync::Arc, time::Duration};

use quorate_model::{
    CrashStreak, JobVersion, PROVEN_RUN, PlacementHints, Revision, SlotRole, Task, TaskState, TaskStatus,
    Tracking, control::Control,
};

use super::SlotHeads;
use crate::{State, feature::Feature};

/// How many nodes a slot remembers having failed on.
const MAX_FAILED_NODES: usize = 8;

/// The tracking of a task after it gets the status `new`.
pub(crate) fn observe(state: &State, at: Revision, task: &Task, new: &TaskStatus) -> Tracking {
    let old = &task.status;
    let mut tracking = task.tracking.clone();
    if !state.has(Feature::Deployments) {
        return tracking;
    }
    let lapses = |status: &TaskStatus| status.health.as_ref().map_or(0, |health| health.lapses);
    let assigned = new.state == TaskState::Assigned;
    if assigned && tracking.nominated().is_some() && state.has(Feature::Nominations) {
        tracking = tracking.with_hints(|hints| hints.has_preempted = true);
    }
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
    let was_lost = new.state == TaskState::Orphaned || old.unknown || state.was_fenced(new);
    let ended = new.state.is_terminal() && !was_lost;
    let unasked_restarts = new.restarts.saturating_sub(old.restarts.max(task.restarts_asked));
    if !task.is_live() || (!ended && unasked_restarts == 0) {
        return tracking;
    }
    tracking.crashed = at;
    if state.has(Feature::CrashStreaks) {
        return with_crashes(state, task, tracking, unasked_restarts.saturating_add(u32::from(ended)));
    }
    tracking
}

/// Counts the crashes that ended the current run of `task`.
fn with_crashes(state: &State, task: &Task, tracking: Tracking, crashes: u32) -> Tracking {
    let now = state.now();
    let run = if task.is_up() { now.since(task.tracking.running_changed) } else { Duration::ZERO };
    let is_service = state.spec_of(task).is_some_and(|spec| !spec.kind.is_batch());
    tracking.with_hints(|hints| {
        hints.has_preempted &= run < PROVEN_RUN;
        hints.crash_streak = is_service.then(|| CrashStreak::extended(hints.crash_streak, crashes, run, now));
    })
}

/// The tracking of a task that has stayed ready since its last crash.
pub(super) fn proven(tracking: &Tracking) -> Tracking {
    tracking.clone().with_hints(|hints| {
        hints.has_preempted = false;
        hints.crash_streak = None;
    })
}

/// The tracking of a task that takes its slot back from a `replacement`, for which victims may have been stopped.
pub(super) fn adopted(tracking: Tracking, replacement: &Tracking) -> Tracking {
    tracking.with_hints(|hints| hints.has_preempted |= took_victims(replacement))
}

fn took_victims(tracking: &Tracking) -> bool {
    tracking.has_preempted() || tracking.nominated().is_some()
}

/// The tracking of the primary task, if the cancelled copy of it has had victims stopped for nothing.
pub(super) fn after_cancelled_move(state: &State, heads: SlotHeads<'_>) -> Option<Tracking> {
    let primary = heads.primary;
    let copy = heads.surge.filter(|_| state.has(Feature::CancelledPreemptions))?;
    let job = state.job(primary.job)?;
    let is_same_release =
        copy.version == primary.version || (job.is_current(copy.version) && job.is_current(primary.version));
    let has_started = copy.status.is_ready() || primary.status.is_ready();
    let was_in_vain = took_victims(&copy.tracking) && !has_started;
    (is_same_release && was_in_vain).then(|| adopted(primary.tracking.clone(), &copy.tracking))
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
    let same = previous.version == version || job.is_some_and(|job| previous.version >= job.same_since);
    // After a revert, tasks of an earlier version are current too.
    let same_release =
        same || job.is_some_and(|job| job.is_current(previous.version) && job.is_current(version));
    // A move is another attempt too, even if it begins before the failure of its predecessor is known.
    let is_retry = attempt > 0 || role == SlotRole::Surge || is_interrupted_retry(previous);
    let follows_failure = same_release && is_retry && !previous.status.is_ready();
    let runs_alike = primary.version == version || job.is_some_and(|job| job.is_current(primary.version));
    let keeps_control = runs_alike && primary.desired < TaskState::Remove;
    let hints = PlacementHints {
        volume_node: crate::volume::locations::history::inherited_node(state, primary, version),
        claim: primary.node.or(primary.tracking.claim()).filter(|_| claims),
        failed_on,
        has_preempted: follows_failure && previous.tracking.has_preempted(),
        crash_streak: previous
            .tracking
            .crash_streak()
            .filter(|_| same_release && previous.desired < TaskState::Remove),
        control: if keeps_control { crate::control::inherited(state, primary) } else { Control::default() },
        ..PlacementHints::default()
    };
    Tracking {
        role,
        crashed: if same { previous.tracking.crashed } else { Revision(0) },
        hints: (hints != PlacementHints::default()).then(|| Arc::new(hints)),
        ..Tracking::default()
    }
}

/// Whether a task of a failing slot loses its node before it has failed itself. Its attempt number is 0 if it came from a move.
fn is_interrupted_retry(task: &Task) -> bool {
    let leaves_node = task.is_live() && task.node.is_some();
    let was_orphaned = task.status.state == TaskState::Orphaned && task.desired <= TaskState::Running;
    task.tracking.crash_streak().is_some() && (leaves_node || was_orphaned)
}
