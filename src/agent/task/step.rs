//! The pure task state machine.
//!
//! [`step`] maps the desired and observed state to the next action, without a clock or I/O. The runner stores and
//! reports the returned [`Record`] and performs the [`Action`]. All node-local lifecycle rules are here: state
//! transitions, in-place restarts, and rejection versus failure.

pub(crate) mod group;
mod halt;
mod health;
mod history;
mod observed;

use std::sync::Arc;
use std::time::Duration;

use quorate_base::{Backoff, Timestamp, format_duration};
use quorate_model::{RestartPolicy, TaskEventKind, TaskState, TaskStatus, health::LEASE_LAPSED};

pub use halt::Halt;
pub use health::Verdict;
pub(crate) use history::needs_report;
use history::with_event;
pub use observed::{Cause, Exit, Observed};

/// Maximum attempts tracked. A policy that allows more within its window is effectively unlimited.
const MAX_REMEMBERED: usize = 256;
/// Endless restarts are for a program that exits. If the node cannot start it, another node must get its turn.
const MAX_START_ATTEMPTS: u32 = 7;
/// A registry's limit may be per second or per day, and each attempt can count against it.
const THROTTLED: Backoff = Backoff::doubling(Duration::from_secs(30), Duration::from_secs(600));

/// Whether a restart policy allows more attempts than are ever counted.
fn is_endless(attempts: u32) -> bool {
    attempts as usize > MAX_REMEMBERED
}

/// Exit times kept: the final exit and the two that delimit the previous run.
const MAX_ENDS: usize = 3;

/// The desired state and policies of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Goal {
    /// The desired state; only grows.
    pub desired: TaskState,
    /// Whether the task was unassigned and must be stopped and removed.
    pub removed: bool,
    /// Restarts in place.
    pub restart: RestartPolicy,
    /// Whether an image must be pulled first.
    pub pull: bool,
    /// How often a user asked for a restart in place; only grows.
    pub restarts_asked: u32,
}

/// The persisted state of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The reported status. The runner sets `seq`.
    pub status: TaskStatus,
    /// The earliest time of a pending retry.
    pub retry_at: Option<Timestamp>,
    /// When the attempts within the window of the restart policy were granted, oldest first.
    pub recent: Vec<Timestamp>,
    /// Completed user-requested restarts, persisted so that each happens once.
    pub restarts_done: u32,
    /// Recent exit times, oldest first. They delimit the runs in the log.
    pub ends: Vec<Timestamp>,
    /// Why the agent is stopping the current run: empty if it was asked to, or else the failure or a machine shutdown.
    pub stop_cause: Option<String>,
}

impl Record {
    /// The record of a newly accepted task.
    #[must_use]
    pub fn accepted(now: Timestamp) -> Self {
        let mut status = TaskStatus::by_manager(TaskState::Accepted, now);
        with_event(&mut status, TaskEventKind::Received, now, None, "");
        Self {
            status,
            retry_at: None,
            recent: Vec::new(),
            restarts_done: 0,
            ends: Vec::new(),
            stop_cause: None,
        }
    }

    /// The time range of the run before the last in-place restart, if any.
    #[must_use]
    pub fn previous_run(&self) -> Option<(Timestamp, Timestamp)> {
        // If the restart is pending or failed, the latest exit belongs to the previous run.
        let last_is_over = self.status.state.is_terminal() && self.status.running_since.is_some();
        let mut ends = self.ends.iter().rev().skip(usize::from(last_is_over)).copied();
        let until = ends.next()?;
        Some((ends.next().unwrap_or(Timestamp::EPOCH), until))
    }
}

/// What an operation's failure means for the task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultClass {
    /// The runtime is unreachable. Retry without using the restart policy.
    Unavailable,
    /// A registry limits the rate of pulls. Retry after a long wait, without using the restart policy.
    Throttled,
    /// Retry according to the restart policy.
    Transient,
    /// Retrying cannot help, so the task ends.
    Permanent,
}

/// A failed runtime operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Fault {
    /// How to handle it.
    pub class: FaultClass,
    /// What failed and why, for users.
    pub message: String,
}

