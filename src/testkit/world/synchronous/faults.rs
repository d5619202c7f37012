//! The faults of the synchronous workload. They overlap, and some begin right at an agent's step or claim.
//!
//! DRBD does not record the failure of a disk, so an agent must. A power cut before it has is left out unless the disk is the
//! primary, no other fault is active, and the machine stays off until the standby has reported that it has taken writes alone.
//! Otherwise nothing that the cluster can reach knows of those writes. For the same reason, a standby whose failure is
//! unrecorded keeps its power: only its primary knows that it has gone on alone. See [`World::is_possible`].
//!
//! [`super::lies`] has the faults that spoil a copy, and the combinations with those that are left out.

use quorate_state::pb::{NodeDrain, NodeUndrain, rollout_operation::Kind as Rollout};

use super::{Failure, NODES, SETUP_MS, World, kernel::Disk, pair};
use crate::{counters::Sometimes, generate::pick};

/// Requests that were sent during the faults have had their response after this long, in milliseconds.
const REQUESTS_MS: u64 = 15_000;
/// The cluster has got over a fault after this long, in milliseconds.
const AFTERMATH_MS: u64 = 5_000;
/// The longest that a machine stays off for its standby's report, in milliseconds.
const WITNESS_MS: u64 = 20_000;
/// The longest durations of faults, in milliseconds: around the timeouts of the kernel, of a node, of a lease and of a standby.
const SPANS_MS: [u64; 8] = [1_500, 4_000, 4_000, 9_000, 14_000, 14_000, 30_000, 100_000];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    PowerCut,
    /// Of all machines.
    Blackout,
    AgentStopped,
    CableCut,
    /// Between the machine and the other nodes. It still reaches the managers.
    PeersCut,
    /// The same for what it sends.
    OutboundCut,
    /// Between the machine and the managers.
    ManagersCut,
    QuorumLost,
    LeaderLost,
    Frozen,
    /// Its reports about disks are committed only afterwards.
    HeldReports,
    /// It gets its orders about disks only afterwards.
    StaleOrders,
    /// Its disks keep failing, as they do on a full file system.
    BadDisk,
    CannotAttach,
    CannotMount,
    /// Its mounted file systems become read-only, once.
    FileSystemError,
    Drain,
    /// `standby.sync` is changed, and changed back afterwards.
    Conversion,
}

/// Each is drawn as often as it is listed.
const KINDS: [Kind; 24] = [
    Kind::PowerCut,
    Kind::PowerCut,
    Kind::PowerCut,
    Kind::Blackout,
    Kind::AgentStopped,
    Kind::AgentStopped,
    Kind::CableCut,
    Kind::CableCut,
    Kind::PeersCut,
    Kind::PeersCut,
    Kind::OutboundCut,
    Kind::ManagersCut,
    Kind::QuorumLost,
    Kind::LeaderLost,
    Kind::Frozen,
    Kind::HeldReports,
    Kind::StaleOrders,
    Kind::BadDisk,
    Kind::BadDisk,
    Kind::CannotAttach,
    Kind::CannotMount,
    Kind::FileSystemError,
    Kind::Drain,
    Kind::Conversion,
];

#[derive(Debug, Clone, Copy)]
struct Fault {
    kind: Kind,
    machine: usize,
    ends_at: u64,
}

/// The faults of one seed.
#[derive(Default)]
pub(super) struct Faults {
    profile: Profile,
    active: Vec<Fault>,
    /// Those that begin at the end of this tick.
    due: Vec<Fault>,
    last_ended_at: u64,
    /// The machine that has lost power with an unrecorded failure of its primary, and until when it may be kept off.
    unwitnessed: Option<(usize, u64)>,
}

/// Probabilities and delays. The default has no faults.
#[derive(Clone, Copy, Default)]
struct Profile {
    per_tick: f64,
    per_step: f64,
    per_claim: f64,
    lie_per_tick: f64,
    /// That a report or a plan takes seconds.
    lateness: f64,
    max_delay_ms: u64,
}

impl Faults {
    pub(super) fn has(&self, kind: Kind, machine: usize) -> bool {
        self.active.iter().any(|fault| fault.kind == kind && fault.machine == machine)
    }

