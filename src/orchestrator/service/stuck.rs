//! Recognizes a new task that others should no longer wait for.
//!
//! Such a task keeps trying, but lends its turn to a slot that can proceed. It frees no disruption budget.

use quorate_model::Task;

use super::Context;

/// Whether the scheduler has found neither a node nor victims for the task.
pub(super) fn has_no_room(task: &Task) -> bool {
    task.is_unplaced() && task.explanation.is_some() && task.tracking.nominated().is_none()
}

/// Whether a task that has yet to settle has no room, keeps crashing, has lost its node or is overdue. Sets the job's timer.
pub(super) fn is_stuck(context: &Context<'_>, task: &Task) -> bool {
    // The first attempt inherits the crashes of the task that it replaces.
    let has_failed_itself = task.attempt > 0 || task.tracking.crashed > task.created;
    let keeps_crashing = has_failed_itself && task.tracking.is_crash_looping();
    // Not from its last change of readiness, or a flapping health check would keep the turn for ever.
    let began = task.created_at.max(task.tracking.running_changed);
    let allowed = context.update.healthy_deadline + context.migrate.min_healthy;
    has_no_room(task)
        || keeps_crashing
        || context.view.is_lost(task)
        || context.reached(began.saturating_add(allowed))
}
