//! Moves ingress ports and routes between the jobs of a stack.
//!
//! A job normally holds what it gives up until its deployment has succeeded. Two jobs could then never swap a port.
//! A claim either moves at once, or stays with its job until a [succession](crate::stack::succession) releases it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Job, JobId, JobSpec, JobVersion};
use quorate_proto::common::{HttpRoute, IngressPort};

use super::{claims, retained::unused_parts, service};
use crate::{
    Receipt, Rejection, State,
    apply::Transaction,
    feature::Feature,
    pb::{NetworkClaim, ServiceRecord, StackHandover},
};

/// What jobs must release before `specs`, which belong to one stack, can be applied. A job releases only what its own
/// next spec does not ask for.
#[must_use]
pub fn handovers(state: &State, specs: &[JobSpec]) -> Vec<StackHandover> {
    let mut asked_of: BTreeMap<u32, BTreeSet<String>> = BTreeMap::new();
    for spec in specs {
        for key in wanted(state, spec) {
            let Some(holder) = state.get::<NetworkClaim>(&key).and_then(|claim| state.job(JobId(claim.job)))
            else {
                continue;
            };
            let is_sibling = holder.namespace == spec.namespace
                && holder.name != spec.name
                && holder.spec().is_some_and(|held| held.job_options.stack == spec.job_options.stack);
            let moves_later = state.succession(holder).is_some_and(|record| record.claims.contains_key(&key));
            if is_sibling && !moves_later {
                asked_of.entry(holder.id.0).or_default().insert(key);
            }
        }
    }
    let releases = asked_of.into_iter().filter_map(|(job, asked)| {
        let holder = state.job(JobId(job))?;
        let next = specs.iter().find(|spec| spec.name == holder.name).unwrap_or(holder.spec()?);
        let claims: Vec<String> = asked.difference(&kept(state, holder, next)).cloned().collect();
        (!claims.is_empty()).then_some(StackHandover { job, claims })
    });
    releases.collect()
}

/// The keys of the claims that a job does not give up with its `next` spec.
pub(crate) fn kept(state: &State, job: &Job, next: &JobSpec) -> BTreeSet<String> {
    let mut kept = wanted(state, next);
    // A dynamic port keeps its number, which the spec does not show.
    let dynamic = state.service(job).into_iter().flat_map(|service| &service.ingress).filter(|port| {
        port.dynamic && next.ports.get(port.name.as_str()).is_some_and(|next| next.is_dynamic())
    });
    kept.extend(dynamic.flat_map(claims::ports_of).map(claims::ingress_key));
    kept
}

/// The key of the claim on an ingress port.
pub(crate) fn port_key((number, udp): (u16, bool)) -> String {
    claims::ingress_key((number.into(), udp))
}

/// The keys of a spec's fixed ingress ports and routes. Only these can be served by another job in the meantime.
pub(crate) fn forwarded(spec: &JobSpec) -> BTreeSet<String> {
    spec.ingress_ports().map(port_key).chain(spec.http_routes().iter().map(claims::route_key)).collect()
}

/// The keys of the ingress ports and routes that lead to a job now.
pub(crate) fn served(state: &State, job: &Job) -> BTreeSet<String> {
    let Some(service) = state.service(job) else { return BTreeSet::new() };
    let ports = service.ingress.iter().flat_map(claims::ports_of).map(claims::ingress_key);
    ports.chain(service.routes.iter().map(claims::route_key)).collect()
}

/// The keys of the claims that another job must not have.
fn wanted(state: &State, spec: &JobSpec) -> BTreeSet<String> {
    let mut keys = forwarded(spec);
    keys.extend(spec.host_ports().map(port_key));
    let gateway = claims::gateway_ports(state.network_settings(), &spec.http_routes());
    keys.extend(gateway.into_iter().map(claims::ingress_key));
    keys
}

/// The parts of the ranges that remain without the ports whose keys are `excluded`.
fn ports_without(ranges: &[IngressPort], excluded: impl Fn(&String) -> bool) -> Vec<IngressPort> {
    let ports = ranges.iter().flat_map(claims::ports_of);
    let ports: BTreeSet<_> = ports.filter(|port| excluded(&claims::ingress_key(*port))).collect();
    ranges.iter().flat_map(|range| unused_parts(range, &ports)).collect()
}

fn remove(service: &mut ServiceRecord, excluded: impl Fn(&String) -> bool) {
    service.ingress = ports_without(&service.ingress, &excluded);
    for routes in [&mut service.routes, &mut service.reserved_routes] {
        routes.retain(|route| !excluded(&claims::route_key(route)));
    }
}

/// Makes a job's `new` record keep what it still serves for other jobs, and lack what they still serve for it.
pub(super) fn adjust(state: &State, job: &Job, old: &ServiceRecord, new: &mut ServiceRecord) {
    if !state.has(Feature::Successions) {
        return;
    }
    if let Some(record) = state.succession(job) {
        let is_leaving = |key: &String| record.claims.contains_key(key);
        let present: BTreeSet<String> =
            new.ingress.iter().flat_map(claims::ports_of).map(claims::ingress_key).collect();
        new.ingress.extend(ports_without(&old.ingress, |key| !is_leaving(key) || present.contains(key)));
        // A later version may rely on the new job being in front of it, so its tasks never get the route.
        let is_replaced = !job.is_current(JobVersion(record.version));
        for route in old.routes.iter().filter(|route| is_leaving(&claims::route_key(route))) {
            let is_same = |other: &HttpRoute| other.selector() == route.selector();
            if !new.routes.iter().any(|other| is_same(other) && !other.retired) {
                new.routes.retain(|other| !is_same(other));
                new.reserved_routes.retain(|other| !is_same(other));
                new.routes.push(HttpRoute { retired: route.retired || is_replaced, ..route.clone() });
            }
        }
    }
    remove(new, |key| state.get::<NetworkClaim>(key).is_some_and(|claim| claim.job != job.id.0));
}

/// Frees claims of a job. Whichever job is synced next gets those that its spec asks for.
pub(crate) fn give_up(tx: &mut Transaction<'_>, job: &Job, keys: &BTreeSet<String>) {
    let Some(old) = tx.state.service(job).cloned() else { return };
    let mut new = old.clone();
    remove(&mut new, |key| keys.contains(key));
    if new != old {
        service::reindex(tx, job.id, &claims::keys(&old), &claims::keys(&new));
        tx.put(new);
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, given: &StackHandover) -> Result<Receipt, Rejection> {
    let id = JobId(given.job);
    let job = tx.state.job(id).ok_or(Rejection::Gone { what: "job", id: given.job.into() })?;
    let Some(old) = tx.state.service(job).cloned() else { return Ok(Receipt::Done) };
    let released: BTreeSet<&String> = given.claims.iter().collect();
    let mut new = old.clone();
    new.ingress
        .retain(|range| !claims::ports_of(range).any(|port| released.contains(&claims::ingress_key(port))));
    for routes in [&mut new.routes, &mut new.reserved_routes] {
        routes.retain(|route| !released.contains(&claims::route_key(route)));
    }
    service::reindex(tx, id, &claims::keys(&old), &claims::keys(&new));
    tx.put(new);
    Ok(Receipt::Done)
}
