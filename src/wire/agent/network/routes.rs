//! How a service's routes appear in the map.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::JobId;
use quorate_proto::{
    common::{HttpRoute, NetworkMembership},
    route::{AuthTarget, gateway_version},
};
use quorate_state::{State, pb::ServiceRecord};

/// `routes`, `routes_with_rules` and `latest_routes` of a `MapService`.
///
/// An earlier gateway would ignore new fields. It still gets every host and path, so that no other job's route takes the
/// requests, but no port of this job, since an open route may lead to what a protected one guards.
pub(super) fn by_release(routes: &[HttpRoute]) -> [Vec<HttpRoute>; 3] {
    let closed = |route: &HttpRoute| HttpRoute {
        host: route.host.clone(),
        path: route.path.clone(),
        partial_match: route.partial_match,
        tls_secret: route.tls_secret.clone(),
        acme: route.acme,
        redirect: route.redirect,
        ..HttpRoute::default()
    };
    match gateway_version(routes) {
        ..=2 => [routes.to_vec(), Vec::new(), Vec::new()],
        3 => [routes.iter().map(closed).collect(), routes.to_vec(), Vec::new()],
        _ => [routes.iter().map(closed).collect(), Vec::new(), routes.to_vec()],
    }
}

/// `MapService.authenticators`.
pub(super) fn authenticators(state: &State, service: &ServiceRecord) -> BTreeMap<String, u32> {
    let auths = service.routes.iter().flat_map(HttpRoute::forward_auths);
    let names: BTreeSet<String> = auths.filter_map(|auth| Some(AuthTarget::parse(&auth.url)?.name)).collect();
    let resolve = |name: String| {
        let job = state.authenticator(service, &name)?.job;
        Some((name, job))
    };
    names.into_iter().filter_map(resolve).collect()
}

/// The services whose authenticators may differ because the `changed` jobs have.
pub(super) fn askers(before: &State, now: &State, changed: &BTreeSet<u32>) -> Vec<u32> {
    let mut namespaces = BTreeSet::new();
    for id in changed {
        let old = names(before, *id);
        let new = names(now, *id);
        if old != new {
            namespaces.extend(old.or(new).map(|names| names.namespace));
        }
    }
    let mut askers = Vec::new();
    for namespace in namespaces {
        let prefix = format!("{namespace}/");
        for service in now.list::<ServiceRecord>(&prefix) {
            if service.routes.iter().flat_map(HttpRoute::forward_auths).next().is_some() {
                askers.push(service.job);
            }
        }
    }
    askers
}

/// What decides the names by which a job is found, apart from its own, which never changes.
#[derive(PartialEq)]
struct Names<'a> {
    namespace: &'a str,
    stack: Option<&'a str>,
    networks: &'a [NetworkMembership],
}

fn names(state: &State, id: u32) -> Option<Names<'_>> {
    let job = state.job(JobId(id))?;
    let service = state.service(job)?;
    let stack = job.spec().map(|spec| spec.job_options.stack.as_str());
    Some(Names { namespace: &service.namespace, stack, networks: &service.networks })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_that_would_ignore_a_field_gets_no_port_of_the_job() {
        let open = HttpRoute { port: 80, ..HttpRoute::default() };
        for newer in [
            HttpRoute { exact_path: true, ..open.clone() },
            HttpRoute { host_pattern: "a".into(), ..open.clone() },
            HttpRoute { path_pattern: "a".into(), ..open.clone() },
            HttpRoute { backend_tls: Some(Default::default()), ..open.clone() },
        ] {
            let ports = by_release(&[open.clone(), newer])
                .map(|list| Vec::from_iter(list.iter().map(|one| one.port)));
            assert_eq!(ports, [vec![0, 0], vec![], vec![80, 80]]);
        }
    }
}
