//! Finds out what a container does while its runtime does not respond, and stops it without the runtime.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::group::Role;
use quorate_runtime::docker::ContainerProcess;
use quorate_runtime::{Observed, within};

use super::Runner;
use crate::task::ledger::Change;
use crate::task::step::{Outage, Presence};

/// How long a task's calls may fail, although the runtime passes its probes, before that counts as an outage.
pub(super) const OUTAGE_AFTER: Duration = Duration::from_secs(5);

/// How long a poststop container waits for the runtime. The successor of its task waits as long.
const POSTSTOP_GRACE: Duration = Duration::from_secs(10);

/// How long a slow disk may hold up a restart.
const WRITE_PATIENCE: Duration = Duration::from_secs(1);

/// What is known about a container without a look at the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum LastKnown {
    /// It may have processes.
    #[default]
    MayRun,
    /// It had none, and no start was sent since.
    AtRest,
    /// A hung runtime has a request to start it, and may carry that out at any time.
    StartPending,
}

impl Runner {
    /// Brings the outage and the presence in the view up to date.
    pub(super) fn observe_outage(&mut self) {
        match self.view.seen {
            Some(Observed::Running { .. }) => self.last_known = LastKnown::MayRun,
            Some(_) => self.last_known = LastKnown::AtRest,
            None => {}
        }
        self.view.outage = None;
        self.view.presence = None;
        let Some(since) = self.unavailable.filter(|_| self.view.fault.is_some()) else { return };
        let lasted = self.core.clock.monotonic().since(since);
        let mut grace = self.runtime.outage_grace();
        if self.role == Role::Poststop {
            grace = grace.min(POSTSTOP_GRACE);
        }
        let is_confirmed = lasted >= OUTAGE_AFTER || self.core.runtimes.is_down(self.runtime.kind());
        self.view.outage =
            is_confirmed.then_some(if lasted >= grace { Outage::Exceeded(grace) } else { Outage::Recent });
        self.view.presence = self.presence();
        match self.view.presence {
            Some(Presence::Running) => self.read_checks(),
            // Its address may now belong to another container.
            _ => self.checks = None,
        }
        if self.view.presence == Some(Presence::Gone) {
            self.last_known = LastKnown::AtRest;
            self.core.lease.observe(&self.unit, false);
            self.volume_run = None;
        }
    }

    fn presence(&self) -> Option<Presence> {
        match self.last_known {
            LastKnown::AtRest => Some(Presence::Gone),
            LastKnown::StartPending => None,
            LastKnown::MayRun => {
                let process = self.recorded_process()?;
                Some(match process.any_process().ok()? {
                    Some(pid) if pid == process.pid => Presence::Running,
                    Some(_) => Presence::Remains,
                    None => Presence::Gone,
                })
            }
        }
    }

    fn recorded_process(&self) -> Option<ContainerProcess> {
        let contents = self.core.ledger.read();
        let record = contents.tasks.get(&self.id)?.record_of(&self.unit.container);
        Some(ContainerProcess { container_id: Arc::clone(&record.status.instance), pid: record.pid? })
    }

    /// Call it before a start is sent. An agent that restarts while a hung runtime has the request would otherwise take the
    /// end of the last run for proof that the container stays down. Returns the process of that run.
    pub(super) async fn forget_process(&mut self) -> Option<u32> {
        let (earlier, change) = self.record_pid(None);
        if earlier.is_some() {
            within(&self.core.clock, WRITE_PATIENCE, self.core.ledger.durable(change)).await;
        }
        earlier
    }

    /// Undoes [`Self::forget_process`], unless a start is pending.
    pub(super) fn recall_process(&self, earlier: Option<u32>) {
        if earlier.is_some() && self.last_known != LastKnown::StartPending {
            self.record_pid(earlier);
        }
    }

    /// Returns the process that was recorded before.
    fn record_pid(&self, pid: Option<u32>) -> (Option<u32>, Change) {
        self.core.ledger.change_if(|contents| {
            let record = contents.tasks.get_mut(&self.id).map(|entry| entry.record_mut(&self.unit.container));
            let earlier = record.and_then(|record| std::mem::replace(&mut record.pid, pid));
            (earlier, earlier != pid)
        })
    }

    /// An agent that starts during an outage gets no inspection, but must not copy the volumes as if nothing wrote them.
    pub(super) fn track_adopted_run(&mut self) {
        let contents = self.core.ledger.read();
        let is_up = contents
            .tasks
            .get(&self.id)
            .is_some_and(|entry| entry.record_of(&self.unit.container).status.is_up());
        drop(contents);
        if is_up && self.core.volumes.is_some() {
            self.volume_run = self.core.begin_run(&self.work());
            self.volume_run.iter().for_each(|run| run.set_process(self.recorded_process()));
        }
    }

    /// Stop hooks need the runtime, and are left out.
    pub(super) async fn stop_processes(&mut self) {
        self.checks = None;
        self.withdraw().await;
        if let Some(process) = self.recorded_process() {
            process.stop(&self.work().spec.stop, &self.core.clock).await;
        }
        self.view.seen = None;
    }
}
