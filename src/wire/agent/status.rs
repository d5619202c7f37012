//! What both sides read from a task's status.

use quorate_model::{HealthState, TaskState, TaskStatus};

/// Whether the status may call for a repair or withdraw an endpoint, so that it goes ahead of routine ones.
#[must_use]
pub fn shows_failure(status: &TaskStatus) -> bool {
    let awaits_restart = status.state == TaskState::Running && !status.is_up();
    let is_unhealthy = status.health.as_ref().is_some_and(|health| health.state == HealthState::Unhealthy);
    status.state.is_failure() || status.unknown || awaits_restart || is_unhealthy || status.is_suspended()
}
