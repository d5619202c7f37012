//! The hooks that run after each start of a container.

use quorate_model::HealthState;

use super::{Action, Transition, Verdict, View};

impl Transition<'_> {
    /// Records the result of the last hook. A failure ends the run.
    pub(super) fn record_hook(&mut self, view: &View) {
        let number = self.record.post_start_done.saturating_add(1);
        match &view.hook {
            Some(Ok(())) => self.record.post_start_done = number,
            Some(Err(output)) => {
                self.record.stop_cause = Some(format!("postStart hook {number} failed: {output}"));
            }
            None => {}
        }
    }

    /// The next hook of this run, if one is left. The container is then not ready, whatever its probes say.
    pub(super) fn next_hook(&mut self) -> Option<Action> {
        let index = self.record.post_start_done as usize;
        if index >= self.goal.post_start_hooks {
            return None;
        }
        self.set_health(Some(&Verdict::new(HealthState::Starting, None)));
        Some(Action::PostStart(index))
    }
}
