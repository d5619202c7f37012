//! How a service's routes appear in the map.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::JobId;
use quorate_proto::{
    common::{HttpRoute, NetworkMembership},
    route::AuthTarget,
};
use quorate_state::{State, pb::ServiceRecord};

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