    pub(super) fn is_quiet(&self, now: u64) -> bool {
        self.active.is_empty() && now >= self.last_ended_at + AFTERMATH_MS
    }

    pub(super) fn has_anywhere(&self, kind: Kind) -> bool {
        self.active.iter().any(|fault| fault.kind == kind)
    }
}

impl World {
    pub(super) fn begin_faults(&mut self) {
        let rng = &mut self.rng;
        self.synchronous.faults.profile = Profile {
            per_tick: pick(rng, &[0.001, 0.005, 0.01, 0.02], 0.0),
            per_step: pick(rng, &[0.0, 0.03, 0.1], 0.0),
            per_claim: pick(rng, &[0.0, 0.2, 0.4], 0.0),
            lie_per_tick: pick(rng, &[0.0, 0.01, 0.05], 0.0),
            lateness: pick(rng, &[0.0, 0.05, 0.2], 0.0),
            max_delay_ms: pick(rng, &[100, 300, 1_200], 0),
        };
    }

    /// Lets the present faults run out, and begins no others.
    pub(super) fn end_faults(&mut self) -> Result<(), Failure> {
        self.synchronous.faults.profile = Profile::default();
        self.synchronous.faults.due.clear();
        while !self.synchronous.faults.active.is_empty() {
            self.tick()?;
        }
        self.tick_for(REQUESTS_MS)?;
        // The end of a drain can have overtaken its start.
        let view = self.state.clone();
        for node in view.nodes().filter(|node| node.drain.is_some()) {
            self.submit(Rollout::Undrain(NodeUndrain { node: node.name.to_string() }).into());
        }
        self.tick_until("drains can be ended", SETUP_MS, |world| {
            world.state.nodes().all(|node| node.drain.is_none())
        })
    }

    pub(super) fn draw_delay(&mut self) -> u64 {
        self.rng.between(0, self.synchronous.faults.profile.max_delay_ms)
    }

    pub(super) fn draw_report_delay(&mut self) -> u64 {
        let is_late = self.rng.chance(self.synchronous.faults.profile.lateness);
        if is_late { self.rng.below(15_000) } else { self.draw_delay() }
    }

    /// By how much the view of a plan is older than usual when that reaches the log.
    pub(in crate::world) fn draw_plan_delay(&mut self) -> u64 {
        let lateness = self.synchronous.faults.profile.lateness;
        if lateness > 0.0 && self.rng.chance(lateness) { self.rng.below(3_000) } else { 0 }
    }

    /// May begin a fault right after a step of an agent.
    pub(super) fn offer_step(&mut self, machine: usize) {
        if self.rng.chance(self.synchronous.faults.profile.per_step) {
            self.draw_fault(Some(machine));
        }
    }

    /// May hold up a claim, and begin other faults behind its back.
    pub(super) fn offer_claim(&mut self, machine: usize) {
        if !self.rng.chance(self.synchronous.faults.profile.per_claim) {
            return;
        }
        let ends_at = self.now + self.rng.between(2_000, 12_000);
        self.synchronous.faults.due.push(Fault { kind: Kind::HeldReports, machine, ends_at });
        if self.rng.chance(0.5) {
            let kind = pick(&mut self.rng, &[Kind::AgentStopped, Kind::PowerCut], Kind::AgentStopped);
            let ends_at = self.now + self.rng.below(1_500);
            self.synchronous.faults.due.push(Fault { kind, machine, ends_at });
        }
        self.draw_fault(Some(machine));
    }

    /// Half of them strike the `suspect`, which is the primary's machine by default.
    fn draw_fault(&mut self, suspect: Option<usize>) {
        let primary = pair(&self.state).and_then(|pair| self.agent_named(&pair.primary().node));
        let any = self.rng.below(NODES as u64) as usize;
        let machine = suspect.or(primary).filter(|_| self.rng.chance(0.5)).unwrap_or(any);
        let kind = pick(&mut self.rng, &KINDS, Kind::PowerCut);
        let fault = self.draw_span(kind, machine);
        self.synchronous.faults.due.push(fault);
    }

