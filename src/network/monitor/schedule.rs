//! Decides which peers are probed in each tick, within a budget that does not depend on their number.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use super::path::{Path, Probe, Response};
use crate::plan::{Topology, gateway_of};
use crate::{Fault, Faults};

pub(crate) const TICK: Duration = Duration::from_millis(200);
/// The most routine probes of a tick, and the most repeated ones.
pub(crate) const MAX_PROBES: usize = 48;
/// The ticks between two turns of a peer, if the budget allows.
const MIN_PERIOD: usize = 3;
/// About as many ticks pass between the probes of a working tunnel that no task uses.
const IDLE_PERIOD: usize = 25;

#[derive(Default)]
pub(crate) struct Schedule {
    /// Each peer's node ID and path, by its overlay address.
    peers: BTreeMap<Ipv4Addr, (u32, Path)>,
    /// The nodes to which there is no tunnel to probe.
    unlinked: Vec<u32>,
    mtu: u32,
    ticks: usize,
}

impl Schedule {
    /// Follows the topology. A path that starts anew does so with its entry in `known`.
    pub(crate) fn update(&mut self, topology: &Topology, known: &Faults) {
        let mut old = std::mem::take(&mut self.peers);
        for peer in &topology.peers {
            let address = gateway_of(peer.subnet);
            let kept =
                old.remove(&address).filter(|(node, _)| *node == peer.node && self.mtu == topology.mtu);
            let fresh = || (peer.node, Path::new(topology.mtu, known.get(&peer.node).copied()));
            self.peers.insert(address, kept.unwrap_or_else(fresh));
        }
        self.unlinked.clone_from(&topology.unlinked);
        self.mtu = topology.mtu;
    }

    /// The probes of the next tick. `is_used` says whether tasks depend on the tunnel to a node.
    pub(crate) fn tick(&mut self, is_used: impl Fn(u32) -> bool) -> Vec<(Ipv4Addr, Probe)> {
        self.ticks = self.ticks.wrapping_add(1);
        // Idle peers count too. That also bounds what a node receives when all others use it.
        let period = self.peers.len().div_ceil(MAX_PROBES).max(MIN_PERIOD);
        let idle_period = IDLE_PERIOD.next_multiple_of(period);
        let mut probes = Vec::new();
        let mut suspects = Vec::new();
        for (index, (address, (node, path))) in self.peers.iter_mut().enumerate() {
            let phase = self.ticks.wrapping_add(index);
            let is_due = phase.is_multiple_of(period)
                && (phase.is_multiple_of(idle_period) || path.fault().is_some() || is_used(*node));
            if is_due {
                probes.push((*address, path.next_probe()));
            } else if path.suspicion() > 0 {
                suspects.push((*address, path));
            }
        }
        // Those nearest to a verdict come first, which makes room for the rest.
        suspects.sort_by_key(|(_, path)| Reverse(path.suspicion()));
        probes.extend(
            suspects.into_iter().take(MAX_PROBES).map(|(address, path)| (address, path.next_probe())),
        );
        probes
    }

    pub(crate) fn record(&mut self, peer: Ipv4Addr, response: Response) {
        if let Some((_, path)) = self.peers.get_mut(&peer) {
            path.record(response);
        }
    }

    pub(crate) fn faults(&self) -> Faults {
        let failing = self.peers.values().filter_map(|(node, path)| Some((*node, path.fault()?)));
        failing.chain(self.unlinked.iter().map(|node| (*node, Fault::Dead))).collect()
    }
}
