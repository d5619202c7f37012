//! Drives one container: gets the next action from `step`, records and reports the status, then performs the action.

mod client;
mod control;
mod group;
mod hooks;
mod mounts;
mod operations;
mod outage;
mod sandbox;
mod stopping;
mod watching;

use std::sync::Arc;
use std::time::Duration;

use quorate_base::{Backoff, Delays, Mono, Timestamp};
use quorate_model::group::Role;
use quorate_model::{TaskId, TaskState, TraceContext};
use quorate_runtime::{Observed, Runtime, Unit, Work, within};
use quorate_wire::agent::Workload;
use tokio::sync::watch;

use crate::task::core::Core;
use crate::task::ledger::{Change, Contents};
use crate::task::start::Start;
use crate::task::step::group::{copy_events, restart_policy};
use crate::task::step::{Action, Goal, Halt, Step, View, needs_report, step};
use crate::volumes::Run;
pub(crate) use group::GroupRunner;
pub(crate) use sandbox::WITHDRAWAL;

/// Backoff while the runtime is failing.
const FAULT_BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(10));

/// The mutable part of a task's assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Intent {
    pub(crate) desired: TaskState,
    pub(crate) removed: bool,
    pub(crate) restarts_asked: u32,
    /// The generation of the control in the ledger. It only wakes the runners.
    pub(crate) control: u32,
    /// Set if another agent runs this node's tasks. A run that began at or after this time is a duplicate.
    pub(crate) disowned: Option<Timestamp>,
    /// See [`View::halt`].
    pub(crate) halt: Option<Halt>,
    /// See [`View::unconfirmed`].
    pub(crate) unconfirmed: bool,
}

/// The result of one step.
struct Decision {
    action: Action,
    /// Whether the record must be on disk before the action.
    durable: bool,
    /// Whether the container has stopped for good.
    over: bool,
    change: Change,
}

/// Drives one container. If it is the only one of its task, its record is the task's.
#[derive(Debug)]
pub(crate) struct Runner {
    core: Arc<Core>,
    id: TaskId,
    unit: Unit,
    /// Shared with the ledger, so that a waiting runner holds no copy of the spec.
    workload: Arc<Workload>,
    runtime: Arc<dyn Runtime>,
    goal: Goal,
    intent: watch::Receiver<Intent>,
    view: View,
    backoff: Delays,
    /// Times the first start of a new task.
    start: Option<Box<Start>>,
    /// Changes that the runtime reports.
    changes: Option<watch::Receiver<()>>,
    /// The health checks of the current run.
    checks: Option<Box<watching::Checks>>,
    /// Only for a container with a time limit.
    run_age: Option<Box<watching::RunAge>>,
    /// Since when the runtime has been unavailable to this task.
    unavailable: Option<Mono>,
    /// What the runtime's last responses prove about the container.
    last_known: outage::LastKnown,
    /// How many stop hooks need not run again for the current run.
    stop_hooks_done: usize,
    /// Whether the console has been connected since the container was created.
    has_console: bool,
    role: Role,
    /// Set if the task has several containers.
    group: Option<Arc<group::Shared>>,
    /// Whether it has a holder to remove. A group removes its own.
    holds: bool,
    /// Set while the container may be changing volumes.
    volume_run: Option<Box<Run>>,
}

impl Runner {
    /// Creates a runner for a task in the ledger. Its start is recorded under `trace`.
    pub(crate) fn new(
        core: Arc<Core>,
        unit: Unit,
        workload: Arc<Workload>,
        trace: Option<TraceContext>,
        runtime: Arc<dyn Runtime>,
        intent: watch::Receiver<Intent>,
    ) -> Self {
        let spec = workload.spec.containers.get(&unit.container);
        let pull = spec.is_some_and(|spec| spec.image.is_some());
        let role = spec.map_or(Role::Main, |spec| spec.role());
        let restart = restart_policy(role, workload.spec.restart);
        let holds = Self::owns_holder(&workload);
        let post_start_hooks = spec.map_or(0, |spec| spec.options.post_start.len());
        let goal = Goal { post_start_hooks, ..Goal::new(TaskState::Ready, restart, pull) };
        let backoff = FAULT_BACKOFF.delays(core.fork("trouble"));
        let id = unit.task;
        let fresh = core
            .ledger
            .read()
            .tasks
            .get(&id)
            .is_some_and(|entry| entry.record.status.state <= TaskState::Accepted);
        let node = unit.owner.node.as_str();
        let start =
            (fresh && role == Role::Main).then(|| Box::new(Start::new(core.clock.clone(), id, node, trace)));
        let view = View { adopting: !fresh, ..View::default() };
        let changes = runtime.changes(&unit);
        Self {
            core,
            id,
            unit,
            workload,
            runtime,
            goal,
            intent,
            view,
            backoff,
            start,
            changes,
            checks: None,
            run_age: None,
            unavailable: None,
            last_known: outage::LastKnown::default(),
            stop_hooks_done: 0,
            has_console: false,
            role,
            group: None,
            holds,
            volume_run: None,
        }
    }

