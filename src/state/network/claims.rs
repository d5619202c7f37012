//! Who holds each virtual address, port and host name. The claims are an index over services and attachments.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{Job, JobId, JobSpec, JobStatus, JobVersion};
use quorate_proto::common::{HttpRoute, IngressPort, NetworkSettings};

use crate::{
    Resource, State,
    feature::Feature,
    pb::{NetworkClaim, ServiceRecord},
};

/// A port number, and whether it is UDP.
pub(super) type PortId = (u32, bool);

impl Resource for NetworkClaim {
    const KIND: u32 = 45;

    fn key(&self) -> String {
        self.key.clone()
    }
}

pub(super) fn port_text((number, udp): PortId) -> String {
    format!("{number}/{}", if udp { "udp" } else { "tcp" })
}

pub(super) fn vip_key(vip: u32) -> String {
    format!("vip/{vip:08x}")
}

pub(super) fn ingress_key(port: PortId) -> String {
    format!("ingress/{}", port_text(port))
}

/// The prefix of the claims on a dynamic host port. A node's key follows.
pub(super) fn dynamic_prefix(number: u32) -> String {
    format!("dynamic/{number}/")
}

fn gateway_prefix(tls: bool) -> &'static str {
    if tls { "gateway/https/" } else { "gateway/http/" }
}

/// The parent domain comes first, so that the hosts that a wildcard matches share a prefix.
pub(crate) fn route_key(route: &HttpRoute) -> String {
    let (label, parent) = split_host(&route.host);
    format!("route/{parent}/{label}{}{}", route.path, route.qualifier())
}

fn split_host(host: &str) -> (&str, &str) {
    host.split_once('.').unwrap_or((host, ""))
}

pub(super) fn ports_of(ingress: &IngressPort) -> impl Iterator<Item = PortId> + use<> {
    let udp = ingress.udp;
    (ingress.port..ingress.port + ingress.count).map(move |number| (number, udp))
}

/// The ports that the gateway opens for `routes`.
pub(super) fn gateway_ports(settings: &NetworkSettings, routes: &[HttpRoute]) -> Vec<PortId> {
    let http = (!routes.is_empty()).then_some((settings.http_port, false));
    http.into_iter()
        .chain(routes.iter().any(HttpRoute::has_tls).then_some((settings.https_port, false)))
        .collect()
}

pub(super) fn keys(service: &ServiceRecord) -> BTreeSet<String> {
    let mut keys: BTreeSet<_> = service.ingress.iter().flat_map(ports_of).map(ingress_key).collect();
    keys.extend((service.vip != 0).then(|| vip_key(service.vip)));
    keys.extend(service.replica_addresses.values().copied().map(vip_key));
    keys.extend(service.routes.iter().chain(&service.reserved_routes).map(route_key));
    // A retired route does not keep another job from taking the gateway's place.
    let current = service.routes.iter().filter(|route| !route.retired);
    let listeners = current.flat_map(|route| [false, route.has_tls()]);
    keys.extend(listeners.map(|tls| format!("{}{}", gateway_prefix(tls), service.job)));
    keys
}

pub(super) fn is_claimed(state: &State, key: &str) -> bool {
    state.get::<NetworkClaim>(key).is_some()
}

/// Whether dynamic allocation must skip a port on every node.
pub(super) fn is_reserved(state: &State, number: u32) -> bool {
    let settings = state.network_settings();
    [settings.http_port, settings.https_port, settings.tunnel_port].contains(&number)
        || [false, true].into_iter().any(|udp| is_claimed(state, &ingress_key((number, udp))))
}

/// What everyone but one job holds.
pub(super) struct Others<'a> {
    state: &'a State,
    job: Option<JobId>,
    namespace: &'a str,
    /// The stack whose jobs hold only the host ports of their newest versions.
    stack: Option<&'a str>,
    /// The job's name. A new job has no ID yet.
    name: &'a str,
    /// Computed on first use: it takes a pass over all jobs, which only a new cluster-wide port needs.
    host_ports: OnceCell<BTreeMap<PortId, &'a Arc<Job>>>,
}

impl<'a> Others<'a> {
    pub(super) fn new(state: &'a State, namespace: &'a str, job: Option<JobId>) -> Self {
        Self { state, job, namespace, stack: None, name: "", host_ports: OnceCell::new() }
    }

    /// Lets the job of `spec` ask for what other jobs of its stack are giving up.
    pub(super) fn within_stack(self, spec: &'a JobSpec) -> Self {
        let stack = Some(spec.job_options.stack.as_str());
        let stack = stack.filter(|stack| !stack.is_empty() && self.state.has(Feature::Stacks));
        Self { stack, name: spec.name.as_str(), ..self }
    }

    /// The caller may have no right to know the jobs of other namespaces.
    fn name(&self, job: &Job) -> String {
        if self.namespace.is_empty() || job.namespace.as_str() == self.namespace {
            format!("job {}", job.key())
        } else {
            format!("a job in namespace {}", job.namespace)
        }
    }

