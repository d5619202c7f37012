//! Withdraws the tasks behind failing tunnels from this node's copy of the map.
//!
//! Virtual addresses, ingress ports, names and the gateway are all planned from that copy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use quorate_base::Mono;
use quorate_proto::agent::MapEndpoint;

use crate::{Fault, Faults, Map};

/// How long the tasks of a lost node stay the last choice after it has returned.
const PROBATION: Duration = Duration::from_secs(10);

/// The nodes that were down behind a dead tunnel, each with the time of its return.
///
/// Such a node may have rebooted. Its tasks count as ready from its registration until its first report, and then restart.
#[derive(Default)]
pub(crate) struct Probation(BTreeMap<u32, Option<Mono>>);

impl Probation {
    /// Follows [`apply`], so that a returned node is preferred to one with a failing tunnel.
    pub(crate) fn apply(&mut self, map: &mut Map, now: Mono) {
        let is_down = |node: u32| map.peers.get(&node).is_some_and(|peer| peer.down);
        self.0.extend(map.dead_tunnels.iter().filter(|node| is_down(**node)).map(|node| (*node, None)));
        self.0.retain(|node, returned| is_down(*node) || now.since(*returned.get_or_insert(now)) < PROBATION);
        // The lesser fault leaves the addresses of replicas with data open to their peers.
        let returned: Faults =
            self.0.keys().filter(|node| !is_down(**node)).map(|node| (*node, Fault::DropsLarge)).collect();
        withdraw(map, &returned);
        let tasks = super::members(returned.keys().flat_map(|node| map.tasks_on(*node)));
        let covered: Vec<Ipv4Addr> =
            tasks.filter(|(_, task)| needs_stand_in(map, task)).map(|(address, _)| address).collect();
        map.unreachable.extend(covered);
    }
}

fn needs_stand_in(map: &Map, task: &MapEndpoint) -> bool {
    let has_own_data = map.service(task.service).is_some_and(|service| service.replicas_have_data);
    !task.ready && !has_own_data && map.tasks_of(task.service).any(|other| other.ready)
}

/// Leaves each service the ready tasks with the best tunnels, however bad those are.
pub(crate) fn apply(map: &mut Map, faults: &Faults) {
    map.dead_tunnels =
        faults.iter().filter(|(_, fault)| **fault == Fault::Dead).map(|(node, _)| *node).collect();
    withdraw(map, faults);
}

fn withdraw(map: &mut Map, faults: &Faults) {
    let affected: BTreeSet<u32> =
        faults.keys().flat_map(|node| map.tasks_on(*node)).map(|task| task.service).collect();
    for service in affected {
        for (id, task) in avoidable(map, faults, service) {
            if fault_of(&task, faults) == Some(Fault::Dead)
                && let Ok(address) = task.address.parse::<Ipv4Addr>()
            {
                map.unreachable.insert(address);
            }
            map.set_endpoint(id, Some(MapEndpoint { ready: false, ..task }));
        }
    }
}

/// The faults of the nodes that should be reachable.
pub(crate) fn unexpected(map: &Map, mut faults: Faults) -> Faults {
    faults.retain(|node, _| map.peers.get(node).is_some_and(|peer| !peer.down));
    faults
}

fn avoidable(map: &Map, faults: &Faults, service: u32) -> Vec<(u64, MapEndpoint)> {
    let tasks = map.task_ids_of(service).filter_map(|id| Some((id, map.endpoint(id)?)));
    let ready: Vec<_> = tasks.filter(|(_, task)| task.ready).collect();
    let best = ready.iter().map(|(_, task)| fault_of(task, faults)).min().flatten();
    let (kept, mut worse): (Vec<_>, Vec<_>) =
        ready.into_iter().partition(|(_, task)| fault_of(task, faults) == best);
    // During an update, a port may exist in only one version.
    let served: BTreeSet<_> = kept.into_iter().flat_map(|(_, task)| ports(task)).collect();
    worse.retain(|&(_, task)| ports(task).all(|port| served.contains(&port)));
    worse.into_iter().map(|(id, task)| (id, task.clone())).collect()
}

/// A task without an overlay address is not reached through the tunnel.
fn fault_of(task: &MapEndpoint, faults: &Faults) -> Option<Fault> {
    faults.get(&task.node).copied().filter(|_| !task.address.is_empty())
}

/// What routes and ingress ports select a task's ports by.
fn ports(task: &MapEndpoint) -> impl Iterator<Item = (&str, u32, bool)> {
    task.ports.iter().map(|port| (port.name.as_str(), port.ingress, port.udp))
}
