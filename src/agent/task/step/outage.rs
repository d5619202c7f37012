//! What a container does while its runtime does not respond.
//!
//! The kernel still shows whether it runs. One that does stays ready, and ends only on an order. One that does not is reported
//! as down, so that the leader can run it elsewhere.

use std::time::Duration;

use quorate_base::format_duration;
use quorate_model::{TaskEventKind, TaskState};

use super::{Action, Fault, Transition, View};

/// How long a runtime has been unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// It may only be restarting.
    Recent,
    /// For longer than this grace period.
    Exceeded(Duration),
}

/// Whether a container has processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The recorded run goes on.
    Running,
    /// It has only others: the rest of that run, or a later one.
    Remains,
    /// It has none, and the runtime is not about to start any.
    Gone,
}

impl Transition<'_> {
    pub(super) fn unreachable(&mut self, fault: &Fault, outage: Outage, view: &View) -> Action {
        let presence = if self.may_have_run() { view.presence } else { Some(Presence::Gone) };
        if self.is_winding_down() && matches!(presence, Some(Presence::Running | Presence::Remains)) {
            self.event(TaskEventKind::Stopping, None, "");
            self.record.stop_cause.get_or_insert_default();
            return Action::StopProcesses;
        }
        if self.was_terminal {
            return Action::BackOff;
        }
        self.event(TaskEventKind::Fault, None, &fault.message);
        self.reason(&fault.message);
        match presence {
            Some(Presence::Running) => self.serve_on(view),
            Some(Presence::Gone) if self.is_winding_down() => {
                self.end(TaskState::Shutdown, "stopped as desired")
            }
            // Its turn has not come. Giving it up would stop the containers of its task that still serve.
            Some(Presence::Gone)
                if self.goal.desired == TaskState::Ready && self.state() == TaskState::Ready => {}
            Some(Presence::Gone | Presence::Remains) => {
                self.record.status.running_since = None;
                self.wait_or_give_up(fault, outage, view);
            }
            None => self.wait_or_give_up(fault, outage, view),
        }
        Action::BackOff
    }

    /// Its network probes go on. A failing one only withdraws it, because it could not be restarted.
    fn serve_on(&mut self, view: &View) {
        self.record.status.unknown = !self.record.status.is_up();
        self.record.status.open_ports = view.open_ports.unwrap_or(self.record.status.open_ports);
        let is_monitored = view.health.is_some() || view.open_ports.is_some();
        if is_monitored && self.next_hook().is_none() {
            self.set_health(view.health.as_ref());
        }
    }

    /// Marks the task unknown, and ends it after the grace period. Its container is stopped when the runtime returns. A single
    /// instance that may have run is left to the leader.
    fn wait_or_give_up(&mut self, fault: &Fault, outage: Outage, view: &View) {
        let is_single_instance = view.lease_lapsed.is_some();
        let may_be_replaced = !(is_single_instance && self.may_have_run());
        match outage {
            Outage::Exceeded(grace) if may_be_replaced => {
                let is_stop_desired = self.goal.desired >= TaskState::Shutdown;
                let state = if is_stop_desired { TaskState::Shutdown } else { self.failure_state() };
                self.end(state, &format!("{fault}; given up after {}", format_duration(grace)));
            }
            Outage::Exceeded(_) | Outage::Recent => self.record.status.unknown = self.may_have_run(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::Timestamp;
    use quorate_model::RestartPolicy;

    use super::*;
    use crate::task::step::{Goal, Observed, Record, Step, step};

    const NOW: Timestamp = Timestamp::from_millis(1_000_000);

    /// One step of a running task, long after its runtime has stopped responding.
    fn in_outage(desired: TaskState, presence: Option<Presence>, is_single_instance: bool) -> Step {
        let goal = |desired| Goal::new(desired, RestartPolicy::default(), false);
        let running =
            View { seen: Some(Observed::Running { instance: "c1".into(), since: None }), ..View::default() };
        let record = step(&goal(TaskState::Running), &Record::accepted(NOW), &running, NOW).record;
        let view = View {
            fault: Some(Fault::unavailable("hung")),
            outage: Some(Outage::Exceeded(Duration::from_secs(60))),
            presence,
            lease_lapsed: is_single_instance.then_some(false),
            ..View::default()
        };
        step(&goal(desired), &record, &view, NOW)
    }

    #[test]
    fn a_container_that_runs_stays_ready_until_it_is_ordered_to_stop() {
        for is_single_instance in [false, true] {
            let wanted = in_outage(TaskState::Running, Some(Presence::Running), is_single_instance);
            assert!(wanted.record.status.is_ready());
            let unwanted = in_outage(TaskState::Shutdown, Some(Presence::Running), is_single_instance);
            assert_eq!(
                (unwanted.action, unwanted.record.status.state),
                (Action::StopProcesses, TaskState::Running)
            );
        }
    }

    #[test]
    fn a_single_instance_ends_only_with_proof() {
        let state = |presence| in_outage(TaskState::Shutdown, presence, true).record.status.state;
        assert_eq!(state(Some(Presence::Gone)), TaskState::Shutdown);
        assert_eq!(state(Some(Presence::Remains)), TaskState::Running);
        assert_eq!(state(None), TaskState::Running);
    }

    #[test]
    fn only_proof_reports_a_run_as_ended() {
        let is_up = |presence| in_outage(TaskState::Running, presence, true).record.status.is_up();
        assert!(!is_up(Some(Presence::Gone)));
        assert!(is_up(None));
    }
}
