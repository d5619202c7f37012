//! What a job holds: its networks, virtual address, ingress ports and routes.
//!
//! [`check`] runs before a version is stored and [`sync`] after it. Until a deployment succeeds, the job also keeps what
//! its earlier versions held, so that their tasks keep serving and a rollback finds nothing taken.

use std::collections::BTreeSet;

use quorate_model::{
    InvalidList, Job, JobId, JobSpec, JobStatus, JobVersion, network::DEFAULT_NETWORK, secret::DataKind,
};
use quorate_proto::common::IngressPort;

use super::{
    NETWORKING_OFF,
    claims::{self, Others, PortId, port_text, ports_of},
    handover, networks, replicas, retained, settings,
};
use crate::{
    Rejection, Resource, State,
    apply::Transaction,
    feature::Feature,
    pb::{NetworkClaim, ServiceRecord},
    secret::DataId,
};

impl Resource for ServiceRecord {
    const KIND: u32 = 43;
    const WATCHED: bool = true;

    fn key(&self) -> String {
        key(&self.namespace, &self.name)
    }
}

fn key(namespace: &str, name: &str) -> String {
    [namespace, "/", name, "/"].concat()
}

impl State {
    /// A job's service. A job from before networking was enabled has none until it asks for one.
    #[must_use]
    pub fn service(&self, job: &Job) -> Option<&ServiceRecord> {
        if self.count::<ServiceRecord>() == 0 {
            return None;
        }
        self.get(&key(job.namespace.as_str(), job.name.as_str()))
    }
}

/// Checks that everything a spec needs exists or is free.
pub(crate) fn check(state: &State, spec: &JobSpec) -> Result<(), Rejection> {
    let mut out = InvalidList::default();
    if state.network_settings().is_enabled() {
        let job = state.job_named(&spec.namespace, &spec.name);
        let blank = ServiceRecord { joins_default: job.is_none(), ..Default::default() };
        let old = job.and_then(|job| state.service(job)).unwrap_or(&blank);
        let others = Others::new(state, spec.namespace.as_str(), job.map(|job| job.id)).within_stack(spec);
        check_networks(state, spec, old, &mut out);
        check_ports(state, spec, old, &others, &mut out);
        check_routes(state, spec, &others, &mut out);
        check_wildcards(state, spec, old, &mut out);
        if let Err(name) = ingress(state, spec, old, &others) {
            let range = &state.network_settings().dynamic_ports;
            let advice = "set a port, or widen the range with quorate network configure --dynamic-ports";
            out.push(format!("ports.{name}.publish"), format!("no port is free in {range}: {advice}"));
        }
    } else if let Some(field) = spec.networking_field() {
        out.push(field, NETWORKING_OFF);
    }
    out.into_result().map_err(Rejection::JobInvalid)
}

fn check_networks(state: &State, spec: &JobSpec, old: &ServiceRecord, out: &mut InvalidList) {
    let namespace = spec.namespace.as_str();
    for (name, _) in networks::joined(spec, false) {
        if name != DEFAULT_NETWORK && state.network(namespace, name).is_none() {
            out.push(
                "networks",
                format!("there is no network {namespace}/{name}: create it with quorate network create"),
            );
        }
    }
    let isolated = networks::joined(spec, old.joins_default).next().is_none() && !spec.shares_node_network();
    if let Some(field) = spec.networking_field().filter(|_| isolated) {
        out.push(field, "the job was created before networking was enabled: add `networks: [default]`");
    }
    if vip(state, spec, old).is_none() {
        let range = &state.network_settings().service_range;
        let advice = "widen it with quorate network configure --service-range, or use endpointMode dnsrr";
        out.push("service", format!("no virtual address is free in {range}: {advice}"));
    }
}

pub(super) fn host_ports(spec: &JobSpec) -> impl Iterator<Item = PortId> {
    spec.host_ports().map(|(number, udp)| (u32::from(number), udp))
}

