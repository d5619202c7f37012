//! Drives one task: gets the next action from `step`, records and reports the status, then performs the action.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Backoff, Clock, Delays, Rng};
use quorate_model::{NodeFacts, TaskEventKind, TaskId, TaskState, TraceContext};
use quorate_telemetry::metrics;
use quorate_wire::agent::Workload;
use tokio::sync::watch;

use crate::ledger::{Change, Contents, Ledger};
use crate::reporter::Reporter;
use crate::runtime::set::Runtimes;
use crate::runtime::{Runtime, Unit, Work};
use crate::start::{Operation, Start};
use crate::step::{Action, Fault, FaultClass, Goal, Observed, Step, View, needs_report, step};

/// Backoff while the runtime is failing.
const FAULT_BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(10));
/// Each agent start gets a range of this many bits for report sequence numbers.
const SEQ_BITS: u32 = 20;

/// State shared by all parts of an agent.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) ledger: Ledger,
    pub(crate) reporter: Reporter,
    pub(crate) runtimes: Runtimes,
    pub(crate) clock: Clock,
    /// The node facts at startup, for runtime variables.
    pub(crate) facts: NodeFacts,
    pub(crate) rng: std::sync::Mutex<Rng>,
    /// Starts of this agent so far.
    pub(crate) starts: u64,
    /// Its admin port, `host:port`, once it has one.
    pub(crate) admin: std::sync::OnceLock<String>,
}

impl Core {
    /// The sequence number of a task's next report. A killed agent may have sent more reports than its ledger
    /// records, so each start skips to a new range.
    pub(crate) fn next_seq(&self, last: u64) -> u64 {
        last.saturating_add(1).max(self.starts.checked_shl(SEQ_BITS).unwrap_or(u64::MAX))
    }

    /// An independent stream of randomness.
    pub(crate) fn fork(&self, purpose: &str) -> Rng {
        lock(&self.rng).fork(purpose)
    }
}

/// The mutable part of a task's assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Intent {
    pub(crate) desired: TaskState,
    pub(crate) removed: bool,
    pub(crate) restarts_asked: u32,
}

/// The result of one step.
struct Decision {
    action: Action,
    /// Whether this step completed a user-requested restart.
    restarts: bool,
    change: Change,
}

