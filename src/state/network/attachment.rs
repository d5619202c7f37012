//! The address and ports that a task holds from its assignment until it ends.

use std::collections::BTreeSet;

use quorate_model::{JobId, JobSpec, NodeId, Port, RuntimeKind, Task};
use quorate_proto::common::TaskPort;

use super::{
    Attachment, claims, networks,
    peers::{address_pool, node_key},
    replicas,
    settings::port_pool,
};
use crate::{
    Resource, State,
    pb::{NetworkAttachment, NetworkClaim, ServiceRecord},
};

impl Resource for NetworkAttachment {
    const KIND: u32 = 44;

    fn key(&self) -> String {
        format!("{}{:016x}", node_key(self.node), self.task)
    }
}

fn dynamic_key(number: u32, node: NodeId) -> String {
    claims::dynamic_prefix(number) + &node_key(node.0)
}

/// What a task needs from its node. The default is nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct NetworkNeed {
    /// Whether it gets an address in the overlay.
    pub address: bool,
    /// The number of dynamic host ports, which are allocated as one block.
    ports: u32,
}

/// An attachment that has been checked but not stored.
#[derive(Default)]
pub(crate) struct Allocation {
    attachment: Option<NetworkAttachment>,
    dynamic: std::ops::Range<u32>,
    slot: u32,
}

/// A spec's ports, without the numbers that the cluster chooses.
#[must_use]
pub fn declared_ports(spec: &JobSpec) -> Vec<TaskPort> {
    let ports = spec.ports.iter().map(|(name, port)| {
        let (ingress, host) = if port.is_ingress() { (port.host, None) } else { (None, port.host) };
        TaskPort {
            name: name.to_string(),
            container: port.container.into(),
            count: port.options.count.max(1),
            udp: port.udp,
            host: if spec.shares_node_network() { port.container } else { host.unwrap_or(0) }.into(),
            host_ip: port.host_ip().filter(|_| !port.is_ingress()).unwrap_or_default().to_owned(),
            ingress: ingress.unwrap_or(0).into(),
            ingress_ip: String::new(),
        }
    });
    ports.collect()
}

fn has_interface(spec: &JobSpec, service: Option<&ServiceRecord>) -> bool {
    service.is_some_and(|service| networks::joined(spec, service.joins_default).next().is_some())
        && !spec.shares_node_network()
}

fn is_dynamic_host(port: &Port) -> bool {
    port.is_dynamic() && !port.is_ingress()
}

/// Whether bridge mode reaches the port through the loopback interface. A route may be added to any TCP port while the
/// task runs.
fn is_proxied(port: &Port) -> bool {
    port.is_ingress() || (port.host.is_none() && !port.udp && port.options.count <= 1)
}

impl State {
    /// What a task holds, if anything.
    #[must_use]
    pub fn attachment(&self, task: &Task) -> Option<&Attachment> {
        self.attachments.get(task.node?, task.id)
    }

    /// The same in its stored form.
    #[must_use]
    pub fn attachment_record(&self, task: &Task) -> Option<NetworkAttachment> {
        Some(self.attachment(task)?.record(task.node?))
    }

    /// The attachments of all tasks.
    pub fn attachments(&self) -> impl Iterator<Item = &Attachment> {
        self.attachments.all().map(|(_, attachment)| attachment)
    }

    /// The attachments of a node's tasks.
    pub fn attachments_on(&self, node: NodeId) -> impl Iterator<Item = &Attachment> {
        self.attachments.on(node).iter()
    }

    /// The dynamic host ports on a node, each with whether it is UDP.
    pub(crate) fn dynamic_ports_on(&self, node: NodeId) -> impl Iterator<Item = (u16, bool)> {
        let ports = self.attachments_on(node).flat_map(Attachment::ports);
        ports
            .filter(move |port| port.host != 0 && claims::is_claimed(self, &dynamic_key(port.host, node)))
            .flat_map(|port| (port.host..port.host + port.count).map(|number| (number as u16, port.udp)))
    }

    /// What a task of a job's `spec` needs.
    #[must_use]
    pub fn network_need(&self, job: JobId, spec: &JobSpec) -> NetworkNeed {
        let settings = self.network_settings();
        let attached = settings.is_enabled()
            && spec.has_runtime(RuntimeKind::Docker)
            && has_interface(spec, self.job(job).and_then(|job| self.service(job)));
        let dynamic = spec.ports.values().filter(|port| self.gets_host_port(port, attached));
        NetworkNeed {
            address: attached && settings.is_overlay(),
            ports: dynamic.map(|port| port.options.count.max(1)).sum(),
        }
    }

    fn gets_host_port(&self, port: &Port, attached: bool) -> bool {
        is_dynamic_host(port) || (attached && is_proxied(port) && self.network_settings().is_bridge())
    }

    /// Why a node cannot take one more task with this need.
    #[must_use]
    pub fn network_obstacle(&self, need: NetworkNeed, node: NodeId) -> Option<String> {
        if need.address {
            if let Some(problem) = self.overlay_problem(node) {
                return Some(problem);
            }
            let size = address_pool(self, node).map_or(0, |pool| pool.size);
            if self.active_task_count(node) >= size && self.free_address(node).is_none() {
                return Some(format!("all {size} task addresses of the node's subnet are in use"));
            }
        }
        (need.ports > 0 && self.free_ports(node, need.ports, BTreeSet::new()).is_none()).then(|| {
            format!("not enough dynamic ports are free in {}", self.network_settings().dynamic_ports)
        })
    }

