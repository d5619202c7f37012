//! The routes of `GetGateway`, and why their requests fail.

use std::collections::BTreeMap;

use prost::Message as _;
use quorate_model::network::gateway_version;
use quorate_orchestrator::conditions::routes::{authentication_problem, targets};
use quorate_state::{State, pb::ServiceRecord};
use quorate_wire::{
    api::{GatewayRoute, shown_route},
    common::HttpRoute,
};

use crate::api::common::route_rules::{features, outdated_nodes};

/// Leaves room for the certificates within the 4 MiB that clients accept.
const MAX_BYTES: usize = 2 << 20;

/// The routes that fit in a response, and the number of all.
pub(super) fn list(view: &State, namespace: &str) -> (Vec<GatewayRoute>, u32) {
    let prefix = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
    let mut all = Vec::new();
    for service in view.list::<ServiceRecord>(&prefix) {
        all.extend(service.routes.iter().map(|route| (service, route)));
    }
    all.sort_by_key(|&(_, route)| route.selector());
    let mut outdated = BTreeMap::new();
    let mut bytes = 0;
    let described = all.iter().map(|(service, route)| {
        let version = gateway_version(&service.routes);
        let nodes = outdated.entry(version).or_insert_with(|| outdated_nodes(view, version));
        describe(view, service, route, nodes.as_deref())
    });
    let fitting = described.take_while(|route| {
        bytes += route.encoded_len();
        bytes <= MAX_BYTES
    });
    (fitting.collect(), u32::try_from(all.len()).unwrap_or(u32::MAX))
}

fn describe(
    view: &State,
    service: &ServiceRecord,
    route: &HttpRoute,
    outdated: Option<&str>,
) -> GatewayRoute {
    let ready = targets(view, service, route).count();
    let mut problems: Vec<String> =
        route.forward_auths().filter_map(|auth| authentication_problem(view, service, &auth.url)).collect();
    if ready == 0 && route.port != 0 {
        problems.push("no task is ready".to_owned());
    }
    if let Some(nodes) = outdated {
        let features = features(gateway_version(&service.routes));
        problems.push(format!("the gateway is too old for {features} on {nodes}"));
    }
    GatewayRoute {
        namespace: service.namespace.clone(),
        job: service.name.clone(),
        route: Some(shown_route(route)),
        ready_tasks: u32::try_from(ready).unwrap_or(u32::MAX),
        problem: problems.join("; "),
    }
}
