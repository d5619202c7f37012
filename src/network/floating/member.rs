//! This node's part in the election of one address.
//!
//! A keepalived that hears nobody takes the address. That is wrong if the holder does not know this node, as after a
//! join or a removal, or if a firewall drops VRRP. So it runs only while the node hears the holder or finds no rival.

use std::net::IpAddr;

use quorate_base::Mono;
use quorate_proto::common::FloatingReport;

use super::hook::Hook;
use super::interfaces::{Interfaces, Placement, check_programs};
use super::keepalived::Keepalived;
use super::probe::{Audience, Findings, Probe};
use super::reach::Reach;
use super::rival::{Fitness, Rival};
use super::standing::{Facts, Standing, Tracker};
use super::{config, handover};
use crate::Desired;
use crate::host::uplink::source_towards;
use crate::plan::floating::Election;

/// The length of a probe. It spans several advertisements of a holder.
const PROBE_TICKS: u32 = 7;
/// The pause between the probes of a holder without a rival.
const REST_TICKS: u32 = 20;
/// keepalived runs its check every second. After this long without one, it is frozen or has failed to start.
const SILENT_TICKS: u32 = 60;

/// The input of one step.
pub(super) struct Surroundings<'s> {
    pub(super) election: &'s Election,
    pub(super) desired: &'s Desired,
    pub(super) interfaces: &'s Interfaces,
    pub(super) gateway_fault: Option<&'s str>,
    pub(super) now: Mono,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// keepalived does not run.
    Probing,
    Starting,
    Running,
}

pub(super) struct Member {
    keepalived: Keepalived,
    phase: Phase,
    silent_ticks: u32,
    has_failed_to_start: bool,
    /// Whether keepalived has put the address on this host.
    holds: bool,
    standing: Tracker,
    hook: Hook,
    /// The number of other members that were down at the last step.
    down_members: usize,
    probe: Option<Probe>,
    rest_ticks: u32,
    rival: Rival,
    pub(super) reach: Reach,
    logged_problem: String,
}

impl Member {
    /// Continues with the keepalived of an earlier daemon. If that has died, the first step cleans up after it.
    pub(super) fn adopt(address: IpAddr, now: Mono) -> Self {
        let keepalived = Keepalived::of(address);
        let priority = keepalived.priority().filter(|_| keepalived.is_running());
        Self {
            phase: if keepalived.is_configured() { Phase::Running } else { Phase::Probing },
            holds: keepalived.is_running() && is_local(address),
            keepalived,
            silent_ticks: 0,
            has_failed_to_start: false,
            standing: Tracker::new(priority.and_then(Standing::of_priority), now),
            hook: Hook::default(),
            down_members: 0,
            probe: None,
            rest_ticks: 0,
            rival: Rival::default(),
            reach: Reach::default(),
            logged_problem: String::new(),
        }
    }

    /// Returns `None` if the address does not concern this node.
    pub(super) async fn step(&mut self, around: &Surroundings<'_>) -> Option<FloatingReport> {
        let address = around.election.address;
        let mut report = FloatingReport { address: address.to_string(), ..FloatingReport::default() };
        match self.place(around) {
            Some(Ok(placement)) => {
                let failure = self.take_part(around, &placement).await.err();
                report.source = placement.source.to_string();
                report.holds = self.run_hook(around);
                report.problem = failure.or_else(|| self.problem(around, &placement)).unwrap_or_default();
                report.ready = self.phase == Phase::Running
                    && self.standing.current == Some(Standing::Serving)
                    && !around.election.is_leaving
                    && report.problem.is_empty();
                let holder = around.election.other_holder().filter(|_| !self.holds);
                self.reach.step(address, holder.map(|holder| holder.source), around.desired, around.now);
            }
            unable => {
                self.keepalived.remove().await;
                let logged_problem = std::mem::take(&mut self.logged_problem);
                *self = Self { logged_problem, ..Self::adopt(address, around.now) };
                report.problem = unable?.err()?;
            }
        }
        if report.problem != self.logged_problem && !report.problem.is_empty() {
            tracing::warn!(%address, problem = report.problem, "this node is unfit for the floating address");
        }
        self.logged_problem.clone_from(&report.problem);
        Some(report)
    }

    fn place(&self, around: &Surroundings<'_>) -> Option<Result<Placement, String>> {
        let Surroundings { election, desired, interfaces, .. } = around;
        if election.is_full() && !self.holds {
            return None;
        }
        let placed = interfaces.place(
            election.address,
            election.is_providers,
            election.data_address,
            &desired.node.config,
        )?;
        if !self.keepalived.is_configured() && is_local(election.address) {
            return Some(Err(
                "something else has put the address on this machine: remove it there".to_owned()
            ));
        }
        Some(placed)
    }

    async fn take_part(&mut self, around: &Surroundings<'_>, placement: &Placement) -> Result<(), String> {
        let election = around.election;
        self.supervise(election.address).await;
        if self.phase == Phase::Probing {
            return self.join(around, placement).await;
        }
        self.set_priority(around).await?;
        // A signal to reload would kill a keepalived that is still starting.
        if self.phase == Phase::Running {
            self.keepalived.configure(&config::render(election, placement))?;
        }
        if self.holds
            && let Some(findings) = self.probe(around, placement)?
        {
            let is_heard = findings.router_ids.contains(&election.router_id);
            self.rival.record(findings.user.or_else(|| reported_rival(around)), is_heard);
            self.rest_ticks = if self.rival.is_present() { 0 } else { REST_TICKS };
            if self.rival.prevails(election, self.fitness(around.now)) {
                tracing::warn!(address = %election.address, "leaving the floating address to its other holder");
                self.stop().await;
            }
        }
        Ok(())
    }

