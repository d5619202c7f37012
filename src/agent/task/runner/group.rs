//! Drives a task of several containers: one [`Runner`] for each, directed by [`Group`].

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use quorate_model::group::Role;
use quorate_model::{Name, TaskState, TaskStatus, TraceContext};
use quorate_runtime::{Observed, Runtime, Unit};
use quorate_wire::agent::Workload;
use tokio::sync::{Mutex, watch};
use tracing::Instrument as _;

use super::{Core, FAULT_BACKOFF, Intent, Runner};
use crate::task::ledger::TaskEntry;
use crate::task::step::group::Group;
use crate::task::step::{Halt, needs_report};

/// What the runners of a task share.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// Changes after every step of a runner.
    seen: watch::Sender<Seen>,
    /// Held while the holder is created or started.
    pub(super) holder: Mutex<()>,
}

#[derive(Debug, Clone, Default)]
struct Seen {
    /// For each container that has been inspected, whether it may be running.
    running: BTreeMap<Name, bool>,
    /// Whether a container has ended while the runtime is down.
    given_up: bool,
    /// Whether a container that its task needs has waited for the runtime in vain.
    is_overdue: bool,
}

impl Runner {
    /// Wakes the task's [`GroupRunner`], if it has one, after a step.
    pub(super) fn notify_group(&self, given_up: bool) {
        let Some(shared) = &self.group else { return };
        shared.seen.send_modify(|seen| {
            seen.given_up |= given_up;
            seen.is_overdue |= given_up
                && self.role != Role::Poststop
                && matches!(self.view.outage, Some(crate::task::step::Outage::Exceeded(_)));
            if self.view.seen.is_some() || self.view.fault.is_some() {
                let running = matches!(self.view.seen, None | Some(Observed::Running { .. }));
                seen.running.insert(self.unit.container.clone(), running);
            }
        });
    }

    /// Lets the next container of the task stop for a shutdown, even if the runtime did not confirm this one's exit.
    pub(super) fn leave_group(&self) {
        let Some(shared) = &self.group else { return };
        shared.seen.send_modify(|seen| _ = seen.running.insert(self.unit.container.clone(), false));
    }
}

/// Drives a task of several containers.
#[derive(Debug)]
pub(crate) struct GroupRunner {
    pub(crate) core: Arc<Core>,
    /// The main container.
    pub(crate) unit: Unit,
    pub(crate) workload: Arc<Workload>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) intent: watch::Receiver<Intent>,
}

/// The intent of each container's runner.
type Intents = BTreeMap<Name, watch::Sender<Intent>>;

impl GroupRunner {
    /// Runs until the task is removed or the worker drops its sender.
    pub(crate) async fn run(mut self, trace: Option<TraceContext>) {
        let shared = Arc::<Shared>::default();
        let mut intents = Intents::new();
        let mut runs = Vec::new();
        for (name, spec) in &self.workload.spec.containers {
            let waiting = Intent {
                desired: TaskState::Ready,
                removed: false,
                restarts_asked: 0,
                control: 0,
                disowned: None,
                halt: None,
                unconfirmed: false,
            };
            let (sender, intent) = watch::channel(waiting);
            intents.insert(name.clone(), sender);
            let core = Arc::clone(&self.core);
            let workload = Arc::clone(&self.workload);
            let unit = self.unit.sibling(name);
            let trace = trace.filter(|_| spec.role() == Role::Main);
            let mut runner = Runner::new(core, unit, workload, trace, Arc::clone(&self.runtime), intent);
            runner.group = Some(Arc::clone(&shared));
            runs.push(async move { runner.run().await }.instrument(tracing::error_span!("container", %name)));
        }
        tokio::select! {
            // The intents are brought up to date before any runner proceeds.
            biased;
            () = async { self.direct(&shared, intents).await; std::future::pending().await } => {}
            _ = join_all(runs) => {}
        }
        if self.intent.has_changed().is_ok() && self.intent.borrow().halt.is_none() {
            self.core.forget(self.unit.task);
        }
    }