fn check_ports(
    state: &State,
    spec: &JobSpec,
    old: &ServiceRecord,
    others: &Others<'_>,
    out: &mut InvalidList,
) {
    let gateway = claims::gateway_ports(state.network_settings(), &spec.http_routes());
    let held: BTreeSet<PortId> = old.ingress.iter().flat_map(ports_of).collect();
    let on_node: BTreeSet<PortId> = host_ports(spec).collect();
    let everywhere = |port: PortId| {
        let own = || gateway.contains(&port).then(|| "a port of the gateway".to_owned());
        others.ingress(port).or_else(|| others.data_plane(port)).or_else(own)
    };
    let somewhere = |port: PortId| match (on_node.contains(&port), held.contains(&port)) {
        (true, _) => Some("a host port of this job".to_owned()),
        (false, true) => None,
        (false, false) => others.host(port),
    };
    for (name, port) in &spec.ports {
        let id = |number: u16| (u32::from(number), port.udp);
        let published = port.host_ports().map(id).find_map(|id| {
            Some((id, everywhere(id).or_else(|| if port.is_ingress() { somewhere(id) } else { None })?))
        });
        let mut listening =
            port.container_ports().map(id).filter(|id| spec.shares_node_network() && on_node.contains(id));
        if let Some((id, holder)) = published.or_else(|| listening.find_map(|id| Some((id, everywhere(id)?))))
        {
            out.push(
                format!("ports.{name}"),
                format!("port {} is taken as {holder}: choose another port", port_text(id)),
            );
        }
    }
}

fn check_routes(state: &State, spec: &JobSpec, others: &Others<'_>, out: &mut InvalidList) {
    let routes = spec.http_routes();
    let require_secret = |field: String, name: &str, out: &mut InvalidList| {
        let secret = DataId { kind: DataKind::Secret, namespace: spec.namespace.as_str(), name };
        if let Err(missing) = secret.record(state) {
            out.push(field, format!("{missing}: create it with quorate secret create"));
        }
    };
    for (field, name) in spec.user_secrets() {
        require_secret(field, name, out);
    }
    for (i, route) in routes.iter().enumerate() {
        if !route.tls_secret.is_empty() {
            require_secret(format!("routes[{i}].tls.secret"), &route.tls_secret, out);
        }
        if let Some(reason) = others.route(route) {
            out.push(format!("routes[{i}].host"), reason);
        }
    }
    for port in claims::gateway_ports(state.network_settings(), &routes) {
        if others.data_plane(port).is_none()
            && let Some(holder) = others.ingress(port).or_else(|| others.host(port))
        {
            let advice = "free it, or move the gateway with quorate network configure";
            out.push(
                "routes",
                format!("the gateway's port {} is taken as {holder}: {advice}", port_text(port)),
            );
        }
    }
}

/// A job keeps the wildcards that it has, so that it can still be updated after its zone was revoked.
fn check_wildcards(state: &State, spec: &JobSpec, old: &ServiceRecord, out: &mut InvalidList) {
    // A stack reports the missing certificate as a condition, so that one Traefik label does not keep it from starting.
    if !spec.job_options.stack.is_empty() {
        return;
    }
    for (i, route) in spec.http_routes().iter().enumerate().filter(|(_, route)| route.acme) {
        let is_held =
            old.routes.iter().chain(&old.reserved_routes).any(|held| held.acme && held.host == route.host);
        if !is_held && let Some(reason) = state.wildcard_problem(spec.namespace.as_str(), &route.host) {
            out.push(format!("routes[{i}].tls"), reason);
        }
    }
}

/// The spec's virtual address, or 0 if it needs none. `None` if the range is exhausted.
fn vip(state: &State, spec: &JobSpec, old: &ServiceRecord) -> Option<u32> {
    let settings = state.network_settings();
    if !settings.is_overlay()
        || !spec.wants_vip()
        || networks::joined(spec, old.joins_default).next().is_none()
    {
        return Some(0);
    }
    let pool = settings::vip_pool(settings);
    if pool.contains(old.vip) {
        return Some(old.vip);
    }
    pool.find(state, 1, &|vip| claims::is_claimed(state, &claims::vip_key(vip)))
}

