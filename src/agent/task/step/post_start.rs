//! The hooks that run after each start of a container.

use quorate_model::recorded::tasks::{POST_START_RUNNING, PostStart, post_start_failed};
use quorate_model::{HealthState, TaskState};

use super::{Action, Transition, Verdict, View};

impl Transition<'_> {
    /// Makes the hooks due for a run that is not recorded yet, unless only a lost ledger makes it look new.
    pub(super) fn reset_hooks(&mut self, view: &View) {
        let ran_before =
            view.adopting && self.state() == TaskState::Running && self.record.status.instance.is_empty();
        self.record.post_start_done = if ran_before { u32::MAX } else { 0 };
    }

    /// Records the result of the last hook. A failure ends the run.
    pub(super) fn record_hook(&mut self, view: &View) {
        let number = self.record.post_start_done.saturating_add(1);
        match &view.hook {
            Some(Ok(())) => {
                self.record.post_start_done = number;
                self.show_starting("");
            }
            Some(Err(output)) => {
                self.record.stop_cause = Some(post_start_failed(number, output));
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
        // The failure of the last run stays visible until a hook succeeds.
        let last_output = self.record.status.health.as_ref().map(|health| health.output.to_string());
        let is_hook_failure = |text: &String| PostStart::of(text) == Some(PostStart::Failed);
        let failure = self.record.stop_cause.clone().or(last_output).filter(is_hook_failure);
        self.show_starting(failure.as_deref().unwrap_or(POST_START_RUNNING));
        Some(Action::PostStart(index))
    }

    fn show_starting(&mut self, output: &str) {
        self.set_health(Some(&Verdict::new(HealthState::Starting, Some(output.to_owned()))));
    }
}
