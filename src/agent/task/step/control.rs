//! How a container follows a user's request to stop, pause or resume it within its task.

use quorate_model::control::Suspension;
use quorate_model::{TaskEventKind, TaskState};

use super::{Action, Observed, Record, Transition, View};

/// The stop cause of a run that a user is stopping. It is stored in the ledger.
const STOP_REQUESTED: &str = "stop requested";

impl Record {
    /// Whether the container is paused, stopped or stopping at a user's request.
    pub(super) fn is_suspending(&self) -> bool {
        self.status.is_suspended() || self.stop_cause.as_deref() == Some(STOP_REQUESTED)
    }
}

impl Transition<'_> {
    pub(super) fn wants(&self, suspension: Suspension) -> bool {
        self.goal.control.suspension() == suspension
    }

    fn is_control_pending(&self) -> bool {
        self.record.status.control_done != self.goal.control.generation
    }

    /// Whether a fault may come from pausing or resuming. That is retried, and never fails the task.
    pub(super) fn may_be_pausing(&self) -> bool {
        self.record.status.is_up() && (self.is_control_pending() || self.wants(Suspension::Paused))
    }

    /// Stops the container and keeps it stopped. `None` if it may go on towards running.
    pub(super) fn follow_stop(&mut self, seen: &Observed) -> Option<Action> {
        let is_wanted = self.wants(Suspension::Stopped);
        // A stop that has begun is completed, so that its exit never counts as a failure.
        let has_begun = self.record.stop_cause.as_deref() == Some(STOP_REQUESTED);
        if is_wanted || has_begun {
            if let Observed::Running { .. } = seen {
                return Some(self.begin_stop());
            }
            self.finish_stop(seen);
        }
        if !is_wanted && self.record.status.suspension == Suspension::Stopped {
            self.record.status.suspension = Suspension::Unspecified;
            self.reason("");
        }
        // The task's other containers start only when this one has been created.
        (is_wanted && self.state() >= TaskState::Ready).then(|| self.stay_stopped())
    }

    fn begin_stop(&mut self) -> Action {
        self.raise(TaskState::Running);
        self.record.status.running_since = None;
        self.record.stop_cause = Some(STOP_REQUESTED.to_owned());
        self.reason(STOP_REQUESTED);
        self.event(TaskEventKind::Stopping, None, STOP_REQUESTED);
        Action::Stop
    }

    /// Leaves a retry that is due but not counted, for when the container may start again.
    fn finish_stop(&mut self, seen: &Observed) {
        if let Observed::Exited(exit) = seen
            && !self.is_retry_pending()
        {
            self.record_exit(exit);
        }
        self.record.stop_cause = None;
        self.record.status.running_since = None;
        if self.may_have_run() {
            self.record.retry_at = Some(self.record.retry_at.map_or(self.now, |at| at.min(self.now)));
        }
    }

    pub(super) fn stay_stopped(&mut self) -> Action {
        self.record.status.suspension = Suspension::Stopped;
        self.record.restart_generation = self.goal.control.restart_generation;
        self.reason("stopped on request");
        Action::Rest
    }

    /// Keeps a paused container paused, or resumes it. Its health stays as it was, because no probe can pass.
    /// `None` if it is not paused, or an operator has paused it in the engine.
    pub(super) fn follow_pause(&mut self, view: &View) -> Option<Action> {
        if !view.paused {
            self.record.status.suspension = Suspension::Unspecified;
            return None;
        }
        if self.wants(Suspension::Paused) {
            self.record.status.suspension = Suspension::Paused;
            self.reason("paused on request");
            return Some(Action::AwaitExit);
        }
        self.is_control_pending().then_some(Action::Unpause)
    }

    /// Reports the request as done once the container is in the state that it asks for.
    pub(super) fn confirm_control(&mut self, view: &View) {
        if self.record.status.suspension == Suspension::Paused && !self.record.status.is_up() {
            self.record.status.suspension = Suspension::Unspecified;
        }
        let status = &self.record.status;
        // A program may exit before it is seen running.
        let has_started = (status.is_up() && !view.paused) || view.started;
        let is_reached = self.wants(status.suspension) && (status.is_suspended() || has_started);
        let stop_follows = self.goal.control.ends_task || self.is_restart_due();
        if is_reached && !stop_follows && view.seen.is_some() && !self.was_terminal {
            self.record.status.control_done = self.goal.control.generation;
        }
    }
}
