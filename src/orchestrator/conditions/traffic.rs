//! Tasks that count as ready, but fail the requests of visitors. Only the gateways see that.

use std::collections::BTreeMap;

use quorate_state::{State, network::NodeGateway, pb::ServiceRecord};
use quorate_wire::common::TrafficFault;

use super::{Condition, Severity, command, routes};

/// The worst report on each job, by namespace and name, with the name of its gateway's node.
pub(super) struct Traffic<'a>(BTreeMap<(&'a str, &'a str), (&'a str, &'a TrafficFault)>);

impl<'a> Traffic<'a> {
    /// A gateway that does not work says nothing about the tasks.
    pub(super) fn new(view: &'a State, gateways: &[NodeGateway<'a>]) -> Self {
        let mut worst = BTreeMap::new();
        for node in gateways.iter().filter(|gateway| gateway.works()).map(|gateway| gateway.node) {
            for fault in view.network_peer(node.id).into_iter().flat_map(|peer| &peer.traffic_faults) {
                let report = (node.name.as_str(), fault);
                let known = worst.entry((fault.namespace.as_str(), fault.job.as_str())).or_insert(report);
                if weight(fault) > weight(known.1) {
                    *known = report;
                }
            }
        }
        Self(worst)
    }

    /// It does not fail `up`: errors can be the application's intent, and a report outlasts its tasks by a moment.
    pub(super) fn of_service(&self, service: &ServiceRecord) -> Option<Condition> {
        let &(node, fault) = self.0.get(&(service.namespace.as_str(), service.name.as_str()))?;
        let route = service.routes.iter().find(|route| route.port != 0 && !route.retired)?;
        let (reason, failing, what) = if fault.silent > 0 {
            ("no-response", fault.silent, "no response")
        } else {
            ("error-responses", fault.erring, "repeated errors (5xx)")
        };
        let message =
            format!("the gateway on {node} gets {what} from {failing} of {} ready tasks", fault.tasks);
        let remedy =
            format!("read their output: {}", command(&service.namespace, &format!("logs {}", service.name)));
        let severity = if serves_nobody(fault) { Severity::Down } else { Severity::Degraded };
        Some(Condition::new(severity, reason, routes::subject(route), message, remedy).of_kind("traffic"))
    }
}

fn serves_nobody(fault: &TrafficFault) -> bool {
    fault.silent > 0 && fault.silent.saturating_add(fault.erring) >= fault.tasks
}

fn weight(fault: &TrafficFault) -> (bool, u32, u32) {
    (serves_nobody(fault), fault.silent, fault.erring)
}