    fn draw_span(&mut self, kind: Kind, machine: usize) -> Fault {
        let longest = pick(&mut self.rng, &SPANS_MS, 0);
        // A move needs a while.
        let least = if matches!(kind, Kind::Drain | Kind::Conversion) { 10_000 } else { 0 };
        Fault { kind, machine, ends_at: self.now + least + self.rng.between(longest / 3, longest) }
    }

    /// Begins a fault at once, if that is possible.
    pub(super) fn strike(&mut self, kind: Kind, machine: usize) {
        let fault = self.draw_span(kind, machine);
        if self.is_possible(fault) {
            self.begin_fault(fault);
            self.rewire();
        }
    }

    pub(super) fn run_faults(&mut self) {
        if self.rng.chance(self.synchronous.faults.profile.per_tick) {
            self.draw_fault(None);
        }
        let now = self.now;
        let is_witnessed = !self.awaits_witness();
        let faults = &mut self.synchronous.faults;
        faults.unwitnessed.take_if(|(_, until)| is_witnessed || *until <= now);
        let kept_off = faults.unwitnessed.map(|(machine, _)| (Kind::PowerCut, machine));
        let is_over = |one: &mut Fault| one.ends_at <= now && Some((one.kind, one.machine)) != kept_off;
        let ended: Vec<Fault> = faults.active.extract_if(.., is_over).collect();
        let has_changes = !ended.is_empty() || !faults.due.is_empty();
        ended.into_iter().for_each(|fault| self.end_fault(fault));
        for fault in std::mem::take(&mut self.synchronous.faults.due) {
            if self.is_possible(fault) {
                self.begin_fault(fault);
            }
        }
        if has_changes {
            self.rewire();
        }
        self.fail_bad_disks();
        self.run_lies(self.synchronous.faults.profile.lie_per_tick);
    }

    fn is_possible(&self, Fault { kind, machine, .. }: Fault) -> bool {
        let faults = &self.synchronous.faults;
        let mut hidden = self.synchronous.kernel.disks.iter().filter(|disk| disk.hides_failure());
        let is_allowed = match kind {
            Kind::PowerCut => hidden.all(|disk| disk.machine != machine || self.has_witness(disk)),
            Kind::Blackout => hidden.next().is_none() && !faults.has_anywhere(kind),
            Kind::QuorumLost | Kind::Drain | Kind::Conversion => !faults.has_anywhere(kind),
            _ => true,
        };
        is_allowed
            && !faults.has(kind, machine)
            && faults.unwitnessed.is_none()
            && self.synchronous.lies.allow(kind)
    }

    /// Whether a failed disk is the primary, and is connected to a standby that can report on it.
    fn has_witness(&self, failed: &Disk) -> bool {
        let Some(pair) = pair(&self.state).filter(|pair| pair.primary().id == failed.id) else {
            return false;
        };
        let standby = pair.standby.as_ref().and_then(|standby| self.synchronous.kernel.disk(&standby.id));
        let is_its_own = |fault: &Fault| {
            fault.machine == failed.machine && matches!(fault.kind, Kind::BadDisk | Kind::AgentStopped)
        };
        self.synchronous.faults.active.iter().all(is_its_own)
            && standby
                .is_some_and(|disk| self.synchronous.kernel.has_connection(failed.machine, disk.machine))
    }

    /// Whether the standby has taken writes alone, and the cluster does not know that yet.
    fn awaits_witness(&self) -> bool {
        let standby = pair(&self.state).and_then(|pair| pair.standby.as_ref());
        standby.is_some_and(|standby| {
            let disk = self.synchronous.kernel.disk(&standby.id);
            disk.is_some_and(|disk| disk.parent != 0 && disk.parent != standby.parent)
        })
    }