    /// Returns if the task is abandoned. Dropping `intents` then ends the runners.
    async fn direct(&mut self, shared: &Shared, intents: Intents) {
        let mut seen = shared.seen.subscribe();
        let mut released = false;
        let mut backoff = FAULT_BACKOFF.delays(self.core.fork("release"));
        let mut release_tried = false;
        loop {
            let lapsed = self.core.lease.is_lapsed(self.unit.task);
            let Seen { running, given_up, is_overdue } = seen.borrow_and_update().clone();
            let inspected = running.len() == intents.len();
            let stopped = !running.values().any(|runs| *runs);
            let situation = Situation {
                intent: *self.intent.borrow_and_update(),
                running: &running,
                inspected,
                lease_lapsed: lapsed == Some(true),
                given_up,
                is_overdue,
                release_tried,
                released,
            };
            if self.intent.has_changed().is_err() {
                return;
            }
            let (ended, _) = self.core.ledger.change_if(|contents| {
                let entry = contents.tasks.get_mut(&self.unit.task);
                let result = entry.and_then(|entry| self.update(entry, situation, &intents));
                result.map_or((None, false), |(ended, changed)| (Some(ended), changed))
            });
            let Some(ended) = ended else { return };
            if ended && inspected && stopped && !released {
                if std::mem::replace(&mut release_tried, true) {
                    self.core.clock.sleep(backoff.next_delay()).await;
                }
                let result = tokio::select! {
                    fault = self.core.runtimes.down(self.runtime.kind()) => Err(fault),
                    removed = self.runtime.remove_holder(&self.unit) => removed,
                };
                released =
                    result.inspect_err(|fault| tracing::warn!(%fault, "cannot remove the holder")).is_ok();
                continue;
            }
            tokio::select! {
                _ = self.intent.changed() => {}
                _ = seen.changed() => {}
                () = self.core.lease.changed_from(self.unit.task, lapsed) => {}
            }
        }
    }

    /// Reports the task's status and directs the runners. Returns whether all containers have ended, and whether the
    /// entry changed.
    fn update(&self, entry: &mut TaskEntry, now: Situation<'_>, intents: &Intents) -> Option<(bool, bool)> {
        let Intent { desired, removed, restarts_asked, .. } = now.intent;
        let containers = &self.workload.spec.containers;
        let is_fenced = entry.assigned.is_fenced();
        let control = &entry.assigned.control;
        let has_revived =
            !now.release_tried && entry.members.revive(containers, control, self.core.clock.now());
        let group = Group::new(containers, &entry.members, desired, restarts_asked)?;
        let status = &mut entry.record.status;
        let given_up =
            now.given_up && group.is_ending() && (group.has_ended() || (now.is_overdue && !is_fenced));
        // The task ends after its holder is removed, so that its replacement finds the host ports free.
        let mut new =
            if now.release_tried || given_up { group.final_status(status) } else { group.status(status) };
        if entry.members.have_followed(control) && !group.is_ending() {
            new.control_done = control.generation();
        }
        let changed = now.inspected && !status.state.is_terminal() && needs_report(status, &new);
        if changed {
            *status = TaskStatus { seq: self.core.next_seq(status.seq), at: self.core.clock.now(), ..new };
            if !removed {
                self.core.reporter.report(self.unit.task, status.clone());
            }
        }
        let stop_all = status.state.is_terminal() || (now.lease_lapsed && group.is_ending());
        // A shutdown stops the containers in the reverse of their start order.
        let mut halt = now.intent.halt;
        for (name, own, restarts_asked) in group.goals().into_iter().rev() {
            let desired = match (now.released, stop_all) {
                (true, _) => desired.max(TaskState::Shutdown),
                (false, true) => TaskState::Shutdown,
                (false, false) => own,
            };
            let intent =
                Intent { desired, removed: removed && now.released, restarts_asked, halt, ..now.intent };
            intents.get(name)?.send_if_modified(|old| std::mem::replace(old, intent) != intent);
            if now.running.get(name) != Some(&false) {
                halt = halt.min(Some(Halt::Withdraw));
            }
        }
        Some((group.has_ended(), changed || has_revived))
    }
}

/// The inputs of [`GroupRunner::update`] that are not in the ledger.
#[derive(Debug, Clone, Copy)]
struct Situation<'a> {
    intent: Intent,
    /// See [`Seen::running`].
    running: &'a BTreeMap<Name, bool>,
    /// Whether every container has been inspected. An earlier report could make an adopted task look unready.
    inspected: bool,
    lease_lapsed: bool,
    given_up: bool,
    is_overdue: bool,
    release_tried: bool,
    released: bool,
}
