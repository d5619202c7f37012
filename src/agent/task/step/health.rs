//! The health in a task's status.

use std::sync::Arc;

use quorate_model::{HealthState, TaskEventKind, TaskHealth};

use super::Transition;

/// The combined result of a container's health checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// The state.
    pub state: HealthState,
    /// The failure behind it. `None` keeps the last one reported.
    pub output: Option<String>,
    /// Whether the container must be restarted.
    pub fatal: bool,
}

impl Verdict {
    pub(crate) const fn new(state: HealthState, output: Option<String>) -> Self {
        Self { state, output, fatal: false }
    }

    /// A failure that ends the run.
    pub(crate) const fn fatal(why: String) -> Self {
        Self { state: HealthState::Unhealthy, output: Some(why), fatal: true }
    }
}

impl Transition<'_> {
    pub(super) fn set_health(&mut self, verdict: Option<&Verdict>) {
        let old = self.record.status.health.take();
        let Some(verdict) = verdict else { return };
        let before = old.as_ref().map(|old| old.state);
        let state = verdict.state;
        let (output, lapses) = old.map(|old| (Arc::clone(&old.output), old.lapses)).unwrap_or_default();
        let output: Arc<str> = verdict.output.as_deref().map_or(output, Arc::from);
        if before != Some(state) {
            match state {
                HealthState::Starting => {}
                HealthState::Healthy => self.event(TaskEventKind::Healthy, None, ""),
                HealthState::Unhealthy => self.event(TaskEventKind::Unhealthy, None, &output),
            }
        }
        let has_lapsed = before == Some(HealthState::Healthy) && state != HealthState::Healthy;
        let lapses = lapses.saturating_add(has_lapsed.into());
        self.record.status.health = Some(Arc::new(TaskHealth { state, output, lapses }));
    }

    /// A task that waits for a restart must pass its checks again.
    pub(super) fn reset_health_if_down(&mut self) {
        let status = &self.record.status;
        let is_down = status.running_since.is_none();
        if is_down && status.health.is_some() && !self.was_terminal {
            self.set_health(Some(&Verdict::new(HealthState::Starting, None)));
        }
    }
}
