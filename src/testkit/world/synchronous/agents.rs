//! The agents' part: orders, reports and steps. [`Memory`] makes every decision.
//!
//! Orders and reports travel independently here, which allows more interleavings than the product's long poll.

use std::collections::BTreeMap;

use quorate_model::disk::{
    Data, DiskClaim, DiskOrder, DiskRole, Found, Link, Memory, Step, SyncState, may_pair, take_down,
};
use quorate_state::{
    pb::{DiskReport, volume_operation::Action},
    volume::{
        CopyRole,
        disks::{orders, reports},
    },
};
use quorate_wire::agent::{DiskStatus, SyncDisksResponse, VolumeStatus};

use super::{TICK_MS, World, faults::Kind, mutants};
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
    disks: BTreeMap<String, (DiskOrder, Memory)>,
    delete: Vec<String>,
    /// The steps that it has decided on, and runs in the next tick.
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
        if self.leader().is_some() && self.is_reachable(self.term, machine) {
            self.receive_orders(machine);
            self.send_report(machine);
        }
        self.decide(machine);
    }

    /// A manager reads orders with the consent of a quorum, so they are current when they leave it.
    fn receive_orders(&mut self, machine: usize) {
        let process = &self.synchronous.hosts[machine].process;
        if process.incoming.is_none() && process.read_at != Some(self.changes) {
            let orders = orders::of_node(&self.state, self.agents[machine].name.as_str());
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
                let memory = known.remove(&order.id).map(|(_, memory)| memory);
                let memory = memory.unwrap_or_else(|| mutants::memory(self.synchronous.mutant, &order));
                process.disks.insert(order.id.clone(), (order, memory));
            }
        }
        process.delete = orders.delete;
    }

    fn found(&self, order: &DiskOrder) -> Found {
        let kernel = &self.synchronous.kernel;
        let Some(index) = kernel.find(&order.id) else { return Found::Nothing };
        kernel.device(index, order.link.as_ref()).map_or(Found::Files, Found::Device)
    }

    fn send_report(&mut self, machine: usize) {
        let mut disks = std::mem::take(&mut self.synchronous.hosts[machine].process.disks);
        let statuses =
            disks.values_mut().map(|(order, memory)| self.status(machine, order, memory)).collect();
        let is_gone = |id: &&String| self.synchronous.kernel.find(id).is_none();
        let report = DiskReport {
            node: self.agents[machine].name.to_string(),
            obstacle: String::new(),
            disks: statuses,
            deleted: self.synchronous.hosts[machine].process.delete.iter().filter(is_gone).cloned().collect(),
        };
        let is_new_claim = |(status, (order, _)): (&DiskStatus, &(DiskOrder, Memory))| match status.claim() {
            DiskClaim::InSync => order.state() != SyncState::InSync,
            DiskClaim::Alone => true,
            DiskClaim::Outdated | DiskClaim::Unspecified => false,
        };
        let has_new_claim = report.disks.iter().zip(disks.values()).any(is_new_claim);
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

    fn status(&self, machine: usize, order: &DiskOrder, memory: &mut Memory) -> DiskStatus {
        let found = self.found(order);
        let mut status = DiskStatus {
            id: order.id.clone(),
            namespace: order.namespace.clone(),
            session: order.session,
            claim: memory.claim(order, found).into(),
            ..DiskStatus::default()
        };
        let is_primary = order.role() == DiskRole::Primary;
        if may_pair(order, found) {
            status.secret = format!("n{machine}life{}session{}", self.agents[machine].life, order.session);
        }
        let Found::Device(device) = found else { return status };
        let kernel = &self.synchronous.kernel;
        let is_sending = kernel.find(&order.id).is_some_and(|index| kernel.disks[index].is_sync_source());
        status.is_mounted = device.is_mounted;
        status.is_connected = matches!(device.link, Link::Connected(_));
        status.is_released = order.release && !device.is_primary;
        status.percent = (is_primary && is_sending).then_some(50);
        if device.data == Data::Failed {
            status.error = "its disk has failed".to_owned();
        }
        status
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

    fn decide(&mut self, machine: usize) {
        let mut disks = std::mem::take(&mut self.synchronous.hosts[machine].process.disks);
        let step_for = |(order, memory): &mut (DiskOrder, Memory)| {
            let found = self.found(order);
            let step = mutants::step(self.synchronous.mutant, order, found, memory.next(order, found));
            Some((order.clone(), step?))
        };
        let mut decided: Vec<_> = disks.values_mut().filter_map(step_for).collect();
        let process = &mut self.synchronous.hosts[machine].process;
        process.disks = disks;
        for id in process.delete.clone() {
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
        if let Some((_, memory)) = self.synchronous.hosts[machine].process.disks.get_mut(id) {
            memory.has_outdated = step == Step::Outdate || (memory.has_outdated && step != Step::Attach);
        }
        let kernel = &mut self.synchronous.kernel;
        let metadata = kernel.find(id).map(|index| kernel.disks[index].data);
        kernel.apply(machine, order, step);
        self.mutate_disk(id, step, metadata);

        let is_suspended = matches!(found, Found::Device(device) if device.is_suspended);
        self.counters.record_if(is_suspended && step == Step::Resume, Sometimes::ResumedAlone);
        self.counters.record_if(is_suspended && step == Step::Abort, Sometimes::SuspendedWritesAborted);
        self.counters.record_if(step == Step::Outdate, Sometimes::FailedDiskOutdated);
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
        status.disk_failed = !is_standby && volatile.is_some_and(|one| one.is_mounted && one.has_failed);
    }
}