    fn free_address(&self, node: NodeId) -> Option<u32> {
        let pool = address_pool(self, node)?;
        let mut used: Vec<u32> = self.attachments_on(node).map(|attachment| attachment.address).collect();
        used.sort_unstable();
        pool.find(self, 1, &|address| used.binary_search(&address).is_ok())
    }

    fn free_ports(&self, node: NodeId, count: u32, mut used: BTreeSet<u32>) -> Option<u32> {
        // In bridge mode, all nodes are one machine.
        let nodes = if self.network_settings().is_bridge() {
            self.nodes().map(|n| n.id).collect()
        } else {
            vec![node]
        };
        used.extend(
            nodes.into_iter().flat_map(|node| self.host_ports_on(node)).map(|(number, _)| u32::from(number)),
        );
        port_pool(self)
            .find(self, count, &|number| used.contains(&number) || claims::is_reserved(self, number))
    }

    /// Chooses what a task gets on a node; `None` if the node cannot provide it.
    pub(crate) fn allocate_network(&self, task: &Task, node: NodeId) -> Option<Allocation> {
        let job = self.job(task.job)?;
        let spec = job.specs.get(&task.version)?;
        let service = self.service(job);
        let need = self.network_need(job.id, spec);
        if service.is_none() && need.ports == 0 {
            return Some(Allocation::default());
        }
        // A simulated task takes an address if there is one.
        let address = if has_interface(spec, service) { self.free_address(node) } else { None };
        if need.address && (address.is_none() || self.overlay_problem(node).is_some()) {
            return None;
        }
        let fixed = spec.host_ports().map(|(number, _)| number.into()).collect();
        let first = if need.ports == 0 { 0 } else { self.free_ports(node, need.ports, fixed)? };
        let attachment = NetworkAttachment {
            node: node.0,
            task: task.id.0,
            address: address.unwrap_or(0),
            networks: networks::memberships(self, spec, service.is_some_and(|service| service.joins_default)),
            ports: self.resolve_ports(spec, service, first),
            replica_address: service
                .filter(|_| need.address)
                .and_then(|service| replicas::address(self, spec, service, task.slot))
                .unwrap_or(0),
        };
        Some(Allocation {
            attachment: Some(attachment),
            dynamic: first..first + need.ports,
            slot: task.slot.0,
        })
    }

    /// A task's ports, with dynamic host ports numbered from `next`.
    fn resolve_ports(&self, spec: &JobSpec, service: Option<&ServiceRecord>, mut next: u32) -> Vec<TaskPort> {
        let attached = spec.has_runtime(RuntimeKind::Docker) && has_interface(spec, service);
        let mut ports = declared_ports(spec);
        for (out, port) in ports.iter_mut().zip(spec.ports.values()) {
            if port.is_ingress() && port.is_dynamic() {
                let mut chosen =
                    service.iter().flat_map(|service| &service.ingress).filter(|one| one.dynamic);
                let chosen =
                    chosen.find(|one| (&one.name, one.count, one.udp) == (&out.name, out.count, out.udp));
                out.ingress = chosen.map_or(0, |one| one.port);
            }
            if self.gets_host_port(port, attached) {
                out.host = next;
                next += out.count;
                if !is_dynamic_host(port) {
                    "127.0.0.1".clone_into(&mut out.host_ip);
                } else if spec.shares_node_network() {
                    out.container = out.host;
                }
            }
        }
        ports
    }

    /// Stores the allocation of a task of `job`.
    pub(crate) fn attach_network(&mut self, job: JobId, allocation: Allocation) {
        let Allocation { attachment: Some(attachment), dynamic, slot } = allocation else { return };
        if attachment.replica_address != 0 {
            replicas::keep(self, job, slot, attachment.replica_address);
        }
        let node = NodeId(attachment.node);
        if let Some(pool) = address_pool(self, node).filter(|_| attachment.address != 0) {
            pool.advance(self, attachment.address);
        }
        if !dynamic.is_empty() {
            port_pool(self).advance(self, dynamic.end - 1);
        }
        for number in dynamic {
            self.put_unwatched(NetworkClaim { key: dynamic_key(number, node), job: job.0 });
        }
        let revision = self.applied().index;
        self.attachments.insert(attachment, revision);
    }

    /// Releases what a task holds.
    pub(crate) fn detach_network(&mut self, task: &Task) {
        let (Some(node), Some(spec)) = (task.node, self.spec_of(task).cloned()) else { return };
        let Some(attachment) = self.attachments.remove(node, task.id) else { return };
        for (held, port) in attachment.ports().iter().zip(spec.ports.values()) {
            if held.host != 0 && self.gets_host_port(port, !spec.shares_node_network()) {
                for number in held.host..held.host + held.count {
                    self.delete_unwatched::<NetworkClaim>(&dynamic_key(number, node));
                }
            }
        }
    }
}
