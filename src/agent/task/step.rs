//! The pure task state machine.
//!
//! [`step`] maps the desired and observed state to the next action, without a clock or I/O. The runner stores and
//! reports the returned [`Record`] and performs the [`Action`]. All node-local lifecycle rules are here: state
//! transitions, in-place restarts, and rejection versus failure.

mod control;
pub(crate) mod group;
mod halt;
mod health;
mod history;
mod outage;
mod post_start;

use std::sync::Arc;
use std::time::Duration;

use quorate_base::{Backoff, Timestamp, format_duration};
use quorate_model::control::{ContainerControl, Suspension};
use quorate_model::port::OpenPorts;
use quorate_model::{RestartPolicy, TaskEventKind, TaskState, TaskStatus, recorded::tasks::LEASE_LAPSED};
pub use quorate_runtime::{Cause, Exit, Fault, FaultClass, Observed};

pub use halt::Halt;
pub use health::Verdict;
pub(crate) use history::append_event;
pub(crate) use history::needs_report;
use history::with_event;
pub use outage::{Outage, Presence};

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

/// The exit code after SIGKILL.
const KILLED: i32 = 137;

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
    /// What users have asked of this container.
    pub control: ContainerControl,
    /// How many hooks run after each start.
    pub post_start_hooks: usize,
}

impl Goal {
    /// The goal of a container without hooks, of which nothing else was asked.
    #[must_use]
    pub fn new(desired: TaskState, restart: RestartPolicy, pull: bool) -> Self {
        let control = ContainerControl::default();
        Self { desired, removed: false, restart, pull, restarts_asked: 0, control, post_start_hooks: 0 }
    }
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
    /// The same for restarts of this container alone: the generation of the last one.
    pub restart_generation: u32,
    /// How many postStart hooks have succeeded in the current run.
    pub post_start_done: u32,
    /// Recent exit times, oldest first. They delimit the runs in the log.
    pub ends: Vec<Timestamp>,
    /// Why the agent is stopping the current run: empty if it was asked to, or else the failure or a machine shutdown.
    pub stop_cause: Option<String>,
    /// The first process of the last run of the container `status.instance`, if the agent could see it.
    pub pid: Option<u32>,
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
            restart_generation: 0,
            post_start_done: 0,
            ends: Vec::new(),
            stop_cause: None,
            pid: None,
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
    /// Whether a running container is paused.
    pub paused: bool,
    /// The result of the postStart hook that has just run.
    pub hook: Option<Result<(), String>>,
    /// What a user should know about a running container.
    pub remark: Option<&'static str>,
    /// The first process of a running container, if the agent can see it.
    pub pid: Option<u32>,
    /// The awaited ports that a running container has opened, if it has any to wait for.
    pub open_ports: Option<OpenPorts>,
    /// Whether the requests for which the task lingered have ended.
    pub has_lingered: bool,
    /// Whether the runtime has stopped responding.
    pub outage: Option<Outage>,
    /// What is certain about the container during an outage, if anything is.
    pub presence: Option<Presence>,
    /// Whether this is a single-instance task and the agent has no lease. `None` for other tasks.
    pub lease_lapsed: Option<bool>,
    /// How far the shutdown of the machine has come, if it has begun.
    pub halt: Option<Halt>,
    /// Whether a shutdown interrupted the task, and no leader has assigned it since.
    pub unconfirmed: bool,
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
    /// Run the postStart hook with this index.
    PostStart(usize),
    /// Pause the container.
    Pause,
    /// Resume the paused container.
    Unpause,
    /// Wait until the container exits or the desired state changes.
    AwaitExit,
    /// Wait this long, or until the desired state changes.
    Wait(Duration),
    /// Back off after a runtime failure, then inspect again.
    BackOff,
    /// Stop the container gracefully.
    Stop,
    /// Stop the container's processes without the runtime.
    StopProcesses,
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
    let mut transition = Transition {
        goal,
        record: record.clone(),
        was_terminal: record.status.state.is_terminal(),
        lease_lapsed: view.lease_lapsed == Some(true),
        now,
    };
    // A clock that was set back must not lengthen the window or the delay.
    let latest_retry = now.saturating_add(goal.restart.max_delay);
    transition.record.retry_at = transition.record.retry_at.map(|at| at.min(latest_retry));
    transition.record.recent.iter_mut().for_each(|at| *at = (*at).min(now));
    // Generations go back when the cluster is restored from a backup.
    transition.record.restart_generation = record.restart_generation.min(goal.control.restart_generation);
    if let Some(kind) = view.done {
        transition.event(kind, None, "");
    }
    let action = match view.halt {
        Some(halt) => transition.halt(halt, view),
        None => transition.decide(view),
    };
    transition.reset_health_if_down();
    transition.confirm_control(view);
    if needs_report(&record.status, &transition.record.status) {
        transition.record.status.at = now;
    }
    Step { record: transition.record, action }
}

