//! Gateways that do not serve. [`quorate_state::State::gateways`] decides which those are.

use quorate_model::explain::abbreviate;
use quorate_state::{
    access::Permission,
    network::{GatewayFault, NodeGateway},
};

use super::{Condition, Severity};

/// What the faults of all gateways mean for the visitors of one port.
pub(super) fn of_port(gateways: &[NodeGateway<'_>], port: u32) -> Option<Condition> {
    let faults: Vec<_> = gateways.iter().filter_map(|one| Some((one.node, one.fault_on(port)?))).collect();
    let is_served = faults.len() < gateways.len();
    let failure = faults.iter().find(|(_, fault)| is_failure(fault));
    // A node that is down or has no gateway matters only if no other one serves.
    let &(_, cause) = failure.or_else(|| faults.first().filter(|_| !is_served))?;
    let alike = faults.iter().filter(|(_, fault)| *fault == cause);
    let nodes = abbreviate(&alike.map(|(node, _)| node.name.to_string()).collect::<Vec<_>>());
    let message = match cause {
        GatewayFault::Port { cause, .. } => format!("it is not open on {nodes}: {cause}"),
        _ => format!("no gateway serves it on {nodes}: {cause}"),
    };
    let severity = if is_served { Severity::Degraded } else { Severity::Down };
    let condition = condition(severity, format!("gateway port {port}"), &message, cause);
    // While the site is served, the alert of the node says it all.
    Some(Condition { is_blocking: !is_served && failure.is_some(), is_quiet: is_served, ..condition })
}

/// The condition of one gateway that should serve.
pub(crate) fn of_node(gateway: &NodeGateway<'_>) -> Option<Condition> {
    let fault = gateway.fault().filter(|fault| is_failure(fault))?;
    let message = format!("its gateway does not work: {fault}");
    let condition = condition(Severity::Degraded, format!("node {}", gateway.node.name), &message, fault);
    // The alert tunnel-failed covers a node that is cut off.
    Some(Condition { is_quiet: *fault == GatewayFault::CutOff, ..condition })
}

fn is_failure(fault: &GatewayFault) -> bool {
    !matches!(fault, GatewayFault::NodeDown | GatewayFault::Absent(_))
}

fn condition(severity: Severity, subject: String, message: &str, fault: &GatewayFault) -> Condition {
    let (reason, remedy) = match fault {
        GatewayFault::Port { .. } => {
            ("not-open", "free the port there, or choose another with quorate network configure")
        }
        GatewayFault::NodeDown => ("no-gateway", "bring a node back; see quorate node ls"),
        _ => ("no-gateway", "run quorate doctor there; see quorate network status"),
    };
    Condition::new(severity, reason, subject, message, remedy).of_kind("port").needs(Permission::ReadNetwork)
}
