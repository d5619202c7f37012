//! The agents' part: orders, reports and steps. [`quorate_model::disk::Memory`] makes every decision.
//!
//! Orders and reports travel independently here, which allows more interleavings than the product's long poll.

mod evidence;
mod worker;

use std::collections::BTreeMap;

use quorate_model::disk::{Data, DiskClaim, DiskOrder, DiskRole, Found, Step, SyncState, take_down};
use quorate_state::{
    pb::{DiskReport, volume_operation::Action},
    volume::{
        CopyRole,
        disks::{orders, reports},
    },
};
use quorate_wire::agent::{DiskStatus, SyncDisksResponse, VolumeStatus};

use self::worker::Worker;
use super::{Mutant, TICK_MS, World, faults::Kind, mutants};
use crate::counters::Sometimes;

/// How often an unchanged report is sent again, in milliseconds.
const REPEAT_MS: u64 = 1_000;

/// The agent of one machine.
#[derive(Default)]
pub(super) struct Host {
    process: Process,
    /// The latest change of roles that it has followed, by disk. It is stored with the disk.
    role_changed_ms: BTreeMap<String, u64>,
    /// Reports on their way to the log, with their times of arrival. They outlive the agent.
    in_flight: Vec<(u64, DiskReport)>,
}

/// What is lost with the agent.
#[derive(Default)]
struct Process {
    life: u64,
    disks: BTreeMap<String, Worker>,
    delete: Vec<String>,
    /// The steps towards a deletion that it has decided on, and runs in the next tick.
    decided: Vec<(DiskOrder, Step)>,
    /// The count of changes at which it last read its orders.
    read_at: Option<u64>,
    /// Those orders, and when they arrive.
    incoming: Option<(u64, SyncDisksResponse)>,
    last_report: Option<(u64, DiskReport)>,
}

impl World {
    pub(super) fn run_host(&mut self, machine: usize) {
        self.deliver_reports(machine);
        let agent = &self.agents[machine];
        let process = &mut self.synchronous.hosts[machine].process;
        if !agent.up || process.life != agent.life {
            *process = Process { life: agent.life, ..Process::default() };
        }
        if !agent.up || self.synchronous.kernel.is_frozen[machine] {
            return;
        }
        for (order, step) in std::mem::take(&mut process.decided) {
            self.execute(machine, &order, step);
        }
        self.for_each_worker(machine, |world, worker| {
            if let Some(step) = worker.decided.take() {
                world.take_step(machine, worker, step);
            }
        });
        let has_leader = self.leader().is_some() && self.is_reachable(self.term, machine);
        if has_leader {
            self.receive_orders(machine);
        }
        self.for_each_worker(machine, Self::attend);
        if has_leader {
            self.send_report(machine);
        }
        self.decide_deletions(machine);
    }

    fn for_each_worker(&mut self, machine: usize, mut work: impl FnMut(&mut Self, &mut Worker)) {
        let mut workers = std::mem::take(&mut self.synchronous.hosts[machine].process.disks);
        workers.values_mut().for_each(|worker| work(self, worker));
        self.synchronous.hosts[machine].process.disks = workers;
    }

    /// Whether an agent lets a task start on a disk.
    pub(super) fn offers_disk(&self, machine: usize, id: &str) -> bool {
        self.synchronous.hosts[machine].process.disks.get(id).is_some_and(|worker| {
            let order = &worker.order;
            let is_on_trial = order.is_on_trial && self.synchronous.mutant != Some(Mutant::ServesDuringTrial);
            order.role() == DiskRole::Primary && !order.release && !is_on_trial
        })
    }

    /// A manager reads orders with the consent of a quorum, so they are current when they leave it.
    fn receive_orders(&mut self, machine: usize) {
        let process = &self.synchronous.hosts[machine].process;
        if process.incoming.is_none() && process.read_at != Some(self.changes) {
            let mut orders = orders::of_node(&self.state, self.agents[machine].name.as_str());
            orders.keep.iter_mut().for_each(|order| self.mutate_order(order));
            let arrival = self.now + self.draw_delay();
            let process = &mut self.synchronous.hosts[machine].process;
            process.incoming = Some((arrival, orders));
            process.read_at = Some(self.changes);
        }
        let is_held = self.synchronous.faults.has(Kind::StaleOrders, machine);
        let Host { process, role_changed_ms, .. } = &mut self.synchronous.hosts[machine];
        let arrived = process.incoming.take_if(|(arrival, _)| *arrival <= self.now && !is_held);
        let Some((_, orders)) = arrived else { return };
        let mut known = std::mem::take(&mut process.disks);
        for order in orders.keep {
            let followed = role_changed_ms.entry(order.id.clone()).or_default();
            if order.role_changed_ms >= *followed {
                *followed = order.role_changed_ms;
                let first = || Worker::new(order.clone(), mutants::memory(self.synchronous.mutant, &order));
                let mut worker = known.remove(&order.id).unwrap_or_else(first);
                worker.order = order;
                process.disks.insert(worker.order.id.clone(), worker);
            }
        }
        process.delete = orders.delete;
    }

    fn found(&self, order: &DiskOrder) -> Found {
        let kernel = &self.synchronous.kernel;
        let Some(index) = kernel.find(&order.id) else { return Found::Nothing };
        let unattached = if kernel.disks[index].files.are_removed { Found::Nothing } else { Found::Files };
        kernel.device(index, order.link.as_ref()).map_or(unattached, Found::Device)
    }

