//! Published ports that lead nowhere, or that nodes could not open. A host port that is taken fails its task instead.

use std::net::IpAddr;

use quorate_model::{JobSpec, Name, NodeStatus, explain::abbreviate, recorded::ports::ClosedPort};
use quorate_state::{State, access::Permission};
use quorate_wire::{api::ServiceVerdict, common::IngressPort};

use super::{Condition, Service, Severity, Stack, routes::unserved};

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let mut reports = None;
    let mut all = Vec::new();
    for service in stack.active() {
        all.extend(abandoned(stack, service));
        let record = stack.view.service(service.job);
        let Some(record) = record.filter(|one| !one.ingress.is_empty()) else {
            continue;
        };
        let reports = &*reports.get_or_insert_with(|| Reports::of(stack.view));
        let published = record.ingress.iter().filter_map(|port| reports.ingress(port));
        all.extend(published.map(|condition| condition.of(service)));
    }
    all
}

/// The name of the first port that a long-running service publishes.
pub(super) fn published_port(spec: &JobSpec) -> Option<&Name> {
    let (name, _) = spec.ports.iter().find(|(_, port)| port.is_ingress() || port.host.is_some())?;
    (!spec.kind.is_batch()).then_some(name)
}

/// A server that exits with 0 has not failed, but its port is dead all the same.
fn abandoned(stack: &Stack<'_>, service: &Service<'_>) -> Option<Condition> {
    let name = published_port(service.spec)?;
    let has_exited = service.status.verdict() == ServiceVerdict::Completed;
    has_exited.then(|| unserved(stack, service, &format!("port {name}")))?
}

/// What the ready nodes say about their ports.
struct Reports<'a> {
    /// The number of nodes that forward traffic.
    nodes: usize,
    /// Each with the name of its node.
    closed: Vec<(&'a str, ClosedPort<'a>)>,
}

impl<'a> Reports<'a> {
    fn of(view: &'a State) -> Self {
        let mut reports = Self { nodes: 0, closed: Vec::new() };
        let closed_ports = view.closed_ports();
        let ready = view.nodes().filter(|node| node.status == NodeStatus::Ready);
        // In bridge mode, a node becomes a peer only once it has something to report.
        let is_bridge = view.network_settings().is_bridge();
        for node in ready.filter(|node| is_bridge || view.network_peer(node.id).is_some()) {
            reports.nodes += 1;
            let closed = closed_ports.of(node.id).into_iter();
            reports.closed.extend(closed.map(|port| (node.name.as_str(), port)));
        }
        reports
    }

    fn ingress(&self, port: &IngressPort) -> Option<Condition> {
        let numbers = port.port..port.port + port.count;
        let condition = self.condition(
            format!("port {}/{}", port.port, if port.udp { "udp" } else { "tcp" }),
            "stop the program that uses the port there, or publish another",
            |closed| !closed.is_gateway && closed.udp == port.udp && numbers.contains(&closed.number),
        )?;
        // Every node tries to listen on the address, but only the one that has it can.
        let is_on_one_node =
            port.host_ip.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback() && !ip.is_unspecified());
        (!is_on_one_node || condition.severity == Severity::Down).then_some(condition)
    }

    fn condition(
        &self,
        subject: String,
        remedy: &str,
        is_meant: impl Fn(&ClosedPort<'_>) -> bool,
    ) -> Option<Condition> {
        let closed = || self.closed.iter().filter(|(_, port)| is_meant(port));
        let (_, first) = closed().next()?;
        let mut nodes: Vec<String> = closed().map(|(node, _)| (*node).to_owned()).collect();
        nodes.dedup();
        let message = format!("it is not open on {}: {}", abbreviate(&nodes), first.cause);
        let is_closed_everywhere = nodes.len() >= self.nodes;
        let severity = if is_closed_everywhere { Severity::Down } else { Severity::Degraded };
        let condition = Condition::new(severity, "not-open", subject, message, remedy);
        Some(Condition { is_blocking: is_closed_everywhere, ..condition }.needs(Permission::ReadNetwork))
    }
}