    /// Notices that keepalived has started, ended or frozen, and whether it holds the address.
    async fn supervise(&mut self, address: IpAddr) {
        if self.phase == Phase::Probing {
            return;
        }
        self.silent_ticks += 1;
        if self.keepalived.take_sign_of_life() {
            self.silent_ticks = 0;
            self.phase = Phase::Running;
            self.has_failed_to_start = false;
        }
        let has_ended = self.phase == Phase::Running && !self.keepalived.is_running();
        if has_ended || self.silent_ticks > SILENT_TICKS {
            tracing::warn!(%address, "keepalived has ended or does not respond; starting it again");
            self.has_failed_to_start = self.phase == Phase::Starting;
            self.stop().await;
        } else if self.holds != is_local(address) {
            self.holds = !self.holds;
            self.probe = None;
            self.rival = Rival::default();
            tracing::info!(%address, "{} the floating address", if self.holds { "took" } else { "released" });
        }
    }

    async fn stop(&mut self) {
        self.keepalived.stop().await;
        self.phase = Phase::Probing;
        self.holds = false;
        self.probe = None;
        self.rest_ticks = 0;
    }

    /// Starts keepalived once that cannot make a second holder.
    async fn join(&mut self, around: &Surroundings<'_>, placement: &Placement) -> Result<(), String> {
        let election = around.election;
        check_programs(&around.desired.node.config)?;
        let Some(findings) = self.probe(around, placement)? else { return Ok(()) };
        let hears_holder = findings.router_ids.contains(&election.router_id);
        let unheard_holder = findings.user.or_else(|| reported_rival(around)).filter(|_| !hears_holder);
        self.rival.record(unheard_holder, hears_holder);
        // Only a current map tells whether a provider's address is free, and still the cluster's.
        let can_tell =
            if election.is_providers { around.desired.node.has_leaders_map } else { placement.has_carrier };
        if hears_holder || (can_tell && !self.rival.is_present()) {
            self.set_priority(around).await?;
            self.keepalived.configure(&config::render(election, placement))?;
            self.keepalived.start()?;
            self.phase = Phase::Starting;
            self.silent_ticks = 0;
        }
        Ok(())
    }

    async fn set_priority(&mut self, around: &Surroundings<'_>) -> Result<(), String> {
        let election = around.election;
        let has_successor = election.has_successor();
        let facts = Facts {
            holds: self.holds,
            is_broken: around.gateway_fault.is_some() || self.hook.problem().is_some(),
            is_stopping: around.desired.node.is_stopping,
            // The holder chooses the moment of the move, so that it can prepare for it.
            is_drained: election.is_leaving && (has_successor || !self.holds),
            has_leader: around.desired.node.has_leaders_map,
        };
        let before = self.standing.current;
        let standing = self.standing.update(facts, around.now);
        let steps_down =
            Some(standing) < before && matches!(standing, Standing::Drained | Standing::Stopping);
        if self.holds && steps_down && has_successor {
            handover::defer_new_connections(election.address).await;
        }
        self.keepalived.set_priority(standing.priority(self.holds, election.rank()))
    }

    /// Advances the current probe, and returns its findings when it ends.
    fn probe(
        &mut self,
        around: &Surroundings<'_>,
        placement: &Placement,
    ) -> Result<Option<Findings>, String> {
        if self.rest_ticks > 0 {
            self.rest_ticks -= 1;
            return Ok(None);
        }
        let Election { address, is_providers, .. } = *around.election;
        let mut probe = match self.probe.take() {
            Some(probe) => probe,
            None => Probe::open(address, is_providers, placement, around.interfaces, Audience::Node)?,
        };
        probe.poll();
        if probe.polls >= PROBE_TICKS {
            return Ok(Some(probe.findings));
        }
        self.probe = Some(probe);
        Ok(None)
    }

    fn fitness(&self, now: Mono) -> Fitness {
        match self.standing.current {
            _ if self.standing.is_out_of_touch(now) => Fitness::OutOfTouch,
            Some(Standing::Serving) => Fitness::Serving,
            _ => Fitness::Unfit,
        }
    }

    fn run_hook(&mut self, around: &Surroundings<'_>) -> bool {
        let election = around.election;
        // A member that is cut off takes the address too, and may still reach the provider.
        let down = election.others.iter().filter(|other| other.is_down).count();
        let has_lost_member = std::mem::replace(&mut self.down_members, down) < down;
        let has_lost_rival = self.rival.take_departure();
        let is_contested = self.keepalived.take_contest() || has_lost_member || has_lost_rival;
        self.hook.step(&around.desired.node, election.address, self.holds, is_contested, around.now)
    }

    fn problem(&self, around: &Surroundings<'_>, placement: &Placement) -> Option<String> {
        if !placement.has_carrier {
            return Some(format!("its interface {} is down", placement.interface));
        }
        if self.has_failed_to_start {
            return Some(
                "keepalived does not start: see network/daemon.log in the agent's directory".to_owned(),
            );
        }
        if let Some(rival) = self.rival.lasting(around.election) {
            return Some(format!(
                "{rival} has the address and sends no VRRP here: allow IP protocol 112 between the nodes, or free the address"
            ));
        }
        self.hook.problem().or_else(|| around.gateway_fault.map(str::to_owned))
    }
}

/// The other holder of a provider's address, according to a current map.
fn reported_rival(around: &Surroundings<'_>) -> Option<String> {
    let relies_on_map = around.election.is_providers && around.desired.node.has_leaders_map;
    around
        .election
        .other_holder()
        .filter(|_| relies_on_map)
        .map(|other| format!("the node at {}", other.source))
}

/// Cheaper than listing the interfaces. Binding would prove nothing where `ip_nonlocal_bind` is set.
pub(super) fn is_local(address: IpAddr) -> bool {
    source_towards(address) == Some(address)
}
