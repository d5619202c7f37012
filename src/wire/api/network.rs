//! Networks and services as clients see them.

use prost::Message as _;
use quorate_base::time::Timestamp;
use quorate_model::{JobId, Node, NodeStatus};
use quorate_state::{
    State,
    network::{FailingTunnels, address_text},
    pb::{NetworkRecord, ServiceRecord},
};

use super::{
    HIDDEN,
    size::{ByteBudget, MAX_ITEMS_BYTES},
};
use crate::{
    agent::endpoint,
    common::{HttpRoute, timestamp},
    generated::api as pb,
};

/// A network without its jobs.
#[must_use]
pub fn network(record: &NetworkRecord) -> pb::Network {
    pb::Network {
        namespace: record.namespace.clone(),
        name: record.name.clone(),
        internal: record.internal,
        labels: record.labels.clone(),
        create_time: (record.created_ms > 0).then(|| timestamp(Timestamp::from_millis(record.created_ms))),
        jobs: Vec::new(),
    }
}

/// A route without the values of its request headers, which may be credentials. The job's spec has them.
#[must_use]
pub fn shown_route(route: &HttpRoute) -> HttpRoute {
    let mut shown = route.clone();
    let values = shown.rules.iter_mut().flat_map(|rule| rule.request_headers.values_mut());
    values.for_each(|value| HIDDEN.clone_into(value));
    shown
}

/// A service without its endpoints and labels.
#[must_use]
pub fn bare_service(record: &ServiceRecord) -> pb::Service {
    pb::Service {
        namespace: record.namespace.clone(),
        name: record.name.clone(),
        vip: address_text(record.vip),
        networks: record.networks.clone(),
        ingress: record.ingress.clone(),
        routes: record.routes.iter().map(shown_route).collect(),
        ..pb::Service::default()
    }
}

/// A service with the endpoints that fit in a message.
#[must_use]
pub fn service(state: &State, record: &ServiceRecord) -> pb::Service {
    let endpoints = state.tasks_of(JobId(record.job)).filter_map(|task| {
        let endpoint = endpoint(state, task.id.0)?;
        let node = state.node(task.node?)?;
        Some(pb::ServiceEndpoint {
            task: task.id.to_string(),
            slot: endpoint.slot,
            node: node.name.to_string(),
            node_address: node_address(state, node),
            address: endpoint.address,
            ready: endpoint.ready,
            ports: endpoint.ports,
        })
    });
    let labels = state.job(JobId(record.job)).and_then(|job| job.spec()).map(|spec| spec.labels.clone());
    let mut shown = pb::Service { labels: labels.unwrap_or_default(), ..bare_service(record) };
    shown.labels.retain(|key, _| !quorate_model::network::is_confidential_label(key));
    let mut budget = ByteBudget::new(MAX_ITEMS_BYTES.saturating_sub(shown.encoded_len()));
    for endpoint in endpoints {
        if budget.admit(&endpoint) {
            shown.endpoints.push(endpoint);
        } else {
            shown.omitted_endpoints += 1;
        }
    }
    shown
}

fn node_address(state: &State, node: &Node) -> String {
    if state.network_settings().is_bridge() {
        return "127.0.0.1".to_owned();
    }
    state.network_peer(node.id).map(|peer| peer.address.clone()).unwrap_or_default()
}

/// A node's part in the data plane.
#[must_use]
pub fn network_node(state: &State, node: &Node, tunnels: &FailingTunnels<'_>) -> pb::NetworkNode {
    let mut warnings = state.network_peer(node.id).map(|peer| peer.warnings.clone()).unwrap_or_default();
    warnings.extend(tunnels.warning(node.id));
    let addresses = state.attachments_on(node.id).filter(|attachment| attachment.address != 0).count();
    pb::NetworkNode {
        name: node.name.to_string(),
        address: node_address(state, node),
        subnet: state.network_peer(node.id).map(|peer| state.subnet_text(peer)).unwrap_or_default(),
        problem: state
            .overlay_problem(node.id)
            .filter(|_| state.network_settings().is_overlay())
            .unwrap_or_default(),
        down: node.status == NodeStatus::Down,
        addresses: u32::try_from(addresses).unwrap_or(u32::MAX),
        warnings,
        unreachable_peers: tunnels.peers(node.id),
    }
}
