//! What an agent does with one disk, and what it reports about it.

use quorate_model::disk::{
    Data, Device, DiskFault, DiskOrder, DiskRole, Found, Link, Memory, Step, SyncState,
};
use quorate_wire::agent::{DiskComparison, DiskSeed, DiskStatus};

use super::{
    super::{World, faults::Kind, mutants},
    evidence::{Knowledge, Look},
};
use crate::counters::Sometimes;

/// A disk that cannot be attached for this long is unusable, in milliseconds.
const PATIENCE_MS: u64 = 10_000;
/// The longest comparison, in milliseconds.
const MAX_COMPARISON_MS: u64 = 4_000;

/// An agent's state for one disk.
pub(super) struct Worker {
    pub(super) order: DiskOrder,
    memory: Memory,
    knowledge: Knowledge,
    /// The step that it has decided on, and runs in the next tick.
    pub(super) decided: Option<Step>,
    /// When a slow mount ends, or when the attempts to attach the disk are given up.
    attempt: Option<(Step, u64)>,
    /// The session in which it proposes a seed, and that.
    proposal: Option<(u64, DiskSeed)>,
    /// The number of the comparison in progress, and when it ends.
    comparison: Option<(u64, u64)>,
    result: Option<DiskComparison>,
    last_step: Option<Step>,
}

impl Worker {
    pub(super) fn new(order: DiskOrder, memory: Memory) -> Self {
        let knowledge = Knowledge::default();
        Self {
            order,
            memory,
            knowledge,
            decided: None,
            attempt: None,
            proposal: None,
            comparison: None,
            result: None,
            last_step: None,
        }
    }

    /// Whether it has the order for a primary, but no files.
    pub(super) fn is_lost(&self, found: Found) -> bool {
        self.order.role() == DiskRole::Primary && !self.order.is_new && found == Found::Nothing
    }

    fn result(&self) -> Option<DiskComparison> {
        self.result.filter(|result| result.number == self.order.comparison)
    }

    /// Whether the time is up that began with the first of an unbroken series of this step.
    fn has_attempted(&mut self, step: Step, now: u64, span_ms: u64) -> bool {
        self.attempt.get_or_insert((step, now + span_ms));
        self.attempt.take_if(|(_, ends_at)| *ends_at <= now).is_some()
    }
}

