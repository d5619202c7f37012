//! The networks and gateway routes of a job.

mod route;
pub(crate) mod rules;

use std::collections::BTreeSet;

use quorate_proto::common::{BackendTls, Format, HttpRoute, NetworkReference, Route, RouteRule};
pub use quorate_proto::{
    htpasswd,
    route::{AuthTarget, is_reserved_header},
};

pub use self::route::route_problem;
pub use self::rules::{MAX_RULES, host_matcher, is_confidential_label, rule_problem, sticky_problem};
use crate::{InvalidList, JobSpec, Name, Port, RuntimeKind, options::format::canonical};

/// The network that every namespace has.
pub const DEFAULT_NETWORK: &str = "default";
/// The maximum number of networks of one job.
const MAX_NETWORKS: usize = 32;

impl JobSpec {
    /// Whether any container uses the runtime.
    #[must_use]
    pub fn has_runtime(&self, runtime: RuntimeKind) -> bool {
        self.containers.values().any(|container| container.runtime == runtime)
    }

    /// Whether its tasks listen on their node's own addresses.
    #[must_use]
    pub fn shares_node_network(&self) -> bool {
        self.network_mode() == "host" || self.has_runtime(RuntimeKind::Process)
    }

    /// Whether its tasks have only a loopback interface.
    #[must_use]
    pub fn is_disconnected(&self) -> bool {
        self.network_mode() == "none"
    }

    /// Whether its name resolves to a virtual address, where the cluster has them.
    #[must_use]
    pub fn wants_vip(&self) -> bool {
        let dnsrr = self.job_options.service.as_ref().is_some_and(|service| service.endpoint_mode == "dnsrr");
        !dnsrr && !self.kind.is_batch()
    }

    /// If each replica has a name and an address of its own, the stem of those names.
    #[must_use]
    pub fn replica_name(&self) -> Option<&str> {
        Some(self.job_options.service.as_ref()?.replica_name.as_str()).filter(|name| !name.is_empty())
    }

    /// The path of the first field that only works in a cluster with networking.
    #[must_use]
    pub fn networking_field(&self) -> Option<String> {
        if !self.task_options.networks.is_empty() {
            return Some("networks".to_owned());
        }
        let ingress = self.ports.iter().find(|(_, port)| port.is_ingress());
        let ingress = ingress.map(|(name, _)| format!("ports.{name}.publish.mode"));
        ingress.or_else(|| (!self.job_options.routes.is_empty()).then(|| "routes".to_owned()))
    }

    /// Each secret with users that a route names, after the path of its field.
    pub fn user_secrets(&self) -> impl Iterator<Item = (String, &str)> {
        self.job_options.routes.iter().enumerate().flat_map(|(i, route)| {
            route.rules.iter().enumerate().filter_map(move |(j, rule)| {
                let secret = rule.basic_auth.as_ref()?.secret.as_str();
                Some((format!("routes[{i}].rules[{j}].basicAuth.secret"), secret))
            })
        })
    }

    /// The routes of a valid spec, with their defaults resolved.
    #[must_use]
    pub fn http_routes(&self) -> Vec<HttpRoute> {
        let routes = self.job_options.routes.iter().filter_map(|route| {
            let port = self.route_port(route).ok()?;
            let tls = route.tls.clone().unwrap_or_default();
            Some(HttpRoute {
                host: route.host.clone(),
                path: if route.path.is_empty() { "/".to_owned() } else { route.path.clone() },
                port_name: port.map(|(name, _)| name.to_string()).unwrap_or_default(),
                port: port.map_or(0, |(_, port)| port.container.into()),
                strip_prefix: route.strip_prefix,
                h2c: matches!(route.protocol.as_str(), "h2c" | "h2"),
                backend_tls: route.has_tls_backend().then(|| self.backend_tls(route)),
                exact_path: route.exact_path,
                host_pattern: route.host_pattern.clone(),
                path_pattern: route.path_pattern.clone(),
                redirect: (tls.acme || !tls.secret.is_empty()) && !tls.allow_http,
                tls_secret: tls.secret,
                acme: tls.acme,
                acme_wildcard: tls.wildcard,
                rules: route.rules.clone(),
                sticky: route.sticky.clone(),
                partial_match: route.partial_match,
                retired: false,
                timeout_ms: quorate_base::parse_duration(&route.timeout)
                    .map_or(0, |timeout| timeout.as_millis().try_into().unwrap_or(u32::MAX)),
            })
        });
        routes.collect()
    }

