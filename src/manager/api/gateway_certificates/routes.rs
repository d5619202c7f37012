//! The routes of `GetGateway`, and why their requests fail.

use prost::Message as _;
use quorate_orchestrator::conditions::{
    Sites,
    routes::{authentication_problem, targets},
};
use quorate_state::{State, access::Permission, pb::ServiceRecord};
use quorate_wire::{
    api::{ConditionSeverity, GatewayRoute, StackCondition, shown_route},
    common::HttpRoute,
};

use crate::{
    access,
    api::common::conditions::{line, shown},
    core::Core,
    stack_reports,
};

/// Leaves room for the certificates within the 4 MiB that clients accept.
const MAX_BYTES: usize = 2 << 20;
const MAX_CONDITIONS: usize = 100;

#[derive(Default)]
pub(super) struct Listing {
    /// Those that fit in a response.
    pub(super) routes: Vec<GatewayRoute>,
    pub(super) total: u32,
    /// Those of the cluster.
    pub(super) conditions: Vec<StackCondition>,
}

pub(super) fn list(core: &Core, view: &State, namespace: &str, only_conditions: bool) -> Listing {
    let prefix = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
    let mut all = Vec::new();
    for service in view.list::<ServiceRecord>(&prefix) {
        all.extend(service.routes.iter().map(|route| (service, route)));
    }
    all.sort_by_key(|&(_, route)| route.selector());
    let sites = Sites::new(view, core.clock.now());
    let mut bytes = 0;
    let described = all.iter().filter_map(|&(service, route)| {
        let read = |route: &HttpRoute| stack_reports::certificate(core, view, &service.namespace, route);
        let found = sites.of_service(service, std::slice::from_ref(route), &read);
        if only_conditions && found.is_empty() {
            return None;
        }
        let conditions = found.into_iter().map(|one| shown(&service.namespace, one)).collect();
        Some(describe(view, service, route, conditions))
    });
    let fitting = described.take_while(|route| {
        bytes += route.encoded_len();
        bytes <= MAX_BYTES
    });
    let of_cluster =
        if access::allows(Permission::ReadCluster, None) { sites.of_cluster() } else { Vec::new() };
    Listing {
        routes: fitting.collect(),
        total: u32::try_from(all.len()).unwrap_or(u32::MAX),
        conditions: of_cluster.into_iter().take(MAX_CONDITIONS).map(|one| shown(namespace, one)).collect(),
    }
}

fn describe(
    view: &State,
    service: &ServiceRecord,
    route: &HttpRoute,
    conditions: Vec<StackCondition>,
) -> GatewayRoute {
    let ready = targets(view, service, route).count();
    let mut problems: Vec<String> =
        route.forward_auths().filter_map(|auth| authentication_problem(view, service, &auth.url)).collect();
    if ready == 0 && route.port != 0 && !route.retired {
        problems.push("no task is ready".to_owned());
    }
    let severity = if problems.is_empty() { ConditionSeverity::Unspecified } else { ConditionSeverity::Down };
    problems.extend(conditions.iter().filter(|one| one.severity() > ConditionSeverity::Warning).map(line));
    GatewayRoute {
        namespace: service.namespace.clone(),
        job: service.name.clone(),
        route: Some(shown_route(route)),
        ready_tasks: u32::try_from(ready).unwrap_or(u32::MAX),
        problem: problems.join("; "),
        severity: conditions.iter().map(StackCondition::severity).fold(severity, Ord::max).into(),
        conditions,
    }
}