impl World {
    fn look<'a>(&self, order: &'a DiskOrder) -> Look<'a> {
        Look { now: self.now, order, found: self.found(order), mutant: self.synchronous.mutant }
    }

    /// Looks at the disk, and decides on the next step.
    pub(super) fn attend(&mut self, worker: &mut Worker) {
        let look = self.look(&worker.order);
        let Look { order, found, .. } = look;
        let known = worker.knowledge.fault();
        let mut disk = self.synchronous.kernel.disk_mut(&order.id);
        worker.knowledge.weigh(look, worker.memory.stands_down(order, found), disk.as_deref_mut());
        worker.memory.evidence = worker.knowledge.evidence(order, disk.as_deref());
        let is_retried = known != DiskFault::Unspecified
            && worker.knowledge.fault() == DiskFault::Unspecified
            && worker.knowledge.last_fault() == known;
        self.counters.record_if(is_retried, Sometimes::PrimaryTriedAgain);

        let is_premature =
            |step: &Step| matches!(step, Step::Connect | Step::Promote(_)) && worker.knowledge.is_blind();
        let step = worker.memory.next(order, found).filter(|step| !is_premature(step));
        worker.decided = mutants::step(self.synchronous.mutant, order, found, step);
        worker.attempt.take_if(|(step, _)| Some(*step) != worker.decided);
        match found {
            Found::Device(device) if worker.decided.is_none() => self.maintain(worker, device),
            Found::Device(_) => {}
            Found::Nothing | Found::Files => (worker.comparison, worker.result) = (None, None),
        }
    }

    fn maintain(&mut self, worker: &mut Worker, device: Device) {
        let order = &worker.order;
        let Some(index) = self.synchronous.kernel.find(&order.id) else { return };
        let is_in_sync = order.state() == SyncState::InSync && matches!(device.link, Link::Connected(_));
        let files = &mut self.synchronous.kernel.disks[index].files;
        files.is_unflushed &= device.is_primary || !matches!(device.data, Data::UpToDate | Data::Outdated);
        if device.data == Data::UpToDate && (is_in_sync || device.is_mounted) {
            (files.may_catch_up, files.older) = (false, None);
        }

        let can_compare = device.is_mounted && device.data == Data::UpToDate && device.is_replicating();
        worker.comparison.take_if(|(number, _)| !can_compare || *number != order.comparison);
        if !can_compare || !order.is_doubted || worker.result().is_some() {
            return;
        }
        let begin = || (order.comparison, self.now + self.rng.below(MAX_COMPARISON_MS));
        let (number, ends_at) = *worker.comparison.get_or_insert_with(begin);
        if ends_at <= self.now {
            let differing_bytes = self.synchronous.kernel.compare(index);
            worker.result = differing_bytes.map(|differing_bytes| DiskComparison { number, differing_bytes });
        }
    }

    pub(super) fn status(&self, machine: usize, worker: &mut Worker) -> DiskStatus {
        let order = &worker.order;
        let found = self.found(order);
        let disk = self.synchronous.kernel.disk(&order.id);
        let is_standby = order.role() == DiskRole::Standby;
        let is_mounted = matches!(found, Found::Device(device) if device.is_mounted);
        let serves_anyway = is_mounted && !is_standby && !worker.memory.stands_down(order, found);
        let mut status = DiskStatus {
            id: order.id.clone(),
            namespace: order.namespace.clone(),
            session: order.session,
            claim: worker.memory.claim(order, found).into(),
            is_mounted,
            fault: if serves_anyway { DiskFault::Unspecified } else { worker.knowledge.last_fault() }.into(),
            stamp: worker.knowledge.stamp,
            parent: if is_standby { worker.knowledge.parent } else { 0 },
            has_older: is_standby && disk.is_some_and(|disk| disk.files.older.is_some()),
            is_preparing: is_standby && !matches!(found, Found::Device(_)),
            comparison: worker.result(),
            ..DiskStatus::default()
        };
        let may_pair = worker.memory.may_pair(order, found);
        worker.proposal.take_if(|(session, _)| !may_pair || *session != order.session);
        let (Found::Device(device), Some(disk)) = (found, disk) else { return status };
        if may_pair {
            let (_, seed) = worker.proposal.get_or_insert_with(|| (order.session, disk.seed()));
            status.seed = order.awaits_seed.then(|| seed.clone());
            status.secret = format!("n{machine}life{}session{}", self.agents[machine].life, order.session);
        }
        status.is_connected = device.is_link_ordered && matches!(device.link, Link::Connected(_));
        status.is_released = order.release && !device.is_primary;
        let is_comparing = worker.comparison.is_some() && order.state() != SyncState::InSync;
        status.percent = (!is_standby && (disk.is_sync_source() || is_comparing)).then_some(50);
        if device.data == Data::Failed && !disk.volatile.is_aborted {
            status.error = "its disk has failed".to_owned();
        }
        status
    }

    /// Runs a step together with what the agent does to the files around it.
    pub(super) fn take_step(&mut self, machine: usize, worker: &mut Worker, step: Step) {
        let order = worker.order.clone();
        let look = self.look(&order);
        if !self.prepare(machine, worker, step, look) {
            return;
        }
        self.execute(machine, &order, step);
        worker.last_step = Some(step);
        let Some(disk) = self.synchronous.kernel.disk_mut(&order.id) else { return };
        match step {
            Step::Create | Step::Revert => worker.knowledge = Knowledge::of_new(&order),
            Step::Attach => worker.memory.has_outdated = false,
            Step::Detach if !disk.volatile.is_attached => worker.knowledge.close(look, disk),
            Step::Outdate => {
                worker.memory.has_outdated = disk.volatile.has_failed;
                self.counters.record_if(!disk.volatile.has_failed, Sometimes::SupersededDiskOutdated);
            }
            _ => {}
        }
    }

    /// Returns whether the kernel gets the step now.
    fn prepare(&mut self, machine: usize, worker: &mut Worker, step: Step, look: Look<'_>) -> bool {
        let Look { now, order, .. } = look;
        let mount_ms = if step == Step::Mount { 2 * self.draw_delay() } else { 0 };
        let faults = &self.synchronous.faults;
        let Some(disk) = self.synchronous.kernel.disk_mut(&order.id) else { return true };
        match step {
            Step::Attach if disk.files.are_removed => false,
            Step::Attach => {
                let is_attachable = !faults.has(Kind::CannotAttach, machine);
                let is_opened = worker.knowledge.open(look, disk, is_attachable);
                if !is_attachable && worker.has_attempted(step, now, PATIENCE_MS) {
                    worker.knowledge.find_fault(DiskFault::Unusable, now);
                }
                is_opened
            }
            Step::Mount if !worker.has_attempted(step, now, mount_ms) => false,
            Step::Mount if faults.has(Kind::CannotMount, machine) || !disk.has_file_system() => {
                worker.knowledge.find_fault(DiskFault::Unusable, now);
                false
            }
            Step::Connect => {
                let is_stale_standby =
                    order.role() == DiskRole::Standby && order.state() != SyncState::InSync;
                // The kernel gives up connecting when its handler refuses a catch-up that the order did not foresee.
                let was_refused = worker.last_step == Some(Step::Connect);
                let is_behind = disk.data != Data::UpToDate || is_stale_standby || was_refused;
                let must_prepare = is_behind && !disk.files.may_catch_up;
                if must_prepare {
                    disk.prepare_catch_up();
                    self.counters.record_if(disk.files.older.is_some(), Sometimes::OlderStateKept);
                }
                !must_prepare
            }
            _ => true,
        }
    }
}