/// The spec's ingress ports, or the name of one for which no number is free. A dynamic port keeps its number.
fn ingress(
    state: &State,
    spec: &JobSpec,
    old: &ServiceRecord,
    others: &Others<'_>,
) -> Result<Vec<IngressPort>, String> {
    let mut own: BTreeSet<u32> =
        spec.host_ports().chain(spec.ingress_ports()).map(|(number, _)| number.into()).collect();
    let mut ports = Vec::new();
    for (name, port) in spec.ports.iter().filter(|(_, port)| port.is_ingress()) {
        let count = port.options.count.max(1);
        let udp = port.udp;
        let same = |old: &&IngressPort| {
            old.dynamic
                && (old.name.as_str(), old.count, old.udp) == (name.as_str(), count, udp)
                && !ports_of(old).any(|(number, _)| own.contains(&number))
        };
        let taken = |number| {
            own.contains(&number)
                || claims::is_reserved(state, number)
                || others.host((number, udp)).is_some()
        };
        let first = port.host.map(u32::from).or_else(|| Some(old.ingress.iter().find(same)?.port));
        let first = first.or_else(|| settings::port_pool(state).find(state, count, &taken));
        let first = first.ok_or_else(|| name.to_string())?;
        own.extend(first..first + count);
        ports.push(IngressPort {
            name: name.to_string(),
            port: first,
            count,
            udp,
            host_ip: port.host_ip().unwrap_or_default().to_owned(),
            container: port.container.into(),
            dynamic: port.is_dynamic(),
        });
    }
    Ok(ports)
}

/// Gives a new job its service.
pub(crate) fn create(tx: &mut Transaction<'_>, job: &Job) {
    if tx.state.network_settings().is_enabled() {
        update(tx, job, &ServiceRecord { joins_default: true, ..Default::default() });
    }
}

/// Updates a job's service after a change to its spec, status or deployment.
pub(crate) fn sync(tx: &mut Transaction<'_>, job: &Job) {
    let opts_in = || job.spec()?.networking_field().map(|_| ServiceRecord::default());
    if tx.state.network_settings().is_enabled()
        && let Some(old) = tx.state.service(job).cloned().or_else(opts_in)
    {
        update(tx, job, &old);
    }
}

fn update(tx: &mut Transaction<'_>, job: &Job, old: &ServiceRecord) {
    let mut new = ServiceRecord {
        job: job.id.0,
        namespace: job.namespace.to_string(),
        name: job.name.to_string(),
        joins_default: old.joins_default,
        ..Default::default()
    };
    if let Some(spec) = job.spec().filter(|_| job.status != JobStatus::Purging) {
        if networks::joined(spec, old.joins_default).any(|(name, _)| name == DEFAULT_NETWORK) {
            networks::ensure(tx, &new.namespace, DEFAULT_NETWORK);
        }
        let state = &*tx.state;
        new.networks = networks::memberships(state, spec, old.joins_default);
        new.vip = vip(state, spec, old).unwrap_or_default();
        new.ingress = ingress(state, spec, old, &Others::new(state, "", Some(job.id))).unwrap_or_default();
        new.routes = spec.http_routes();
        if job.version > JobVersion(1) && state.deployment(job).is_some_and(|d| d.is_open() && !d.initial) {
            retained::add(state, spec, old, &mut new);
        }
        handover::adjust(state, job, old, &mut new);
        replicas::carry_over(state, spec, old, &mut new);
    }
    if new == *old {
        return;
    }
    if ![0, old.vip].contains(&new.vip) {
        settings::vip_pool(tx.state.network_settings()).advance(tx.state, new.vip);
    }
    let fresh = |port: &&IngressPort| port.dynamic && old.ingress.iter().all(|old| old.port != port.port);
    if let Some(last) = new.ingress.iter().rfind(fresh) {
        settings::port_pool(tx.state).advance(tx.state, last.port + last.count - 1);
    }
    reindex(tx, job.id, &claims::keys(old), &claims::keys(&new));
    tx.put(new);
}

pub(super) fn reindex(tx: &mut Transaction<'_>, job: JobId, old: &BTreeSet<String>, new: &BTreeSet<String>) {
    for key in old.symmetric_difference(new) {
        // Between a handover and its new spec, a job may be synced with the old one.
        let was_handed_over = tx.state.has(Feature::Stacks)
            && tx.state.get::<NetworkClaim>(key).is_some_and(|claim| claim.job != job.0);
        if was_handed_over {
            continue;
        }
        if new.contains(key) {
            tx.put(NetworkClaim { key: key.clone(), job: job.0 });
        } else {
            tx.delete::<NetworkClaim>(key);
        }
    }
}

/// Deletes a job's service.
pub(crate) fn forget(tx: &mut Transaction<'_>, job: &Job) {
    if let Some(old) = tx.state.service(job).cloned() {
        reindex(tx, job.id, &claims::keys(&old), &BTreeSet::new());
        tx.delete::<ServiceRecord>(&old.key());
    }
}