impl Fault {
    /// See [`FaultClass::Unavailable`].
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self { class: FaultClass::Unavailable, message: message.into() }
    }

    /// See [`FaultClass::Throttled`].
    pub fn throttled(message: impl Into<String>) -> Self {
        Self { class: FaultClass::Throttled, message: message.into() }
    }

    /// See [`FaultClass::Transient`].
    pub fn transient(message: impl Into<String>) -> Self {
        Self { class: FaultClass::Transient, message: message.into() }
    }

    /// See [`FaultClass::Permanent`].
    pub fn permanent(message: impl Into<String>) -> Self {
        Self { class: FaultClass::Permanent, message: message.into() }
    }
}

/// The runner's current observations.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct View {
    /// The container's state. `None` requires an inspection.
    pub seen: Option<Observed>,
    /// Whether this runner has pulled the image.
    pub pulled: bool,
    /// Whether the last action was a start that succeeded.
    pub started: bool,
    /// The event to record for the last action.
    pub done: Option<TaskEventKind>,
    /// Whether the task predates this runner and has not been inspected yet.
    pub adopting: bool,
    /// The last action's fault, if any.
    pub fault: Option<Fault>,
    /// How many pulls in a row were throttled.
    pub throttled_pulls: u32,
    /// The health of a running container. `None` if nothing checks it.
    pub health: Option<Verdict>,
    /// How a running container differs from its spec.
    pub drift: Option<&'static str>,
    /// Whether the runtime has stopped responding.
    pub outage: Option<Outage>,
    /// Whether this is a single-instance task and the agent has no lease. `None` for other tasks.
    pub lease_lapsed: Option<bool>,
    /// How far the shutdown of the machine has come, if it has begun.
    pub halt: Option<Halt>,
    /// Whether a shutdown interrupted the task, and no leader has assigned it since.
    pub unconfirmed: bool,
}

/// How long a runtime has been unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// It may only be restarting.
    Recent,
    /// For longer than this grace period.
    Exceeded(Duration),
}

/// The next action for the runner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Wait until the desired state changes.
    Rest,
    /// Inspect the container.
    Inspect,
    /// Pull the image.
    Pull,
    /// Create the container.
    Create,
    /// Start the container.
    Start,
    /// Wait until the container exits or the desired state changes.
    AwaitExit,
    /// Wait this long, or until the desired state changes.
    Wait(Duration),
    /// Back off after a runtime failure, then inspect again.
    BackOff,
    /// Stop the container gracefully.
    Stop,
    /// Remove the container.
    Remove,
    /// Delete the task's record.
    Forget,
    /// Do nothing more until the machine has booted again.
    Suspend,
}

/// The updated record and the next action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// Store this, and report any status change, before performing the action.
    pub record: Record,
    /// The action to perform.
    pub action: Action,
}

/// Decides a task's next action.
#[must_use]
pub fn step(goal: &Goal, record: &Record, view: &View, now: Timestamp) -> Step {
    let ended = record.status.state.is_terminal();
    let mut transition = Transition {
        goal,
        record: record.clone(),
        ended,
        lease_lapsed: view.lease_lapsed == Some(true),
        now,
    };
    // A clock that was set back must not lengthen the window.
    transition.record.recent.iter_mut().for_each(|at| *at = (*at).min(now));
    if let Some(kind) = view.done {
        transition.event(kind, None, "");
    }
    let action = match view.halt {
        Some(halt) => transition.halt(halt, view),
        None => transition.decide(view),
    };
    transition.reset_health_if_down();
    if needs_report(&record.status, &transition.record.status) {
        transition.record.status.at = now;
    }
    Step { record: transition.record, action }
}

struct Transition<'a> {
    goal: &'a Goal,
    record: Record,
    /// Whether the task was already terminal, in which case no events are added.
    ended: bool,
    lease_lapsed: bool,
    now: Timestamp,
}

