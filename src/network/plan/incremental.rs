//! Keeps the plan current by planning only the services and ports that have changed.
//!
//! The results equal those of [`ports::plan`] and [`rules::plan`]. Nothing is stored per service: its old part is planned
//! again from the old inputs, which are cheap to keep.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::losses::Losses;
use super::merged::Merged;
use super::ports::{self, Claim, Port, Ports, Target};
use super::reach::Host;
use super::ruleset::Ruleset;
use super::{Topology, rules};
use crate::Desired;
use crate::map::differences;

/// The ports that the map asks for.
#[derive(Default)]
pub(crate) struct PortPlanner {
    planned: Desired,
    node: Option<u32>,
    claims: BTreeMap<Claim, Target>,
    ports: Ports,
}

impl PortPlanner {
    pub(crate) fn update(&mut self, desired: &Desired) -> Ports {
        let before = std::mem::replace(&mut self.planned, desired.clone());
        let old_node = std::mem::replace(&mut self.node, desired.node_id());
        let concerns_all = self.node != old_node || desired.listen() != before.listen();
        let mut touched = BTreeSet::new();
        for id in desired.map.changed_services(&before.map, concerns_all) {
            let old = ports::claims(&before, old_node, id);
            let new = ports::claims(desired, self.node, id);
            if old != new {
                touched.extend(old.keys().chain(new.keys()).map(|claim| claim.port));
                old.keys().for_each(|claim| drop(self.claims.remove(claim)));
                self.claims.extend(new);
            }
        }
        for port in touched {
            match self.claims.range(Claim::all_on(port)).next_back() {
                Some((_, target)) => drop(self.ports.insert(port, target.clone())),
                None => drop(self.ports.remove(&port)),
            }
        }
        self.ports.clone()
    }
}

/// Everything that the rules are planned from.
#[derive(Clone)]
pub(crate) struct Inputs {
    pub(crate) topology: Arc<Topology>,
    pub(crate) desired: Desired,
    pub(crate) ports: Ports,
    pub(crate) host: Host,
}

impl Inputs {
    pub(super) fn has_same_base(&self, other: &Self) -> bool {
        self.topology == other.topology
            && self.host == other.host
            && self.desired.node == other.desired.node
            && self.desired.map.head == other.desired.map.head
            && self.desired.map.peers == other.desired.map.peers
            && Losses::of(&self.desired.map) == Losses::of(&other.desired.map)
    }

    fn service(&self, id: u32) -> Ruleset {
        let mut part = Ruleset::default();
        rules::service(&mut part, self.topology.node, &self.desired.map, id);
        part
    }

    fn port(&self, port: Port) -> Ruleset {
        let mut part = Ruleset::default();
        if let Some(target) = self.ports.get(&port) {
            rules::published(&mut part, self.topology.task_range, port, target);
        }
        part
    }
}

/// The nftables table.
#[derive(Default)]
pub(crate) struct RulePlanner {
    planned: Option<Inputs>,
    base: Ruleset,
    table: Merged,
}

impl RulePlanner {
    pub(crate) fn update(&mut self, now: &Inputs) -> &mut Merged {
        let planned = self.planned.replace(now.clone());
        if planned.as_ref().is_none_or(|before| !now.has_same_base(before)) {
            let base = rules::base(&now.topology, &now.desired, &now.host);
            self.table.replace(&self.base, &base);
            self.base = base;
        }
        let before = planned.unwrap_or_else(|| Inputs {
            desired: Desired::default(),
            ports: Ports::new(),
            ..now.clone()
        });
        let is_other_node = now.topology.node != before.topology.node;
        for id in now.desired.map.changed_services(&before.desired.map, is_other_node) {
            self.table.replace(&before.service(id), &now.service(id));
        }
        let mut ports: BTreeSet<Port> =
            differences(&before.ports, &now.ports).map(|(port, ..)| *port).collect();
        if now.topology.task_range != before.topology.task_range {
            ports.extend(now.ports.keys());
        }
        for port in ports {
            self.table.replace(&before.port(port), &now.port(port));
        }
        &mut self.table
    }
}
