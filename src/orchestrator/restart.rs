//! Plans the successor of a slot's last task from its [`Replacement`].

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobSpec};
use quorate_state::{Replacement, State};

use crate::{bounds::NewTask, slot::SlotTasks};

/// The next step for an empty slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// Create this task.
    Start(NewTask),
    /// Wait for the previous task to stop.
    Wait,
    /// Leave the slot empty: the policy requires no replacement or its attempts are exhausted.
    GivenUp,
}

/// Decides the next step for a slot without a live task.
pub(crate) fn next(view: &State, job: &Job, spec: &JobSpec, slot: &SlotTasks<'_>, now: Timestamp) -> Next {
    let start = |attempt, not_before| Next::Start(NewTask { slot: slot.id, attempt, not_before });
    match view.sequel(job, spec, slot.newest) {
        Replacement::Wait => Next::Wait,
        Replacement::AtOnce(attempt) => start(attempt, Timestamp::EPOCH),
        // Use the leader's clock. A slow agent clock would cancel the backoff.
        Replacement::Replace(attempt, wait) => start(attempt, now.saturating_add(wait)),
        Replacement::GivenUp => Next::GivenUp,
    }
}