impl Transition<'_> {
    fn is_winding_down(&self) -> bool {
        self.goal.removed
            || self.goal.desired >= TaskState::Shutdown
            || self.record.status.state.is_terminal()
    }

    fn decide(&mut self, view: &View) -> Action {
        let winding_down = self.is_winding_down();
        if let Some(fault) = &view.fault {
            if let Some(outage) = view.outage {
                return self.unreachable(fault, outage, view.lease_lapsed.is_some());
            }
            let is_stopping = self.record.stop_cause.is_some() && !self.record.is_interrupted();
            let ending = winding_down || self.restart_due() || is_stopping;
            return if ending { self.cannot_end(fault) } else { self.faulted(fault, view.throttled_pulls) };
        }
        let Some(seen) = &view.seen else { return Action::Inspect };
        if self.record.status.unknown && !self.ended {
            self.record.status.unknown = false;
            self.reason("");
        }
        if winding_down {
            return self.wind_down(seen);
        }
        if view.started {
            self.begin_run();
        }
        if self.restart_due() { self.restart(seen, view) } else { self.advance(seen, view) }
    }

    /// The retry has started, so any exit observed from now on belongs to it.
    fn begin_run(&mut self) {
        self.record.retry_at = None;
        if self.record.is_interrupted() {
            self.record.stop_cause = None;
        }
    }

    /// Marks the task unknown, and ends it after the grace period so that the leader replaces it. Its container is
    /// stopped when the runtime returns. A single instance that may be running is never given up.
    fn unreachable(&mut self, fault: &Fault, outage: Outage, single_instance: bool) -> Action {
        if self.ended {
            return Action::BackOff;
        }
        self.event(TaskEventKind::Fault, None, &fault.message);
        let started = self.record.status.state >= TaskState::Starting;
        match outage {
            Outage::Exceeded(grace) if !(single_instance && started) => {
                let state = match (self.goal.desired >= TaskState::Shutdown, started) {
                    (true, _) => TaskState::Shutdown,
                    (false, true) => TaskState::Failed,
                    (false, false) => TaskState::Rejected,
                };
                self.end(state, &format!("{fault}; given up after {}", format_duration(grace)));
            }
            _ => {
                self.record.status.unknown = started;
                self.reason(&fault.message);
            }
        }
        Action::BackOff
    }

    /// Whether a user-requested restart is pending.
    fn restart_due(&self) -> bool {
        self.goal.restarts_asked > self.record.restarts_done
    }

    /// Performs a requested restart, without delay and without counting a failure.
    fn restart(&mut self, seen: &Observed, view: &View) -> Action {
        if let Observed::Running { .. } = seen {
            self.raise(TaskState::Running);
            self.record.status.running_since = None;
            self.reason("restart requested");
            self.event(TaskEventKind::Stopping, None, "restart requested");
            return Action::Stop;
        }
        self.record.restarts_done = self.goal.restarts_asked;
        self.record.stop_cause = None;
        if self.record.status.state < TaskState::Starting {
            // It is about to start anyway; the next attempt comes at once.
            self.record.retry_at = None;
            return self.advance(seen, view);
        }
        if let (Observed::Exited(exit), None) = (seen, self.record.retry_at) {
            self.exited(exit);
        }
        let status = &mut self.record.status;
        status.running_since = None;
        status.restarts = status.restarts.saturating_add(1);
        self.reason("restart requested");
        self.event(TaskEventKind::Restarting, None, "as requested");
        self.record.retry_at = Some(self.now);
        self.advance(seen, view)
    }

    /// Stop and remove are retried forever, so that no container leaks.
    fn cannot_end(&mut self, fault: &Fault) -> Action {
        if !self.record.status.state.is_terminal() && fault.class != FaultClass::Unavailable {
            self.reason(&fault.message);
            self.event(TaskEventKind::Fault, None, &fault.message);
        }
        Action::BackOff
    }

    fn wind_down(&mut self, seen: &Observed) -> Action {
        if let Observed::Running { .. } = seen {
            self.event(TaskEventKind::Stopping, None, "");
            self.record.stop_cause.get_or_insert_default();
            return Action::Stop;
        }
        // A run that finished before the request arrived keeps its result, or the leader would repeat the work.
        if let (Observed::Exited(exit), None, None) = (seen, &self.record.stop_cause, self.record.retry_at)
            && !(self.ended || self.restart_due() || self.goal.restart.covers(exit.is_failure()))
        {
            self.ended(exit);
        }
        if !self.record.status.state.is_terminal() {
            if let Observed::Exited(exit) = seen {
                self.exited(exit);
            }
            self.end(TaskState::Shutdown, "stopped as desired");
        }
        let remove = self.goal.removed || self.goal.desired >= TaskState::Remove;
        match (remove, seen) {
            (true, Observed::Absent) if self.goal.removed => Action::Forget,
            (true, Observed::Created | Observed::Exited(_)) => Action::Remove,
            _ => Action::Rest,
        }
    }

    fn advance(&mut self, seen: &Observed, view: &View) -> Action {
        match (seen, self.wait()) {
            (Observed::Running { instance, since }, _) => self.running(instance, *since, view),
            (_, Some(wait)) if !wait.is_zero() => Action::Wait(wait),
            (Observed::Exited(_), Some(_)) => self.start(view),
            (Observed::Exited(exit), None) => {
                if view.started {
                    // It exited before it was observed running.
                    self.event(TaskEventKind::Started, None, "");
                }
                self.ended(exit)
            }
            (Observed::Created, None) if view.started || self.record.status.state >= TaskState::Running => {
                self.ended(&Exit::unseen("exited with unknown status"))
            }
            (Observed::Created, _) => self.start(view),
            (Observed::Absent, None) if self.record.status.state >= TaskState::Starting => {
                self.ended(&Exit::unseen("its container is gone"))
            }
            (Observed::Absent, _) => {
                self.raise(TaskState::Preparing);
                if self.goal.pull && !view.pulled {
                    self.event(TaskEventKind::Pulling, None, "");
                    Action::Pull
                } else {
                    Action::Create
                }
            }
        }
    }

    /// The time until the pending retry, if any. It is capped at the maximum delay in case the clock was set back.
    fn wait(&self) -> Option<Duration> {
        let at = self.record.retry_at?;
        Some(at.since(self.now).min(self.goal.restart.max_delay))
    }

    fn running(&mut self, instance: &Arc<str>, since: Option<Timestamp>, view: &View) -> Action {
        let known =
            self.record.status.state == TaskState::Running && self.record.status.instance == *instance;
        let began = since.unwrap_or(self.now);
        let anew = since.is_some() && self.record.status.running_since != since;
        let idle = !self.record.status.is_up() || self.record.retry_at.is_some();
        let news = !known || anew || view.started || idle;
        if view.adopting {
            self.event(TaskEventKind::Adopted, None, "");
        } else if news {
            self.event(TaskEventKind::Started, None, "");
        }
        if news {
            self.raise(TaskState::Running);
            self.record.retry_at = None;
            let status = &mut self.record.status;
            status.instance = Arc::clone(instance);
            status.running_since = Some(began);
            self.record.stop_cause = None;
        }
        self.set_health(view.health.as_ref());
        let failed =
            view.health.as_ref().filter(|health| health.fatal).and_then(|health| health.output.clone());
        let cause =
            self.lease_lapsed.then(|| LEASE_LAPSED.to_owned()).or(self.record.stop_cause.take()).or(failed);
        let Some(cause) = cause else {
            self.reason(view.drift.unwrap_or_default());
            return Action::AwaitExit;
        };
        self.reason(&cause);
        self.event(TaskEventKind::Stopping, None, &cause);
        self.record.stop_cause = Some(cause);
        Action::Stop
    }

    fn start(&mut self, view: &View) -> Action {
        self.raise(TaskState::Ready);
        if self.goal.desired < TaskState::Running || view.halt.is_some() {
            return Action::Rest;
        }
        // A job that never restarts may not be safe to run twice.
        if self.record.is_interrupted() && !self.goal.restart.covers(true) {
            self.end(
                TaskState::Failed,
                "interrupted by a shutdown of the machine, and restart.condition is never",
            );
            return Action::Rest;
        }
        // Work that runs to completion may have been done on another node meanwhile.
        if view.unconfirmed && !self.goal.restart.covers(false) {
            self.reason("waiting for the leader, because the machine was shut down");
            return Action::Rest;
        }
        if self.lease_lapsed {
            if self.record.status.state >= TaskState::Starting && !self.record.is_interrupted() {
                self.end(TaskState::Failed, LEASE_LAPSED);
            } else {
                self.reason("waiting for the leader to grant a lease (onNodeLoss.singleInstance)");
            }
            return Action::Rest;
        }
        self.raise(TaskState::Starting);
        Action::Start
    }

    fn ended(&mut self, exit: &Exit) -> Action {
        let started = self.record.status.state >= TaskState::Starting;
        if !started {
            // It started and exited unobserved.
            self.raise(TaskState::Running);
        }
        self.exited(exit);
        // A run that the agent had to stop has failed, whatever its exit code.
        let cause = self.record.stop_cause.take();
        let failure = exit.is_failure() || cause.is_some();
        let text = cause.unwrap_or_else(|| exit.text());
        if text == LEASE_LAPSED {
            self.end(TaskState::Failed, &text);
            return Action::Rest;
        }
        match self.grant(failure, self.goal.restart.attempts) {
            Some((attempt, wait)) => {
                self.record.status.restarts = self.record.status.restarts.saturating_add(1);
                // The state cannot go backwards, so clearing `running_since` marks the task as down.
                self.record.status.running_since = None;
                let max = self.goal.restart.attempts;
                let count = if is_endless(max) { String::new() } else { format!(" ({attempt} of {max})") };
                let when = format!("in {}{count}", format_duration(wait));
                self.reason(&format!("{text}, restarting {when}"));
                self.event(TaskEventKind::Restarting, None, &when);
                Action::Wait(wait)
            }
            None => self.give_up(failure, &text),
        }
    }

    fn exited(&mut self, exit: &Exit) {
        self.record.status.exit_code = exit.code;
        if self.record.ends.len() >= MAX_ENDS {
            self.record.ends.remove(0);
        }
        self.record.ends.push(self.now);
        let (kind, code) = history::of_exit(exit);
        self.event(kind, code, &exit.detail);
    }

    fn give_up(&mut self, failure: bool, text: &str) -> Action {
        let policy = self.goal.restart;
        let used_up = policy.attempts > 0 && policy.covers(failure);
        if used_up {
            let window = format_duration(policy.window);
            self.end(
                TaskState::Failed,
                &format!("{text}, all {} restarts in {window} are used up", policy.attempts),
            );
        } else if failure {
            self.end(TaskState::Failed, text);
        } else {
            self.end(TaskState::Complete, "");
        }
        Action::Rest
    }

    fn faulted(&mut self, fault: &Fault, throttled_pulls: u32) -> Action {
        let running = self.record.status.state >= TaskState::Running && self.record.retry_at.is_none();
        let end = if self.record.status.state < TaskState::Starting {
            TaskState::Rejected
        } else {
            TaskState::Failed
        };
        if fault.class != FaultClass::Unavailable || !running {
            self.event(TaskEventKind::Fault, None, &fault.message);
        }
        let attempts = self.goal.restart.attempts;
        let max = if is_endless(attempts) { MAX_START_ATTEMPTS } else { attempts };
        match fault.class {
            FaultClass::Unavailable => {
                // A running task is unaffected by a brief failure.
                if !running {
                    self.reason(&fault.message);
                }
                Action::BackOff
            }
            FaultClass::Throttled => {
                let wait = THROTTLED.nominal(throttled_pulls.saturating_sub(1));
                self.reason(&format!("trying again in {}: {}", format_duration(wait), fault.message));
                Action::Wait(wait)
            }
            FaultClass::Permanent => {
                self.end(end, &fault.message);
                Action::Inspect
            }
            FaultClass::Transient => match self.grant(true, max) {
                Some((attempt, wait)) => {
                    self.reason(&format!(
                        "{}; trying again in {} ({attempt} of {max})",
                        fault.message,
                        format_duration(wait)
                    ));
                    Action::Wait(wait)
                }
                None => {
                    self.end(end, &fault.message);
                    Action::Inspect
                }
            },
        }
    }

    /// Grants a retry if the policy allows one. Returns its number within the window and its delay.
    fn grant(&mut self, failure: bool, attempts: u32) -> Option<(u32, Duration)> {
        let policy = self.goal.restart;
        self.record.retry_at = None;
        self.record.recent.retain(|at| self.now.since(*at) < policy.window);
        let used = u32::try_from(self.record.recent.len()).unwrap_or(u32::MAX);
        if !policy.covers(failure) || used >= attempts {
            return None;
        }
        let attempt = used.saturating_add(1);
        if self.record.recent.len() >= MAX_REMEMBERED {
            self.record.recent.remove(0);
        }
        let wait = policy.wait(attempt);
        self.record.recent.push(self.now);
        self.record.retry_at = Some(self.now.saturating_add(wait));
        Some((attempt, wait))
    }

    fn end(&mut self, state: TaskState, reason: &str) {
        self.raise(state);
        self.record.status.unknown = false;
        self.record.retry_at = None;
        self.reason(reason);
    }

    /// Observed states never go down.
    fn raise(&mut self, state: TaskState) {
        self.record.status.state = self.record.status.state.max(state);
    }

    /// Records a task event.
    fn event(&mut self, kind: TaskEventKind, code: Option<i32>, detail: &str) {
        if !self.ended {
            with_event(&mut self.record.status, kind, self.now, code, detail);
        }
    }

    fn reason(&mut self, text: &str) {
        if *self.record.status.reason != *text {
            self.record.status = self.record.status.clone().with_reason(text);
        }
    }
}

#[cfg(test)]
mod tests;
