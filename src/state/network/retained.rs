//! What a job keeps of its earlier versions until a deployment succeeds.

use std::collections::BTreeSet;

use quorate_model::JobSpec;
use quorate_proto::common::{HttpRoute, IngressPort, RouteRule};

use super::{
    claims::{self, PortId, ports_of},
    service::host_ports,
    settings,
};
use crate::{State, feature::Feature, pb::ServiceRecord};

/// Adds what `old` held to `new`, the record of `spec`, except ports that `spec` uses in another way.
pub(super) fn add(state: &State, spec: &JobSpec, old: &ServiceRecord, new: &mut ServiceRecord) {
    let settings = state.network_settings();
    if new.vip == 0 && settings.is_overlay() && settings::vip_pool(settings).contains(old.vip) {
        new.vip = old.vip;
    }
    add_networks(old, new);
    add_ingress(state, spec, old, new);
    add_routes(state, spec, old, new);
}

/// Before this version, some ports and routes stopped working as soon as a deployment began.
fn serves_earlier_versions(state: &State) -> bool {
    state.has(Feature::RetainedRoutes)
}

fn add_networks(old: &ServiceRecord, new: &mut ServiceRecord) {
    for network in &old.networks {
        match new.networks.iter_mut().find(|kept| kept.id == network.id) {
            Some(kept) => {
                kept.aliases.extend(network.aliases.iter().cloned());
                kept.aliases.sort();
                kept.aliases.dedup();
            }
            None => new.networks.push(network.clone()),
        }
    }
}

fn add_ingress(state: &State, spec: &JobSpec, old: &ServiceRecord, new: &mut ServiceRecord) {
    let settings = state.network_settings();
    let mut used: BTreeSet<PortId> = new.ingress.iter().flat_map(ports_of).collect();
    used.extend(claims::gateway_ports(settings, &new.routes));
    // The network daemon publishes both kinds of port for overlay tasks, and so can pass a number from one to the other.
    let can_share_numbers =
        serves_earlier_versions(state) && settings.is_overlay() && !spec.shares_node_network();
    if !can_share_numbers {
        used.extend(host_ports(spec));
    }
    for range in &old.ingress {
        if !ports_of(range).any(|id| used.contains(&id)) {
            new.ingress.push(range.clone());
        } else if serves_earlier_versions(state) {
            new.ingress.extend(unused_parts(range, &used));
        }
    }
}

/// The parts of a range without the `used` ports.
pub(super) fn unused_parts(range: &IngressPort, used: &BTreeSet<PortId>) -> Vec<IngressPort> {
    let mut parts = Vec::<IngressPort>::new();
    for (port, _) in ports_of(range).filter(|id| !used.contains(id)) {
        match parts.last_mut().filter(|last| last.port + last.count == port) {
            Some(last) => last.count += 1,
            None => {
                let container = range.container + (port - range.port);
                parts.push(IngressPort { port, count: 1, container, ..range.clone() });
            }
        }
    }
    parts
}

/// A dropped route is served on, unless the job now publishes a port that the gateway would need for it.
fn add_routes(state: &State, spec: &JobSpec, old: &ServiceRecord, new: &mut ServiceRecord) {
    let published: BTreeSet<PortId> = new.ingress.iter().flat_map(ports_of).chain(host_ports(spec)).collect();
    for route in old.routes.iter().chain(&old.reserved_routes) {
        if let Some(kept) = new.routes.iter_mut().find(|kept| kept.selector() == route.selector()) {
            if serves_earlier_versions(state) {
                add_protection(route, kept);
            }
            continue;
        }
        let listeners = claims::gateway_ports(state.network_settings(), std::slice::from_ref(route));
        let has_listeners = !listeners.iter().any(|port| published.contains(port));
        if serves_earlier_versions(state) && has_listeners && old.routes.contains(route) {
            new.routes.push(HttpRoute { retired: true, ..route.clone() });
        } else {
            new.reserved_routes.push(route.clone());
        }
    }
}

/// How a rule restricts who gets through.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Protection {
    Address,
    Login,
}

impl Protection {
    fn of(rule: &RouteRule) -> Option<Self> {
        if rule.basic_auth.is_some() || rule.forward_auth.is_some() {
            Some(Self::Login)
        } else {
            (!rule.allow.is_empty()).then_some(Self::Address)
        }
    }
}

/// The new version may need no protection because it has its own login, which the old tasks lack. A protection that is
/// replaced is not kept, since visitors may be unable to pass both.
fn add_protection(old: &HttpRoute, new: &mut HttpRoute) {
    let present: Vec<Protection> = new.rules.iter().filter_map(Protection::of).collect();
    for (index, rule) in old.rules.iter().enumerate() {
        if Protection::of(rule).is_some_and(|kind| !present.contains(&kind)) {
            new.rules.insert(index.min(new.rules.len()), rule.clone());
            new.partial_match |= old.partial_match;
        }
    }
}