    fn send_report(&mut self, machine: usize) {
        let mut disks = std::mem::take(&mut self.synchronous.hosts[machine].process.disks);
        let statuses = disks.values_mut().map(|worker| self.status(machine, worker)).collect();
        let is_gone = |id: &&String| self.synchronous.kernel.find(id).is_none();
        let report = DiskReport {
            node: self.agents[machine].name.to_string(),
            obstacle: String::new(),
            disks: statuses,
            deleted: self.synchronous.hosts[machine].process.delete.iter().filter(is_gone).cloned().collect(),
        };
        let is_new_claim = |(status, worker): (&DiskStatus, &Worker)| match status.claim() {
            DiskClaim::InSync => worker.order.state() != SyncState::InSync,
            DiskClaim::Alone | DiskClaim::Unable => true,
            DiskClaim::Outdated | DiskClaim::Unspecified => false,
        };
        let has_new_claim = report.disks.iter().zip(disks.values()).any(is_new_claim);
        let alone = report.disks.iter().filter(|status| status.claim() == DiskClaim::Alone);
        self.synchronous.lies.alone_claims.extend(alone.map(|status| (status.id.clone(), status.session)));
        let process = &mut self.synchronous.hosts[machine].process;
        process.disks = disks;
        let last = process.last_report.as_ref().filter(|(_, last)| *last == report);
        let is_repetition = last.is_some();
        if last.is_some_and(|(sent_at, _)| self.now < sent_at + REPEAT_MS) {
            return;
        }
        process.last_report = Some((self.now, report.clone()));
        let arrival = self.now + self.draw_report_delay();
        self.synchronous.hosts[machine].in_flight.push((arrival, report));
        if has_new_claim && !is_repetition {
            self.offer_claim(machine);
        }
    }

    fn deliver_reports(&mut self, machine: usize) {
        let now = self.now;
        if self.synchronous.faults.has(Kind::HeldReports, machine) {
            // They overtake each other when they are let go.
            for (arrival, _) in &mut self.synchronous.hosts[machine].in_flight {
                *arrival = now + self.rng.between(TICK_MS, 1_500);
            }
        }
        let in_flight = &mut self.synchronous.hosts[machine].in_flight;
        let arrived: Vec<_> = in_flight.extract_if(.., |(arrival, _)| *arrival <= now).collect();
        for (_, mut report) in arrived {
            self.mutate_report(&mut report);
            let change = reports::changes(&self.state, report).filter(|_| self.leader().is_some());
            if let Some(change) = change {
                let has_claim = change.disks.iter().any(|status| status.claim() != DiskClaim::Unspecified);
                self.counters.record_if(has_claim && !self.agents[machine].up, Sometimes::ClaimOutlivedAgent);
                self.propose_for_duty(self.term, Action::ReportDisks(change).into());
            }
        }
    }

    fn decide_deletions(&mut self, machine: usize) {
        let mut decided = Vec::new();
        for id in self.synchronous.hosts[machine].process.delete.clone() {
            let order = DiskOrder { id, ..DiskOrder::default() };
            match (self.found(&order), self.synchronous.kernel.find(&order.id)) {
                (Found::Device(device), _) => decided.push((order, take_down(device))),
                (_, Some(index)) => self.synchronous.kernel.delete(index),
                (_, None) => {}
            }
        }
        self.synchronous.hosts[machine].process.decided = decided;
    }

    fn execute(&mut self, machine: usize, order: &DiskOrder, step: Step) {
        let found = self.found(order);
        let DiskOrder { id, session, .. } = order;
        self.line(|| {
            format!("n{machine} runs {step:?} on {id}, {:?} in session {session}: {found:?}", order.role())
        });
        let users = self.users_of_disk(machine, id);
        if step == Step::Unmount && !users.is_empty() {
            return;
        }
        if matches!(step, Step::Abort | Step::Evict) {
            users.into_iter().for_each(|task| self.kill(machine, task, "its disk was taken away"));
        }
        if step == Step::Attach {
            self.synchronous.lies.note_attachment(id);
        }
        let kernel = &mut self.synchronous.kernel;
        let metadata = kernel.find(id).map(|index| kernel.disks[index].data);
        kernel.apply(machine, order, step);
        self.mutate_disk(id, step, metadata);

        let is_suspended = matches!(found, Found::Device(device) if device.is_suspended);
        self.counters.record_if(is_suspended && step == Step::Resume, Sometimes::ResumedAlone);
        self.counters.record_if(is_suspended && step == Step::Abort, Sometimes::SuspendedWritesAborted);
        let has_failed = matches!(found, Found::Device(device) if device.data == Data::Failed);
        self.counters.record_if(has_failed && step == Step::Outdate, Sometimes::FailedDiskOutdated);
        self.offer_step(machine);
    }

    /// Whether a disk of the witness is connected to the asker.
    pub(in crate::world) fn receives_writes(&self, witness: usize, asker: usize) -> bool {
        self.synchronous.kernel.has_connection(witness, asker)
    }

    /// Turns the order for a volume into the agent's report on it.
    pub(in crate::world) fn describe_volume(&self, status: &mut VolumeStatus) {
        let Some((volume, id)) = status.volume.as_ref().and_then(|one| Some((one, one.disk_id()?))) else {
            status.created = true;
            return;
        };
        let kernel = &self.synchronous.kernel;
        let volatile = kernel.find(id).map(|index| &kernel.disks[index].volatile);
        let is_standby = volume.role() == Some(CopyRole::Standby);
        status.created |= volatile.is_some_and(|one| is_standby || one.is_mounted);
        let has_failed = volatile.is_some_and(|one| one.is_mounted && one.has_failed && !one.is_aborted);
        status.disk_failed = !is_standby && has_failed;
        let worker = self.synchronous.hosts.iter().find_map(|host| host.process.disks.get(id));
        status.lost = worker.is_some_and(|worker| worker.is_lost(self.found(&worker.order)));
        status.error = if status.lost { "its files are gone".to_owned() } else { String::new() };
    }
}
