//! Where the stable addresses of replicas lead.
//!
//! A task with such an address sees no other. Its packets travel under its own address, and are translated at both ends.

use std::net::Ipv4Addr;

use quorate_proto::agent::{MapEndpoint, MapService};

use super::{address_of, is_started};
use crate::Map;

/// One stable address.
pub(crate) struct Replica<'m> {
    pub(crate) address: Ipv4Addr,
    /// The tasks of its slot that it leads to.
    pub(crate) own: Vec<Ipv4Addr>,
    /// Other replicas, which answer for it while it is replaced on purpose or its machine is lost. A client that has cached
    /// the address then keeps working.
    pub(crate) stand_ins: Vec<Ipv4Addr>,
    /// All tasks of its slot, if the service has other replicas and no update is under way. A connection to any other task is
    /// left over from a stand-in.
    pub(crate) settled: Vec<Ipv4Addr>,
    /// All tasks of the service. They never get a stand-in: a member of a cluster would meet the wrong peer, or itself.
    pub(crate) members: Vec<&'m MapEndpoint>,
}

impl Replica<'_> {
    /// Where it leads for the tasks of other services.
    pub(crate) fn backends(&self) -> &[Ipv4Addr] {
        if self.stand_ins.is_empty() { &self.own } else { &self.stand_ins }
    }
}

/// The stable addresses of a service.
pub(crate) fn of_service(map: &Map, id: u32) -> Vec<Replica<'_>> {
    let Some(service) = map.service(id).filter(|service| !service.replica_addresses.is_empty()) else {
        return Vec::new();
    };
    let tasks: Vec<_> = map.tasks_of(id).collect();
    let slots = service.replica_addresses.iter();
    slots
        .filter_map(|(slot, address)| Some(replica(map, service, &tasks, *slot, address.parse().ok()?)))
        .collect()
}

fn is_out_of_reach(map: &Map, task: &MapEndpoint) -> bool {
    let is_avoided = address_of(map, task).is_some_and(|address| map.unreachable.contains(&address));
    is_avoided || map.peers.get(&task.node).is_some_and(|peer| peer.down)
}

fn replica<'m>(
    map: &Map,
    service: &MapService,
    tasks: &[&'m MapEndpoint],
    slot: u32,
    address: Ipv4Addr,
) -> Replica<'m> {
    let addresses = |wanted: &dyn Fn(&MapEndpoint) -> bool| -> Vec<Ipv4Addr> {
        tasks.iter().filter(|task| wanted(task)).filter_map(|task| address_of(map, task)).collect()
    };
    let ready = addresses(&|task| task.slot == slot && task.ready);
    let is_ready = !ready.is_empty();
    let mut own =
        if is_ready { ready } else { addresses(&|task| task.slot == slot && is_started(map, task)) };
    let is_stopping = own.is_empty() && tasks.iter().any(|task| task.slot == slot && !task.primary);
    // A refusal sends a client that has cached the address to its next one, without a timeout.
    own.retain(|task| !map.unreachable.contains(task));
    let has_lost_node = tasks.iter().any(|task| task.slot == slot && is_out_of_reach(map, task));
    // After a crash of the task alone nobody stands in, so that whoever watches the replica notices.
    let is_replaced = !is_ready && (service.updating || is_stopping || has_lost_node);
    if is_replaced && !service.replicas_have_data {
        let stand_ins = addresses(&|task| task.ready);
        return Replica { address, own, stand_ins, settled: Vec::new(), members: tasks.to_vec() };
    }
    let is_settled = is_ready && !service.updating && service.replica_addresses.len() > 1;
    let settled = addresses(&|task| is_settled && task.slot == slot);
    Replica { address, own, stand_ins: Vec::new(), settled, members: Vec::new() }
}