    fn backend_tls(&self, route: &Route) -> BackendTls {
        let mut tls = route.backend_tls.clone().unwrap_or_default();
        if tls.server_name.is_empty() {
            let is_single_host = !route.host.is_empty() && !route.host.starts_with('*');
            tls.server_name = if is_single_host { route.host.clone() } else { self.name.to_string() };
        }
        tls
    }

    /// `None` if the route forwards no request and names no port.
    fn route_port(&self, route: &Route) -> Result<Option<(&Name, &Port)>, String> {
        if route.port.is_empty() && route.rules.iter().any(RouteRule::is_final) {
            return Ok(None);
        }
        self.tcp_port(route).map(Some)
    }

    fn tcp_port(&self, route: &Route) -> Result<(&Name, &Port), String> {
        let tcp = || self.ports.iter().filter(|(_, port)| !port.udp && port.options.count <= 1);
        let Some(first) = tcp().next() else {
            return Err("the job has no TCP port: declare one, as in `ports: {http: 8080}`".to_owned());
        };
        let names = || tcp().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        if route.port.is_empty() {
            let only = tcp().all(|(_, port)| port.container == first.1.container).then_some(first);
            return only
                .ok_or_else(|| format!("is missing, and the job has several ports: use one of {}", names()));
        }
        let numbered = || tcp().find(|(_, port)| route.port.parse() == Ok(port.container));
        let found = tcp().find(|(name, _)| name.as_str() == route.port).or_else(numbered);
        found.ok_or_else(|| {
            format!("the job has no TCP port {:?}: declare it, or use one of {}", route.port, names())
        })
    }
}

/// The name of the replica in `slot`, given [`JobSpec::replica_name`].
#[must_use]
pub fn name_of_replica(stem: &str, slot: u32) -> String {
    format!("{stem}-{}", u64::from(slot) + 1)
}

/// Sorts networks and aliases, so that reordering them replaces no task. An invalid list keeps its order, because errors
/// refer to positions.
pub(crate) fn sort(networks: &mut [NetworkReference]) {
    let mut names = BTreeSet::new();
    let valid = networks.iter().all(|network| {
        Name::parse("", &network.name).is_ok_and(|name| names.insert(name))
            && network.aliases.iter().all(|alias| canonical(Format::Alias, alias).is_ok())
    });
    if valid {
        networks.sort_by(|a, b| a.name.cmp(&b.name));
        for network in networks {
            network.aliases.sort();
            network.aliases.dedup();
        }
    }
}

/// Checks the rules that relate networks and routes to other fields.
pub(crate) fn check(spec: &JobSpec, out: &mut InvalidList) {
    let networks = &spec.task_options.networks;
    let routes = &spec.job_options.routes;
    for (path, set) in [("networks", !networks.is_empty()), ("routes", !routes.is_empty())] {
        if set && spec.is_disconnected() {
            out.push(path, "cannot be combined with network mode none: remove one of them");
        }
    }
    if networks.len() > MAX_NETWORKS {
        out.push("networks", format!("too many entries: {}, at most {MAX_NETWORKS}", networks.len()));
    }
    let mut seen = BTreeSet::new();
    for (i, network) in networks.iter().enumerate().filter(|(_, network)| !seen.insert(&network.name)) {
        out.push(format!("networks[{i}].name"), format!("{} is listed twice", network.name));
    }
    for (i, route) in routes.iter().enumerate() {
        if let Err(reason) = spec.route_port(route) {
            out.push(format!("routes[{i}].port"), reason);
        }
        if let Some(first) = routes.iter().take(i).position(|other| other.selector() == route.selector()) {
            out.push(format!("routes[{i}]"), format!("has the same host and path as routes[{first}]"));
        }
        if let Some(reason) = tls_problem(route) {
            out.push(format!("routes[{i}].tls"), reason);
        }
        route::check(&format!("routes[{i}]."), route, out);
        rules::check(&format!("routes[{i}]"), route, out);
    }
}

fn tls_problem(route: &Route) -> Option<&'static str> {
    let tls = route.tls.as_ref()?;
    let host = &route.host;
    match (tls.secret.is_empty(), tls.acme) {
        (true, false) => Some("needs a certificate: set secret, or acme: true"),
        (false, true) => Some("set either secret or acme"),
        (false, false) if tls.wildcard => {
            Some("wildcard needs acme: remove it, since the secret has the certificate")
        }
        (true, true) if host.is_empty() || host.contains('_') => {
            Some("ACME needs a host without underscores: change the host, or use a secret")
        }
        _ => None,
    }
}
