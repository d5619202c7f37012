//! What users ask of a task's containers beyond its desired state: to pause, stop or restart one, or to stop with another
//! signal or grace period. What `survive` asks of a task travels the same way, so that it needs no restart.

use std::sync::Arc;
use std::time::Duration;

pub use quorate_proto::common::{ContainerControl, Suspension, TaskControl};

use crate::container::STOP_SIGNALS;
use crate::{StopPolicy, Task, TaskStatus};

/// The longest grace period that a request may set.
pub const MAX_GRACE: Duration = Duration::from_secs(24 * 3600);
/// The signal that needs no grace period.
pub const KILL: &str = "SIGKILL";

/// A task's [`TaskControl`]. Empty, and the size of a pointer, for nearly all tasks.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Control(Option<Arc<TaskControl>>);

// The message has no floating-point fields.
impl Eq for Control {}

impl From<Option<TaskControl>> for Control {
    fn from(message: Option<TaskControl>) -> Self {
        Self(message.map(Arc::new))
    }
}

impl Control {
    /// The form that is stored and sent.
    #[must_use]
    pub fn to_message(&self) -> Option<TaskControl> {
        self.0.as_deref().cloned()
    }

    /// Increases with every change; 0 if nothing was ever asked.
    #[must_use]
    pub fn generation(&self) -> u32 {
        self.0.as_ref().map_or(0, |control| control.generation)
    }

    /// Whether the task must stop without a lease, although its spec may not say so.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.fenced_since().is_some()
    }

    /// Whether its successor waits only until it is cut off, because its data is synchronous.
    #[must_use]
    pub fn has_brief_fence(&self) -> bool {
        self.0.as_ref().is_some_and(|control| control.has_brief_fence)
    }

    /// The generation that an agent must have reached to know of the fence.
    #[must_use]
    pub fn fenced_since(&self) -> Option<u32> {
        self.0.as_ref()?.fenced_since
    }

    /// What replaces the `restart.maxDelay` of the task's spec.
    #[must_use]
    pub fn max_restart_delay(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.0.as_ref()?.max_restart_delay_ms)).filter(|limit| !limit.is_zero())
    }

    /// What is asked of one container.
    #[must_use]
    pub fn of(&self, container: &str) -> Option<&ContainerControl> {
        self.0.as_ref()?.containers.get(container)
    }

    /// The desired suspension of one container.
    #[must_use]
    pub fn suspension_of(&self, container: &str) -> Suspension {
        self.of(container).map(ContainerControl::suspension).unwrap_or_default()
    }

    /// Whether any container should be paused or stopped.
    #[must_use]
    pub fn suspends_any(&self) -> bool {
        let mut all = self.0.iter().flat_map(|control| control.containers.values());
        all.any(|one| one.suspension() != Suspension::Unspecified)
    }
}

/// The state that a suspended container shows.
#[must_use]
pub const fn state_name(suspension: Suspension) -> Option<&'static str> {
    match suspension {
        Suspension::Unspecified => None,
        Suspension::Paused => Some("paused"),
        Suspension::Stopped => Some("stopped"),
    }
}

/// Checks the signal and the grace period that replace those of a spec.
///
/// # Errors
/// What is wrong, and what is allowed.
pub fn check_stop(signal: &str, grace_ms: Option<u64>) -> Result<(), String> {
    if !signal.is_empty() && !STOP_SIGNALS.contains(&signal) {
        return Err(format!("unknown stop signal: use one of {}", STOP_SIGNALS.join(", ")));
    }
    if grace_ms.map(Duration::from_millis) > Some(MAX_GRACE) {
        return Err("the grace period is too long: use at most 24h".to_owned());
    }
    Ok(())
}

impl StopPolicy {
    /// This policy with the signal and the grace period that `control` sets.
    #[must_use]
    pub fn overridden_by(&self, control: &ContainerControl) -> Self {
        let signal = if control.signal.is_empty() { &self.signal } else { &control.signal };
        Self { signal: signal.clone(), grace: control.grace_ms.map_or(self.grace, Duration::from_millis) }
    }
}

impl TaskStatus {
    /// Whether the main container is paused or stopped at a user's request.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.suspension != Suspension::Unspecified && !self.state.is_terminal()
    }

    /// The observed suspension of one container.
    #[must_use]
    pub fn suspension_of(&self, container: &str) -> Suspension {
        if self.state.is_terminal() {
            return Suspension::Unspecified;
        }
        let Some(own) = self.containers.iter().find(|one| one.name == container) else {
            return self.suspension;
        };
        let is_shown = |suspension: &Suspension| state_name(*suspension) == Some(own.state.as_str());
        [Suspension::Paused, Suspension::Stopped].into_iter().find(is_shown).unwrap_or_default()
    }
}

impl Task {
    /// What users have asked of its containers.
    #[must_use]
    pub fn control(&self) -> &Control {
        static NONE: Control = Control(None);
        self.tracking.hints.as_ref().map_or(&NONE, |hints| &hints.control)
    }

    /// Whether its agent has yet to carry out the last request.
    #[must_use]
    pub fn is_control_pending(&self) -> bool {
        self.holds_resources() && self.status.control_done != self.control().generation()
    }
}