/// Drives one task.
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
    start: Option<Start>,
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
        let pull = workload.containers.get(&unit.container).is_some_and(|spec| spec.image.is_some());
        let restart = workload.restart;
        let goal = Goal { desired: TaskState::Ready, removed: false, restart, pull, restarts_asked: 0 };
        let backoff = FAULT_BACKOFF.delays(core.fork("trouble"));
        let id = unit.task;
        let fresh = core
            .ledger
            .read()
            .tasks
            .get(&id)
            .is_some_and(|entry| entry.record.status.state <= TaskState::Accepted);
        let node = unit.owner.node.as_str();
        let start = fresh.then(|| Start::new(core.clock.clone(), id, node, trace));
        let view = View { adopting: !fresh, ..View::default() };
        Self { core, id, unit, workload, runtime, goal, intent, view, backoff, start }
    }

    /// Runs until the task is removed or the worker drops its sender.
    pub(crate) async fn run(&mut self) {
        loop {
            let Intent { desired, removed, restarts_asked } = *self.intent.borrow_and_update();
            (self.goal.desired, self.goal.removed) = (desired, removed);
            self.goal.restarts_asked = restarts_asked;
            let Some(Decision { action, restarts, change }) = self.decide() else { return };
            if restarts {
                // Persist before starting, so that an agent crash cannot repeat the restart.
                self.core.ledger.durable(change).await;
            }
            if action == Action::Forget {
                self.forget();
                return;
            }
            if !self.perform(action).await {
                return;
            }
        }
    }

    /// Computes, records and reports one step. `None` if the task has left the ledger.
    fn decide(&mut self) -> Option<Decision> {
        let now = self.core.clock.now();
        let core = &self.core;
        let advance = |contents: &mut Contents| {
            let Some(entry) = contents.tasks.get_mut(&self.id) else { return (None, false) };
            let Step { mut record, action } = step(&self.goal, &entry.record, &self.view, now);
            let news = needs_report(&entry.record.status, &record.status);
            if news {
                record.status.seq = core.next_seq(entry.record.status.seq);
                let status = &record.status;
                tracing::info!(task = %self.id, state = %status.state, reason = &*status.reason, "task");
                // Report under the ledger lock to keep a task's reports in order.
                if !self.goal.removed {
                    core.reporter.report(self.id, status.clone());
                }
            }
            let state = record.status.state;
            let settled = news && (state == TaskState::Running || state.is_terminal());
            let settled = settled.then(|| (state, Arc::clone(&record.status.reason)));
            let changed = record != entry.record;
            let restarts = record.restarts_done != entry.record.restarts_done;
            entry.record = record;
            (Some((action, settled, restarts)), changed)
        };
        let (decision, change) = core.ledger.change_if(advance);
        let (action, settled, restarts) = decision?;
        if let Some((state, reason)) = settled
            && let Some(start) = self.start.take()
        {
            start.over(state, &reason);
        }
        (self.view.fault, self.view.started, self.view.done) = (None, false, None);
        self.view.adopting &= self.view.seen.is_none();
        Some(Decision { action, restarts, change })
    }

    /// Performs an action. Returns false if the worker has dropped its sender.
    async fn perform(&mut self, action: Action) -> bool {
        let runtime = Arc::clone(&self.runtime);
        match action {
            Action::Inspect => {
                let seen = runtime.inspect(&self.unit).await;
                self.record_result("inspect", seen.map_err(unavailable));
            }
            Action::Pull => {
                let part = self.start.as_ref().map(|start| start.begin("pull"));
                let work = self.work();
                let pulled = changed_or(&mut self.intent, runtime.pull(&work)).await;
                let error = pulled.as_ref().map_or(Some("left".to_owned()), fault_of);
                self.phase(part, "pulled", error);
                match pulled {
                    Some(Ok(())) => (self.view.pulled, self.view.done) = (true, Some(TaskEventKind::Pulled)),
                    Some(Err(fault)) => self.record_result("pull", Err(fault)),
                    None => {}
                }
            }
            Action::Create => {
                let part = self.start.as_ref().map(|start| start.begin("create"));
                let seen = self.create().await;
                self.phase(part, "created", fault_of(&seen));
                self.view.done = matches!(seen, Ok(Observed::Created)).then_some(TaskEventKind::Created);
                self.record_result("create", seen);
            }
            Action::Start => {
                let part = self.start.as_ref().map(|start| start.begin("start"));
                let seen = runtime.start(&self.work()).await;
                self.phase(part, "started", fault_of(&seen));
                // Absent: there was nothing to start.
                self.view.started = seen.as_ref().is_ok_and(|seen| *seen != Observed::Absent);
                self.record_result("start", seen);
            }
            Action::AwaitExit => {
                if let Some(seen) = changed_or(&mut self.intent, runtime.wait(&self.unit)).await {
                    self.record_result("wait", seen.map_err(unavailable));
                }
            }
            Action::Stop => {
                let seen = runtime.stop(&self.unit, Some(&self.work().spec.stop)).await;
                self.record_result("stop", seen);
            }
            Action::Remove => {
                let removed = runtime.remove(&self.unit).await;
                self.record_result("remove", removed.map(|()| Observed::Absent));
            }
            Action::Wait(span) => {
                changed_or(&mut self.intent, self.core.clock.sleep(span)).await;
            }
            Action::BackOff => {
                let span = self.backoff.next_delay();
                changed_or(&mut self.intent, self.core.clock.sleep(span)).await;
            }
            Action::Rest | Action::Forget => return self.intent.changed().await.is_ok(),
        }
        // Fails once the worker has dropped its sender.
        self.intent.has_changed().is_ok()
    }

    /// The input of one runtime operation, boxed to keep the runner's long-lived future small.
    fn work(&self) -> Box<Work> {
        Box::new(Work::new(self.unit.clone(), &self.workload))
    }

    /// Creates the container. Variables are expanded only here, so changing a node label cannot fail a running task.
    async fn create(&self) -> Result<Observed, Fault> {
        let work = Box::new(self.work().expand(&self.core.facts)?);
        self.runtime.create(&work).await
    }

    /// Records the end of a phase of the task's first start.
    fn phase(&self, part: Option<Operation>, phase: &str, error: Option<String>) {
        if let (Some(start), Some(part)) = (&self.start, part) {
            start.end(part, phase, error);
        }
    }

    fn record_result(&mut self, operation: &str, result: Result<Observed, Fault>) {
        match result {
            Ok(seen) => {
                self.view.seen = Some(seen);
                self.backoff.reset();
            }
            Err(fault) => {
                let runtime = self.runtime.kind().as_str();
                metrics::agent_driver_errors(runtime, operation, 1);
                tracing::warn!(task = %self.id, runtime, operation, %fault, "runtime operation failed");
                self.view.seen = None;
                self.view.fault = Some(fault);
            }
        }
    }

    fn forget(&self) {
        self.core.ledger.change(|contents| contents.tasks.remove(&self.id));
        self.core.reporter.acknowledge(self.id, u64::MAX);
        tracing::info!(task = %self.id, "task removed");
    }
}

fn fault_of<T>(result: &Result<T, Fault>) -> Option<String> {
    result.as_ref().err().map(ToString::to_string)
}

/// A failed inspection must never fail the task, however the runtime classifies it.
fn unavailable(fault: Fault) -> Fault {
    Fault { class: FaultClass::Unavailable, ..fault }
}

/// Awaits `future`, cancelling it if the desired state changes.
async fn changed_or<T>(intent: &mut watch::Receiver<Intent>, future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        _ = intent.changed() => None,
        result = future => Some(result),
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
