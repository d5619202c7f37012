//! Withdraws the tasks behind failing tunnels from this node's copy of the map.
//!
//! Virtual addresses, ingress ports, names and the gateway are all planned from that copy.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use quorate_proto::agent::MapEndpoint;

use crate::{Fault, Faults, Map};

/// Leaves each service the ready tasks with the best tunnels, however bad those are.
pub(crate) fn apply(map: &mut Map, faults: &Faults) {
    map.dead_tunnels =
        faults.iter().filter(|(_, fault)| **fault == Fault::Dead).map(|(node, _)| *node).collect();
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