    fn owner(&self, claim: &NetworkClaim) -> Option<&'a Arc<Job>> {
        self.state
            .job(JobId(claim.job))
            .filter(|job| Some(job.id) != self.job && !self.is_in_transit(claim, job))
    }

    /// Whether a succession moves the claim between its holder and this job. Only the holder serves it.
    fn is_in_transit(&self, claim: &NetworkClaim, holder: &Job) -> bool {
        let of_holder = self.state.succession(holder);
        let is_incoming = of_holder
            .and_then(|record| record.claims.get(&claim.key))
            .is_some_and(|taker| taker == self.name);
        let own = self.job.and_then(|id| self.state.succession(self.state.job(id)?));
        let has_gone =
            own.is_some_and(|record| record.successors.iter().any(|name| name == holder.name.as_str()));
        holder.namespace.as_str() == self.namespace && (is_incoming || has_gone)
    }

    /// Who has the port as an ingress port.
    pub(super) fn ingress(&self, port: PortId) -> Option<String> {
        let job = self.owner(self.state.get(&ingress_key(port))?)?;
        Some(format!("an ingress port of {}", self.name(job)))
    }

    /// Which part of the data plane listens on the port.
    pub(super) fn data_plane(&self, port: PortId) -> Option<String> {
        let settings = self.state.network_settings();
        if settings.is_overlay() && port == (settings.tunnel_port, true) {
            return Some("the port of the overlay's tunnel".to_owned());
        }
        let tls = port == (settings.https_port, false);
        let open = (tls || port == (settings.http_port, false))
            && self.state.list(gateway_prefix(tls)).any(|claim| self.owner(claim).is_some());
        open.then(|| "a port of the gateway".to_owned())
    }

    /// Who has the port, or may get it at any time, on some node.
    pub(super) fn host(&self, port: PortId) -> Option<String> {
        let dynamic =
            || self.state.job(JobId(self.state.list::<NetworkClaim>(&dynamic_prefix(port.0)).next()?.job));
        let job =
            self.host_ports.get_or_init(|| self.find_host_ports()).get(&port).copied().or_else(dynamic)?;
        Some(format!("a host port of {}", self.name(job)))
    }

    fn find_host_ports(&self) -> BTreeMap<PortId, &'a Arc<Job>> {
        let mut found = BTreeMap::new();
        for job in
            self.state.jobs().filter(|job| Some(job.id) != self.job && job.status != JobStatus::Purging)
        {
            for (version, spec) in job.specs.iter().filter(|(_, spec)| spec.host_ports().next().is_some()) {
                let needed = *version == job.version
                    || self
                        .state
                        .deployment(job)
                        .is_some_and(|d| d.is_open() && JobVersion(d.from_version) == *version)
                    || self.state.tasks_of(job.id).any(|task| task.version == *version && task.is_live());
                let is_handed_over = *version != job.version
                    && job.namespace.as_str() == self.namespace
                    && self.stack == Some(spec.job_options.stack.as_str());
                if needed && !is_handed_over {
                    found.extend(spec.host_ports().map(|(number, udp)| ((u32::from(number), udp), job)));
                }
            }
        }
        found
    }

    /// Why a route cannot be added.
    pub(super) fn route(&self, route: &HttpRoute) -> Option<String> {
        let host = if route.host.is_empty() { "the default host" } else { &route.host };
        let (label, parent) = split_host(&route.host);
        let matched =
            if label == "*" { format!("route/{parent}/") } else { format!("route/{parent}/{label}/") };
        let claims =
            self.state.list::<NetworkClaim>(&matched).chain(self.state.list(&format!("route/{parent}/*/")));
        let mut owners = claims.filter_map(|claim| self.owner(claim));
        if let Some(job) = owners.find(|job| job.namespace.as_str() != self.namespace) {
            return Some(format!(
                "{host} is taken by a route of namespace {}: choose another host",
                job.namespace
            ));
        }
        let job = self.owner(self.state.get(&route_key(route))?)?;
        Some(format!(
            "path {} of {host} is taken by {}: choose another host or path",
            route.path,
            self.name(job)
        ))
    }
}

/// Checks that no job holds a port that the data plane needs under new settings.
pub(super) fn check_own_ports(state: &State, new: &NetworkSettings) -> Result<(), String> {
    let open = |tls| state.list::<NetworkClaim>(gateway_prefix(tls)).next().is_some();
    let others = Others::new(state, "", None);
    for (needed, port) in [
        (new.is_overlay(), (new.tunnel_port, true)),
        (open(false), (new.http_port, false)),
        (open(true), (new.https_port, false)),
    ] {
        if needed && let Some(holder) = others.ingress(port).or_else(|| others.host(port)) {
            return Err(format!("port {} is taken as {holder}: choose another port", port_text(port)));
        }
    }
    Ok(())
}