    fn fail_bad_disks(&mut self) {
        for index in 0..self.synchronous.kernel.disks.len() {
            let kernel = &self.synchronous.kernel;
            let disk = &kernel.disks[index];
            let can_fail = self.synchronous.faults.has(Kind::BadDisk, disk.machine)
                && disk.volatile.is_attached
                && !disk.volatile.has_failed
                && !kernel.is_frozen[disk.machine];
            if can_fail && self.rng.chance(0.1) {
                let text = format!("{} on n{} fails", disk.id, disk.machine);
                let machine = disk.machine;
                self.line(|| text);
                self.synchronous.kernel.fail(index);
                // It begins after the next write, and before the agent's next step.
                if self.rng.chance(self.synchronous.faults.profile.per_claim) {
                    let ends_at = self.now + self.rng.below(3_000);
                    self.synchronous.faults.due.push(Fault { kind: Kind::PowerCut, machine, ends_at });
                }
            }
        }
    }

    fn begin_fault(&mut self, fault: Fault) {
        self.line(|| format!("begins: {fault:?}"));
        self.synchronous.faults.active.push(fault);
        let node = self.agents[fault.machine].name.to_string();
        match fault.kind {
            Kind::AgentStopped => self.crash_agent(fault.machine),
            Kind::PowerCut => {
                let disks = &self.synchronous.kernel.disks;
                if disks.iter().any(|disk| disk.machine == fault.machine && disk.hides_failure()) {
                    self.synchronous.faults.unwitnessed = Some((fault.machine, self.now + WITNESS_MS));
                    self.counters.record(Sometimes::PowerCutAfterDiskFailure);
                }
            }
            Kind::FileSystemError => {
                for disk in
                    self.synchronous.kernel.disks.iter_mut().filter(|disk| disk.machine == fault.machine)
                {
                    disk.volatile.has_file_system_error = disk.volatile.is_mounted;
                }
            }
            Kind::LeaderLost => {
                let keeps_acting = self.rng.chance(0.5);
                self.lose_leader(keeps_acting);
            }
            Kind::Drain => {
                self.submit(
                    Rollout::Drain(NodeDrain { node, move_volumes: true, ..NodeDrain::default() }).into(),
                );
            }
            Kind::Conversion => self.set_sync(!self.is_sync_wanted()),
            // `rewire` applies the others, or they are looked up where they act.
            _ => {}
        }
    }

    fn end_fault(&mut self, fault: Fault) {
        self.line(|| format!("ends: {fault:?}"));
        self.synchronous.faults.last_ended_at = self.now;
        let node = self.agents[fault.machine].name.to_string();
        match fault.kind {
            Kind::AgentStopped if self.has_power(fault.machine) => self.start_agent(fault.machine),
            Kind::Drain => self.submit(Rollout::Undrain(NodeUndrain { node }).into()),
            Kind::Conversion => self.set_sync(true),
            _ => {}
        }
    }

    /// Sets the power and the cables of all machines as the active faults require.
    fn rewire(&mut self) {
        let active = self.synchronous.faults.active.clone();
        let has =
            |kind: Kind, machine: usize| active.iter().any(|one| one.kind == kind && one.machine == machine);
        let has_anywhere = |kind: Kind| active.iter().any(|one| one.kind == kind);
        self.repair_cables();
        for machine in 0..NODES {
            let name = self.agents[machine].name.to_string();
            let is_off = has(Kind::PowerCut, machine) || has_anywhere(Kind::Blackout);
            if is_off && self.has_power(machine) {
                self.unplug(&name);
                self.synchronous.kernel.cut_power(machine);
            } else if !is_off && !self.has_power(machine) {
                self.plug_in(&name);
            }
            self.link(machine, !has(Kind::ManagersCut, machine));
            self.synchronous.kernel.is_frozen[machine] = has(Kind::Frozen, machine);
            if has(Kind::CableCut, machine) || has(Kind::Frozen, machine) {
                self.cut_cable(&name);
            }
            for other in 0..NODES {
                if has(Kind::PeersCut, machine)
                    || has(Kind::PeersCut, other)
                    || has(Kind::OutboundCut, machine)
                {
                    self.leases.cut.insert((machine, other));
                }
            }
        }
        if has_anywhere(Kind::QuorumLost) {
            self.split_voters();
        }
        for (from, row) in self.synchronous.kernel.is_cut.iter_mut().enumerate() {
            *row = std::array::from_fn(|to| self.leases.cut.contains(&(from, to)));
        }
    }
}
