//! Moves ingress ports and routes between the jobs of a stack.
//!
//! A job normally holds what it gives up until its deployment has succeeded. Two jobs could then never swap a port.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{JobId, JobSpec};

use super::{claims, service};
use crate::{
    Receipt, Rejection, State,
    apply::Transaction,
    pb::{NetworkClaim, StackHandover},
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
            if is_sibling {
                asked_of.entry(holder.id.0).or_default().insert(key);
            }
        }
    }
    let releases = asked_of.into_iter().filter_map(|(job, asked)| {
        let holder = state.job(JobId(job))?;
        let next = specs.iter().find(|spec| spec.name == holder.name).unwrap_or(holder.spec()?);
        let mut kept = wanted(state, next);
        // A dynamic port keeps its number, which the spec does not show.
        let dynamic = state.service(holder)?.ingress.iter().filter(|port| {
            port.dynamic && next.ports.get(port.name.as_str()).is_some_and(|next| next.is_dynamic())
        });
        kept.extend(dynamic.flat_map(claims::ports_of).map(claims::ingress_key));
        let claims: Vec<String> = asked.difference(&kept).cloned().collect();
        (!claims.is_empty()).then_some(StackHandover { job, claims })
    });
    releases.collect()
}

/// The keys of the claims that another job must not have.
fn wanted(state: &State, spec: &JobSpec) -> BTreeSet<String> {
    let routes = spec.http_routes();
    let own_ports =
        spec.ingress_ports().chain(spec.host_ports()).map(|(number, udp)| (u32::from(number), udp));
    let ports = own_ports.chain(claims::gateway_ports(state.network_settings(), &routes));
    ports.map(claims::ingress_key).chain(routes.iter().map(claims::route_key)).collect()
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