    /// Runs until the task is removed, it has stopped for a shutdown of the machine, or the worker drops its sender.
    pub(crate) async fn run(&mut self) {
        self.track_adopted_run();
        // Fails once the worker has dropped its sender.
        while self.intent.has_changed().is_ok() {
            Box::pin(self.refresh_health()).await;
            let Intent { desired, removed, restarts_asked, disowned, halt, unconfirmed, control: _ } =
                *self.intent.borrow_and_update();
            if let Some(since) = disowned {
                return Box::pin(self.give_up(since)).await;
            }
            self.goal.desired = desired;
            self.goal.removed = removed;
            self.goal.restarts_asked = restarts_asked;
            self.view.halt = halt;
            self.view.unconfirmed = unconfirmed;
            self.observe_outage();
            self.view.lease_lapsed = self.core.lease.is_lapsed(self.id);
            let Some(Decision { action, durable, over, change }) = self.decide() else { return };
            if durable {
                // A slow disk must not keep a single instance running past its lease.
                let limit = if action == Action::Stop { Duration::from_secs(1) } else { Duration::MAX };
                Box::pin(within(&self.core.clock, limit, self.core.ledger.durable(change))).await;
            }
            match action {
                _ if over && self.holds => Box::pin(self.release()).await,
                Action::Suspend => return self.leave_group(),
                Action::Forget => {
                    self.core.secrets.release(&self.unit);
                    return self.forget();
                }
                Action::Rest | Action::AwaitExit | Action::Wait(_) | Action::BackOff => {
                    self.wait(action).await
                }
                // Boxed to keep the long-lived future small.
                _ => Box::pin(self.perform(action)).await,
            }
        }
    }

    /// Computes, records and reports one step. `None` if the task has left the ledger.
    fn decide(&mut self) -> Option<Decision> {
        let now = self.core.clock.now();
        let core = &self.core;
        let advance = |contents: &mut Contents| {
            let Some(entry) = contents.tasks.get_mut(&self.id) else { return (None, false) };
            self.goal.control = entry.control_of(&self.unit.container);
            let limit = entry.assigned.control.max_restart_delay();
            self.goal.restart.max_delay = limit.unwrap_or(self.workload.spec.restart.max_delay);
            let own = entry.record_mut(&self.unit.container);
            let Step { mut record, action } = step(&self.goal, own, &self.view, now);
            let news = needs_report(&own.status, &record.status);
            if news {
                record.status.seq = core.next_seq(own.status.seq);
                let status = &record.status;
                tracing::info!(task = %self.id, state = %status.state, reason = &*status.reason, "task");
                // Report under the ledger lock to keep a task's reports in order.
                if !self.goal.removed && self.group.is_none() {
                    core.reporter.report(self.id, status.clone());
                }
            }
            let state = record.status.state;
            let settled = news && (state == TaskState::Running || state.is_terminal());
            let settled = settled.then(|| (state, Arc::clone(&record.status.reason)));
            let changed = record != *own;
            // After a crash the agent must not repeat a restart, or take the exit of a stopped batch for its result.
            let exit_is_no_result = record.is_interrupted() || !self.goal.restart.covers(false);
            let durable = record.restarts_done != own.restarts_done
                || record.restart_generation != own.restart_generation
                || (changed && action == Action::Stop && exit_is_no_result);
            let old = std::mem::replace(own, record);
            if let Some(new) = entry.members.records.get(&self.unit.container) {
                let hook = (self.role != Role::Main).then_some(&self.unit.container);
                copy_events(&mut entry.record.status, hook, &old.status, &new.status);
            }
            (Some((action, settled, durable, state)), changed)
        };
        let (decision, change) = core.ledger.change_if(advance);
        let (action, settled, durable, state) = decision?;
        self.notify_group(state.is_terminal() && self.view.outage.is_some());
        let over = state.is_terminal() && matches!(action, Action::Rest | Action::Remove | Action::Forget);
        if state.is_terminal() && action == Action::Rest {
            core.secrets.release(&self.unit);
        }
        if !matches!(self.view.seen, None | Some(Observed::Running { .. })) {
            self.stop_hooks_done = 0;
        }
        // A hook's result counts only after the inspection that shows whether its container still runs.
        if self.view.seen.is_some() {
            self.view.hook = None;
        }
        if let Some((state, reason)) = settled
            && let Some(start) = self.start.take()
        {
            start.over(state, &reason);
        }
        self.view.fault = None;
        self.view.started = false;
        self.view.done = None;
        self.view.adopting &= self.view.seen.is_none();
        Some(Decision { action, durable, over, change })
    }

    /// The input of one runtime operation, boxed to keep the runner's long-lived future small.
    fn work(&self) -> Box<Work> {
        Box::new(Work::new(self.unit.clone(), &self.workload))
    }

    fn forget(&self) {
        if self.group.is_none() {
            self.core.forget(self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_takes_little_memory() {
        fn size<F>(_: impl Fn(&'static mut Runner) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = size(Runner::run) + size_of::<Runner>();
        assert!(bytes <= 2 << 10, "{bytes} B for each of thousands of tasks");
    }
}