/// An attempt that the restart policy allows.
struct Retry {
    /// Its number within the policy's window.
    attempt: u32,
    delay: Duration,
}

/// One step in progress: a copy of the record, which the rules change on their way to an action.
struct Transition<'a> {
    goal: &'a Goal,
    record: Record,
    /// Whether the task was terminal before this step, in which case no events are added.
    was_terminal: bool,
    lease_lapsed: bool,
    now: Timestamp,
}

impl Transition<'_> {
    fn state(&self) -> TaskState {
        self.record.status.state
    }

    /// Whether a start was ever attempted, so that the program may have run.
    fn may_have_run(&self) -> bool {
        self.state() >= TaskState::Starting
    }

    /// The state of a task that the node gives up on.
    fn failure_state(&self) -> TaskState {
        if self.may_have_run() { TaskState::Failed } else { TaskState::Rejected }
    }

    fn is_retry_pending(&self) -> bool {
        self.record.retry_at.is_some()
    }

    /// Whether a user-requested restart is pending.
    fn is_restart_due(&self) -> bool {
        self.goal.restarts_asked > self.record.restarts_done
            || self.goal.control.restart_generation > self.record.restart_generation
    }

    /// Whether the container must not run any more.
    fn is_winding_down(&self) -> bool {
        self.goal.removed || self.goal.desired >= TaskState::Shutdown || self.state().is_terminal()
    }

    /// The rules in their order of precedence: a fault, a stop, a requested restart, then the way to running.
    fn decide(&mut self, view: &View) -> Action {
        if let Some(fault) = &view.fault {
            return self.handle_fault(fault, view);
        }
        let Some(seen) = &view.seen else { return Action::Inspect };
        // The runtime responds again.
        if self.record.status.unknown && !self.was_terminal {
            self.record.status.unknown = false;
            self.reason("");
        }
        if self.is_winding_down() {
            self.record.status.is_closing |= view.has_lingered;
            return self.wind_down(seen);
        }
        if view.started {
            self.begin_run();
        }
        if let Some(action) = self.follow_stop(seen) {
            return action;
        }
        if self.is_restart_due() { self.restart(seen, view) } else { self.advance(seen, view) }
    }

    fn handle_fault(&mut self, fault: &Fault, view: &View) -> Action {
        if let Some(outage) = view.outage {
            return self.unreachable(fault, outage, view);
        }
        // An interrupted run keeps its stop cause until the next start, so a fault after it belongs to that start.
        let is_stopping_run = self.record.stop_cause.is_some() && !self.record.is_interrupted();
        if self.is_winding_down() || self.is_restart_due() || is_stopping_run || self.may_be_pausing() {
            return self.cannot_end(fault);
        }
        self.cannot_advance(fault, view.throttled_pulls)
    }

    /// The retry has started, so any exit observed from now on belongs to it.
    fn begin_run(&mut self) {
        self.record.retry_at = None;
        if self.record.is_interrupted() {
            self.record.stop_cause = None;
        }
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
        // The managers take every counted restart beyond `restarts_asked` for a crash.
        let is_counted = self.goal.restarts_asked > self.record.restarts_done;
        self.record.restarts_done = self.goal.restarts_asked;
        self.record.restart_generation = self.goal.control.restart_generation;
        self.record.stop_cause = None;
        if !self.may_have_run() {
            // It is about to start anyway; the next attempt comes at once.
            self.record.retry_at = None;
            return self.advance(seen, view);
        }
        // With a pending retry, the exit has been recorded already.
        if let Observed::Exited(exit) = seen
            && !self.is_retry_pending()
        {
            self.record_exit(exit);
        }
        let status = &mut self.record.status;
        status.running_since = None;
        status.restarts = status.restarts.saturating_add(is_counted.into());
        self.reason("restart requested");
        self.event(TaskEventKind::Restarting, None, "as requested");
        self.record.retry_at = Some(self.now);
        self.advance(seen, view)
    }

    /// Stop and remove are retried forever, so that no container leaks.
    fn cannot_end(&mut self, fault: &Fault) -> Action {
        if !self.state().is_terminal() && fault.class != FaultClass::Unavailable {
            self.reason(&fault.message);
            self.event(TaskEventKind::Fault, None, &fault.message);
        }
        Action::BackOff
    }

    /// Stops the container, ends the task, and then removes what the goal no longer keeps.
    fn wind_down(&mut self, seen: &Observed) -> Action {
        if let Observed::Running { .. } = seen {
            self.event(TaskEventKind::Stopping, None, "");
            self.record.stop_cause.get_or_insert_default();
            return Action::Stop;
        }
        // A run that finished before the request arrived keeps its result, or the leader would repeat the work.
        if let Observed::Exited(exit) = seen
            && self.is_final_result(exit)
        {
            self.finish_run(exit);
        }
        if !self.state().is_terminal() {
            if let Observed::Exited(exit) = seen {
                self.record_exit(exit);
            }
            self.end(TaskState::Shutdown, "stopped as desired");
        }
        let must_remove = self.goal.removed || self.goal.desired >= TaskState::Remove;
        match seen {
            Observed::Absent if self.goal.removed => Action::Forget,
            Observed::Created | Observed::Exited(_) if must_remove => Action::Remove,
            _ => Action::Rest,
        }
    }

    /// Whether this exit would have ended the task even if nobody had asked it to stop.
    fn is_final_result(&self, exit: &Exit) -> bool {
        let exited_by_itself = self.record.stop_cause.is_none();
        let is_recorded = self.was_terminal || self.is_retry_pending();
        let would_run_again = self.is_restart_due() || self.goal.restart.covers(exit.is_failure());
        exited_by_itself && !is_recorded && !would_run_again
    }

    /// Takes a wanted task one step towards running.
    fn advance(&mut self, seen: &Observed, view: &View) -> Action {
        let retry_delay = self.retry_delay();
        // Without a pending retry, a container that was started and does not run has ended since the last step.
        let is_retry = retry_delay.is_some();
        let has_run = view.started || self.state() >= TaskState::Running;
        match (seen, retry_delay) {
            (Observed::Running { instance, since }, _) => self.running(instance, *since, view),
            (_, Some(delay)) if !delay.is_zero() => Action::Wait(delay),
            (Observed::Exited(exit), _) if !is_retry => {
                if view.started {
                    // It exited before it was observed running.
                    self.event(TaskEventKind::Started, None, "");
                }
                self.finish_run(exit)
            }
            (Observed::Created, _) if !is_retry && has_run => {
                self.finish_run(&Exit::unseen("exited with unknown status"))
            }
            (Observed::Absent, _) if !is_retry && self.may_have_run() => {
                self.finish_run(&Exit::unseen("its container is gone"))
            }
            (Observed::Created | Observed::Exited(_), _) => self.start(view),
            (Observed::Absent, _) => self.prepare(view),
        }
    }

    fn prepare(&mut self, view: &View) -> Action {
        self.raise(TaskState::Preparing);
        // The next container has another ID.
        self.record.pid = None;
        if self.goal.pull && !view.pulled {
            self.event(TaskEventKind::Pulling, None, "");
            return Action::Pull;
        }
        Action::Create
    }

    /// The time until the pending retry, if any.
    fn retry_delay(&self) -> Option<Duration> {
        let at = self.record.retry_at?;
        Some(at.since(self.now))
    }

    /// Records a running container, and stops it if it must not go on.
    fn running(&mut self, instance: &Arc<str>, since: Option<Timestamp>, view: &View) -> Action {
        let is_new_run = view.started || !self.is_recorded_run(instance, since);
        if view.adopting {
            self.event(TaskEventKind::Adopted, None, "");
        } else if is_new_run {
            self.event(TaskEventKind::Started, None, "");
        }
        if is_new_run {
            self.reset_hooks(view);
            self.raise(TaskState::Running);
            self.record.retry_at = None;
            self.record.stop_cause = None;
            self.record.status.instance = Arc::clone(instance);
            self.record.status.running_since = Some(since.unwrap_or(self.now));
        } else {
            self.record_hook(view);
        }
        self.record.pid = view.pid;
        self.record.status.open_ports = view.open_ports.unwrap_or(self.record.status.open_ports);
        let must_stop = self.lease_lapsed || self.record.stop_cause.is_some();
        if !must_stop && let Some(action) = self.follow_pause(view) {
            return action;
        }
        let hook = self.next_hook();
        if hook.is_none() {
            self.set_health(view.health.as_ref());
        }
        let Some(cause) = self.cause_to_stop(view) else {
            // A pause waits for the hooks, which would time out in it. The reason stays: it may be why pausing fails.
            if hook.is_none() && self.wants(Suspension::Paused) {
                return Action::Pause;
            }
            self.reason(view.remark.unwrap_or_default());
            return hook.unwrap_or(Action::AwaitExit);
        };
        self.reason(&cause);
        self.event(TaskEventKind::Stopping, None, &cause);
        self.record.stop_cause = Some(cause);
        Action::Stop
    }

    /// Whether the record already shows this run as up.
    fn is_recorded_run(&self, instance: &Arc<str>, since: Option<Timestamp>) -> bool {
        let status = &self.record.status;
        let is_same_instance = status.state == TaskState::Running && status.instance == *instance;
        // A restarted container keeps its ID, so only the start time distinguishes its runs.
        let is_same_start = since.is_none() || status.running_since == since;
        is_same_instance && is_same_start && status.is_up() && !self.is_retry_pending()
    }

    /// Why a running container must be stopped, if it must.
    fn cause_to_stop(&self, view: &View) -> Option<String> {
        // The lease comes first, because that cause also rules out a restart.
        if self.lease_lapsed {
            return Some(LEASE_LAPSED.to_owned());
        }
        // A stop that has begun is completed, even if the checks pass again.
        if let Some(cause) = &self.record.stop_cause {
            return Some(cause.clone());
        }
        view.health.as_ref().filter(|health| health.fatal)?.output.clone()
    }

    /// Starts a container that exists, unless something holds it back.
    fn start(&mut self, view: &View) -> Action {
        self.raise(TaskState::Ready);
        if self.wants(Suspension::Stopped) {
            return self.stay_stopped();
        }
        if self.goal.desired < TaskState::Running || view.halt.is_some() || self.goal.control.ends_task {
            return Action::Rest;
        }
        let never_restarts = !self.goal.restart.covers(true);
        let runs_to_completion = !self.goal.restart.covers(false);
        // A job that never restarts may not be safe to run twice.
        if self.record.is_interrupted() && never_restarts {
            self.end(
                TaskState::Failed,
                "interrupted by a shutdown of the machine, and restart.condition is never",
            );
            return Action::Rest;
        }
        let is_single_instance = view.lease_lapsed.is_some();
        // Work that runs to completion may have been done on another node meanwhile, and a single instance may run there.
        if view.unconfirmed && (runs_to_completion || is_single_instance) {
            self.reason("waiting for the leader, because the machine was shut down");
            return Action::Rest;
        }
        if self.lease_lapsed {
            // Every boot ends the lease, so a task that a shutdown interrupted waits for a new one, as a new task does.
            let has_lost_lease = self.may_have_run() && !self.record.is_interrupted();
            if has_lost_lease {
                self.end(TaskState::Failed, LEASE_LAPSED);
            } else {
                self.reason("waiting for the leader to grant a lease (onNodeLoss.singleInstance)");
            }
            return Action::Rest;
        }
        self.raise(TaskState::Starting);
        Action::Start
    }

    /// Records the end of a run, and either schedules a restart or ends the task.
    fn finish_run(&mut self, exit: &Exit) -> Action {
        if !self.may_have_run() {
            // It started and exited unobserved.
            self.raise(TaskState::Running);
        }
        self.record_exit(exit);
        // A run that the agent had to stop has failed, whatever its exit code.
        let is_by_watchdog = self.lease_lapsed && exit.code == Some(KILLED);
        let cause = self.record.stop_cause.take().or_else(|| is_by_watchdog.then(|| LEASE_LAPSED.to_owned()));
        let is_failure = exit.is_failure() || cause.is_some();
        let text = cause.unwrap_or_else(|| exit.text());
        // The leader may have started a replacement by now.
        if text == LEASE_LAPSED {
            self.end(TaskState::Failed, &text);
            return Action::Rest;
        }
        let max = self.goal.restart.attempts;
        let Some(Retry { attempt, delay }) = self.grant_retry(is_failure, max) else {
            return self.give_up(is_failure, &text);
        };
        self.record.status.restarts = self.record.status.restarts.saturating_add(1);
        // The state cannot go backwards, so clearing `running_since` marks the task as down.
        self.record.status.running_since = None;
        let count = if is_endless(max) { String::new() } else { format!(" ({attempt} of {max})") };
        let when = format!("in {}{count}", describe_delay(delay));
        self.reason(&format!("{text}, restarting {when}"));
        self.event(TaskEventKind::Restarting, None, &when);
        Action::Wait(delay)
    }

    fn record_exit(&mut self, exit: &Exit) {
        self.record.status.exit_code = exit.code;
        if self.record.ends.len() >= MAX_ENDS {
            self.record.ends.remove(0);
        }
        self.record.ends.push(self.now);
        let (kind, code) = history::of_exit(exit);
        self.event(kind, code, &exit.detail);
    }

    /// Ends a task whose run is not followed by a restart.
    fn give_up(&mut self, is_failure: bool, text: &str) -> Action {
        let policy = self.goal.restart;
        // Then even a success is a failure of the task, which was meant to keep running.
        let are_restarts_used_up = policy.attempts > 0 && policy.covers(is_failure);
        if are_restarts_used_up {
            let window = format_duration(policy.window);
            self.end(
                TaskState::Failed,
                &format!("{text}, all {} restarts in {window} are used up", policy.attempts),
            );
        } else if is_failure {
            self.end(TaskState::Failed, text);
        } else {
            self.end(TaskState::Complete, "");
        }
        Action::Rest
    }

    /// Handles the failure of any operation but a stop or a removal.
    fn cannot_advance(&mut self, fault: &Fault, throttled_pulls: u32) -> Action {
        // A running task is unaffected by a brief failure of its runtime.
        let is_running = self.state() >= TaskState::Running && !self.is_retry_pending();
        if is_running && fault.class == FaultClass::Unavailable {
            return Action::BackOff;
        }
        self.event(TaskEventKind::Fault, None, &fault.message);
        match fault.class {
            FaultClass::Unavailable => {
                self.reason(&fault.message);
                Action::BackOff
            }
            FaultClass::Throttled => {
                let delay = THROTTLED.nominal(throttled_pulls.saturating_sub(1));
                self.reason(&format!("trying again in {}: {}", describe_delay(delay), fault.message));
                Action::Wait(delay)
            }
            FaultClass::Transient => self.retry_or_fail(fault),
            FaultClass::Permanent => self.fail(fault),
        }
    }

    fn retry_or_fail(&mut self, fault: &Fault) -> Action {
        let attempts = self.goal.restart.attempts;
        let max = if is_endless(attempts) { MAX_START_ATTEMPTS } else { attempts };
        let Some(Retry { attempt, delay }) = self.grant_retry(true, max) else { return self.fail(fault) };
        self.reason(&format!("{fault}; trying again in {} ({attempt} of {max})", describe_delay(delay)));
        Action::Wait(delay)
    }

    /// Ends the task. The inspection finds whatever the failed operation has left to stop.
    fn fail(&mut self, fault: &Fault) -> Action {
        self.end(self.failure_state(), &fault.message);
        Action::Inspect
    }

    /// Schedules a retry if the policy allows one, with at most `max_attempts` in its window.
    fn grant_retry(&mut self, is_failure: bool, max_attempts: u32) -> Option<Retry> {
        let policy = self.goal.restart;
        self.record.retry_at = None;
        self.record.recent.retain(|at| self.now.since(*at) < policy.window);
        let used = u32::try_from(self.record.recent.len()).unwrap_or(u32::MAX);
        if !policy.covers(is_failure) || used >= max_attempts {
            return None;
        }
        let attempt = used.saturating_add(1);
        if self.record.recent.len() >= MAX_REMEMBERED {
            self.record.recent.remove(0);
        }
        let delay = policy.wait(attempt);
        self.record.recent.push(self.now);
        self.record.retry_at = Some(self.now.saturating_add(delay));
        Some(Retry { attempt, delay })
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
        if !self.was_terminal {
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

/// A back-off has random milliseconds, which mean nothing to a reader.
fn describe_delay(delay: Duration) -> String {
    let seconds = delay.as_secs();
    format_duration(if seconds == 0 { delay } else { Duration::from_secs(seconds) })
}
