//! The faults of the synchronous workload. They overlap, and some begin right at an agent's step or claim.
//!
//! One combination is left out, because no agent could handle it: DRBD does not record the failure of a disk, so the agent must
//! do that before the machine loses power. See [`World::is_possible`].

use quorate_state::pb::{NodeDrain, NodeUndrain, rollout_operation::Kind as Rollout};

use super::{Failure, NODES, SETUP_MS, World, pair};
use crate::generate::pick;

/// Requests that were sent during the faults have had their response after this long, in milliseconds.
const REQUESTS_MS: u64 = 15_000;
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
    Drain,
    /// `standby.sync` is changed, and changed back afterwards.
    Conversion,
}

/// Each is drawn as often as it is listed.
const KINDS: [Kind; 21] = [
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
}

/// Probabilities and delays. The default has no faults.
#[derive(Clone, Copy, Default)]
struct Profile {
    per_tick: f64,
    per_step: f64,
    per_claim: f64,
    /// That a report or a plan takes seconds.
    lateness: f64,
    max_delay_ms: u64,
}

impl Faults {
    pub(super) fn has(&self, kind: Kind, machine: usize) -> bool {
        self.active.iter().any(|fault| fault.kind == kind && fault.machine == machine)
    }

    fn has_anywhere(&self, kind: Kind) -> bool {
        self.active.iter().any(|fault| fault.kind == kind)
    }
}

impl World {
    pub(super) fn begin_faults(&mut self) {
        let rng = &mut self.rng;
        self.synchronous.faults.profile = Profile {
            per_tick: pick(rng, &[0.005, 0.01, 0.02], 0.0),
            per_step: pick(rng, &[0.0, 0.03, 0.1], 0.0),
            per_claim: pick(rng, &[0.0, 0.2, 0.4], 0.0),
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
        let longest = pick(&mut self.rng, &SPANS_MS, 0);
        // A move needs a while.
        let least = if matches!(kind, Kind::Drain | Kind::Conversion) { 10_000 } else { 0 };
        let ends_at = self.now + least + self.rng.between(longest / 3, longest);
        self.synchronous.faults.due.push(Fault { kind, machine, ends_at });
    }

    pub(super) fn run_faults(&mut self) {
        if self.rng.chance(self.synchronous.faults.profile.per_tick) {
            self.draw_fault(None);
        }
        let now = self.now;
        let ended: Vec<Fault> =
            self.synchronous.faults.active.extract_if(.., |one| one.ends_at <= now).collect();
        let has_changes = !ended.is_empty() || !self.synchronous.faults.due.is_empty();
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
    }

    /// A machine keeps its power while a disk has failed and its metadata does not say so.
    fn is_possible(&self, Fault { kind, machine, .. }: Fault) -> bool {
        let faults = &self.synchronous.faults;
        let mut hidden = self.synchronous.kernel.disks.iter().filter(|disk| disk.hides_failure());
        let is_allowed = match kind {
            Kind::PowerCut => !hidden.any(|disk| disk.machine == machine),
            Kind::Blackout => hidden.next().is_none() && !faults.has_anywhere(kind),
            Kind::QuorumLost | Kind::Drain | Kind::Conversion => !faults.has_anywhere(kind),
            _ => true,
        };
        is_allowed && !faults.has(kind, machine)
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
                self.line(|| text);
                self.synchronous.kernel.fail(index);
            }
        }
    }

    fn begin_fault(&mut self, fault: Fault) {
        self.line(|| format!("begins: {fault:?}"));
        self.synchronous.faults.active.push(fault);
        let node = self.agents[fault.machine].name.to_string();
        match fault.kind {
            Kind::AgentStopped => self.crash_agent(fault.machine),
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
