//! What a container does while its machine shuts down.
//!
//! The stop is no result of the task. It is recorded as a retry that is due but not counted, so the container starts
//! again after the boot, unless the leader has replaced the task by then or the job forbids restarts.

use quorate_model::{TaskEventKind, TaskState};

use super::{Action, Observed, Record, Transition, View};

/// The stop cause of an interrupted run. It is stored in the ledger.
const SHUTTING_DOWN: &str = "the machine is shutting down";
/// The reason once that run has exited.
const STOPPED: &str = "stopped for a shutdown of the machine";

/// A phase of a machine's shutdown. Nothing starts in either.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Halt {
    /// The container keeps running, but is reported as down so that it gets no new traffic.
    Withdraw,
    /// The container is stopped.
    Stop,
}

impl Record {
    /// Whether a shutdown of the machine stopped the last run.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.stop_cause.as_deref() == Some(SHUTTING_DOWN)
    }
}

impl Transition<'_> {
    pub(super) fn halt(&mut self, halt: Halt, view: &View) -> Action {
        if view.started {
            self.begin_run();
        }
        let is_wanted = !self.is_winding_down();
        let action = match &view.seen {
            _ if view.fault.is_some() => self.lose_control(halt),
            Some(Observed::Running { .. }) if is_wanted => return self.withdraw_or_stop(halt),
            Some(Observed::Exited(exit)) if is_wanted && self.record.is_interrupted() => {
                // The reason changes below, so the exit is recorded once.
                if &*self.record.status.reason == SHUTTING_DOWN {
                    self.record_exit(exit);
                }
                self.reason(STOPPED);
                Action::Rest
            }
            // A run that ends by itself keeps its result.
            _ => self.decide(view),
        };
        // Only what takes a container down is still performed. Pulls, starts and retries wait for the boot.
        match (action, halt) {
            (action @ (Action::Inspect | Action::Stop | Action::Remove | Action::Forget), _) => action,
            (_, Halt::Withdraw) => Action::Rest,
            (_, Halt::Stop) => Action::Suspend,
        }
    }

    fn withdraw_or_stop(&mut self, halt: Halt) -> Action {
        self.raise(TaskState::Running);
        self.record.status.running_since = None;
        self.reason(SHUTTING_DOWN);
        // A single instance without a lease cannot wait for the second phase.
        if halt == Halt::Withdraw && !self.lease_lapsed {
            return Action::AwaitExit;
        }
        self.interrupt();
        Action::Stop
    }

    /// Leaves the container to its runtime, which stops it when it is stopped itself.
    fn lose_control(&mut self, halt: Halt) -> Action {
        if !self.is_winding_down() && self.may_have_run() {
            self.record.status.running_since = None;
            self.reason(SHUTTING_DOWN);
            if halt == Halt::Stop {
                self.interrupt();
            }
        }
        Action::Rest
    }

    fn interrupt(&mut self) {
        self.event(TaskEventKind::Stopping, None, SHUTTING_DOWN);
        self.record.stop_cause = Some(SHUTTING_DOWN.to_owned());
        self.record.retry_at = Some(self.now);
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::Timestamp;
    use quorate_model::{RestartCondition, RestartPolicy};

    use super::*;
    use crate::task::step::{Goal, step};
    use quorate_runtime::{Exit, Fault};

    const NOW: Timestamp = Timestamp::from_millis(1_000_000);

    struct Task {
        goal: Goal,
        record: Record,
    }

    impl Task {
        fn running(condition: RestartCondition) -> Self {
            let restart = RestartPolicy { condition, ..RestartPolicy::default() };
            let goal = Goal::new(TaskState::Running, restart, false);
            let mut task = Self { goal, record: Record::accepted(NOW) };
            task.step(&view(running(), None));
            assert!(task.record.status.is_ready());
            task
        }

        fn interrupted(condition: RestartCondition, code: i32) -> Self {
            let mut task = Self::running(condition);
            assert_eq!(task.step(&view(running(), Some(Halt::Stop))), Action::Stop);
            assert_eq!(task.step(&view(exited(code), Some(Halt::Stop))), Action::Suspend);
            task
        }

        fn step(&mut self, view: &View) -> Action {
            let next = step(&self.goal, &self.record, view, NOW);
            self.record = next.record;
            next.action
        }
    }

    fn view(seen: Observed, halt: Option<Halt>) -> View {
        View { seen: Some(seen), halt, ..View::default() }
    }

    fn running() -> Observed {
        Observed::Running { instance: "c1".into(), since: Some(Timestamp::from_millis(7)) }
    }

    fn exited(code: i32) -> Observed {
        Observed::Exited(Exit { code: Some(code), ..Exit::default() })
    }

    #[test]
    fn a_withdrawn_task_runs_on_and_keeps_a_result_of_its_own() {
        let mut task = Task::running(RestartCondition::Never);
        assert_eq!(task.step(&view(running(), Some(Halt::Withdraw))), Action::AwaitExit);
        assert!(!task.record.status.is_ready());
        assert_eq!(task.step(&view(exited(0), Some(Halt::Stop))), Action::Suspend);
        assert_eq!(task.record.status.state, TaskState::Complete);
    }

    #[test]
    fn an_interrupted_run_has_no_result_and_costs_no_restart() {
        for condition in [RestartCondition::OnFailure, RestartCondition::Any] {
            for code in [0, 143] {
                let mut task = Task::interrupted(condition, code);
                assert_eq!(task.step(&view(exited(code), None)), Action::Start);
                assert!(!task.record.status.is_ready());
                task.step(&View { started: true, ..view(running(), None) });
                assert!(task.record.status.is_ready());
                assert_eq!((task.record.status.restarts, task.record.recent.len()), (0, 0));
            }
        }
    }

    #[test]
    fn a_task_that_never_restarts_neither_runs_twice_nor_succeeds() {
        let mut task = Task::interrupted(RestartCondition::Never, 0);
        assert_eq!(task.step(&view(exited(0), None)), Action::Rest);
        assert_eq!(task.record.status.state, TaskState::Failed);
    }

    #[test]
    fn the_run_after_the_boot_has_its_own_result() {
        let mut task = Task::interrupted(RestartCondition::OnFailure, 143);
        task.step(&View { started: true, ..view(exited(0), None) });
        assert_eq!(task.record.status.state, TaskState::Complete);
    }

    #[test]
    fn only_a_task_that_always_restarts_resumes_without_the_leader() {
        let unconfirmed = View { unconfirmed: true, ..view(exited(143), None) };
        assert_eq!(Task::interrupted(RestartCondition::Any, 143).step(&unconfirmed), Action::Start);
        assert_eq!(Task::interrupted(RestartCondition::OnFailure, 143).step(&unconfirmed), Action::Rest);
    }

    #[test]
    fn a_single_instance_stops_without_a_lease_and_waits_for_the_next() {
        let mut task = Task::running(RestartCondition::Any);
        let lapsed = |seen, halt| View { lease_lapsed: Some(true), ..view(seen, halt) };
        assert_eq!(task.step(&lapsed(running(), Some(Halt::Withdraw))), Action::Stop);
        assert_eq!(task.step(&lapsed(exited(143), None)), Action::Rest);
        assert_eq!(task.step(&view(exited(143), None)), Action::Start);
    }

    #[test]
    fn a_hung_runtime_does_not_hold_up_the_shutdown() {
        let mut task = Task::running(RestartCondition::OnFailure);
        let hung =
            View { fault: Some(Fault::unavailable("hung")), halt: Some(Halt::Stop), ..View::default() };
        assert_eq!(task.step(&hung), Action::Suspend);
        assert_eq!(task.step(&view(exited(0), None)), Action::Start);
    }

    #[test]
    fn nothing_starts_during_a_shutdown() {
        for seen in [Observed::Absent, Observed::Created] {
            let mut task = Task { record: Record::accepted(NOW), ..Task::running(RestartCondition::Any) };
            assert_eq!(task.step(&view(seen, Some(Halt::Withdraw))), Action::Rest);
            assert!(task.record.status.state < TaskState::Starting);
        }
    }
}
