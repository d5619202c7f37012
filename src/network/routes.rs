//! Feeds the HTTP gateway from the network map.

pub(crate) mod withdrawal;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use quorate_base::TaskGroup;
use quorate_gateway::{Backend, Config, Gateway, Route, Transport};
use quorate_proto::agent::{MapEndpoint, MapService};
use quorate_proto::common::{HttpRoute, RouteRule};
use quorate_proto::route::AuthTarget;

use self::withdrawal::Withdrawal;
use crate::listeners::Listeners;
use crate::plan::ports::Port;
use crate::{Desired, Map, socket};

pub(crate) struct Routes {
    sockets: Listeners,
    /// Of client connections, and of backend connections.
    max_connections: usize,
    /// Found once: a passing failure to find it must not move the listeners.
    wildcard: IpAddr,
    running: Option<(Config, Gateway)>,
    /// The input of the last update.
    applied: Desired,
    hosts: Hosts,
}

impl Routes {
    pub(crate) fn new(sockets: Listeners, max_connections: usize) -> Self {
        Self {
            sockets,
            max_connections,
            wildcard: socket::wildcard(),
            running: None,
            applied: Desired::default(),
            hosts: Hosts::default(),
        }
    }

    pub(crate) fn gateway(&self) -> Option<&Gateway> {
        self.running.as_ref().map(|(_, gateway)| gateway)
    }

    /// Returns the tasks that this update withdraws, and their requests.
    pub(crate) fn update(&mut self, desired: &Desired, tasks: &TaskGroup) -> Vec<Withdrawal> {
        let map = &desired.map;
        let wanted = config(desired, self.wildcard, self.max_connections);
        if let Some((_, old)) = self.running.take_if(|(settings, _)| *settings != wanted) {
            self.sockets.offer(old.sockets());
            socket::spawn(tasks, "gateway-shutdown", async move { old.shutdown().await });
        }
        let is_new = self.running.is_none();
        let (_, gateway) = self.running.get_or_insert_with(|| {
            let sockets = self.sockets.clone();
            let inherited = Box::new(move |address| sockets.inherited_tcp(address));
            (wanted.clone(), Gateway::start(wanted, inherited, tasks))
        });
        let before = std::mem::replace(&mut self.applied, desired.clone());
        if let Some(tls) = desired
            .tls
            .as_ref()
            .filter(|_| is_new || (!desired.shares_tls(&before) && desired.tls != before.tls))
        {
            gateway.set_tls(tls);
        }
        let changed = map.changed_services(&before.map, is_new);
        let mut withdrawn = Vec::new();
        let mut lingering = Vec::new();
        for &id in &changed {
            if self.hosts.askers_of(id).next().is_some() {
                withdrawn.extend(&ready(&before.map, id) - &ready(map, id));
            }
            withdrawn.extend(&routed(&before.map, id) - &routed(map, id));
            lingering.extend(ready(&before.map, id).into_iter().filter(|task| map.is_last_resort(*task)));
        }
        let hosts = self.hosts.update(&before.map, map, &changed);
        let requests = gateway.update_routes(hosts, |node| is_live(map, node));
        requests.retry_elsewhere(
            |backend| matches!(backend.address.ip(), IpAddr::V4(ip) if map.unreachable.contains(&ip)),
        );
        let mut all = Withdrawal::by_service(&before.map, map, &withdrawn, requests);
        all.extend(lingering.into_iter().map(|task| Withdrawal::lingering(map, task, gateway)));
        all
    }
}

impl Map {
    /// Whether a task that is being stopped gets the requests of its service's routes, because no other is ready.
    #[must_use]
    pub fn is_last_resort(&self, id: u64) -> bool {
        self.endpoint(id).is_some_and(|task| !task.ready && takes_requests(self, task))
    }
}

fn takes_requests(map: &Map, task: &MapEndpoint) -> bool {
    task.ready || (task.lingers && !map.tasks_of(task.service).any(|other| other.ready))
}

/// Which services the routes of each host depend on.
#[derive(Default)]
pub(crate) struct Hosts {
    /// Each host with a service that has a route for it.
    services: BTreeSet<(String, u32)>,
    /// Each authenticator with a service that asks it.
    askers: BTreeSet<(u32, u32)>,
}

impl Hosts {
    fn askers_of(&self, authenticator: u32) -> impl Iterator<Item = u32> {
        self.askers.range((authenticator, 0)..=(authenticator, u32::MAX)).map(|(_, asker)| *asker)
    }

    /// Returns all routes of each host that a `changed` service had, has or authenticates.
    pub(crate) fn update(
        &mut self,
        before: &Map,
        now: &Map,
        changed: &BTreeSet<u32>,
    ) -> BTreeMap<String, Vec<Route>> {
        let mut hosts = BTreeMap::<String, Vec<Route>>::new();
        let mut affected = changed.clone();
        affected.extend(changed.iter().flat_map(|id| self.askers_of(*id)));
        for id in affected {
            for authenticator in before.service(id).into_iter().flat_map(|old| old.authenticators.values()) {
                self.askers.remove(&(*authenticator, id));
            }
            for authenticator in now.service(id).into_iter().flat_map(|new| new.authenticators.values()) {
                self.askers.insert((*authenticator, id));
            }
            for route in before.service(id).into_iter().flat_map(|service| &service.routes) {
                self.services.remove(&(route.host.clone(), id));
                hosts.entry(route.host.clone()).or_default();
            }
            for route in now.service(id).into_iter().flat_map(|service| &service.routes) {
                self.services.insert((route.host.clone(), id));
                hosts.entry(route.host.clone()).or_default();
            }
        }
        for (host, found) in &mut hosts {
            for (_, id) in self.services.range((host.clone(), 0)..=(host.clone(), u32::MAX)) {
                found.extend(routes(now, *id, host));
            }
        }
        hosts
    }
}

/// The tasks of a service that get the requests of its routes.
fn routed(map: &Map, service: u32) -> BTreeSet<u64> {
    if map.service(service).is_none_or(|service| service.routes.is_empty()) {
        return BTreeSet::new();
    }
    map.task_ids_of(service)
        .filter(|id| map.endpoint(*id).is_some_and(|task| takes_requests(map, task)))
        .collect()
}

fn ready(map: &Map, service: u32) -> BTreeSet<u64> {
    map.task_ids_of(service).filter(|id| map.endpoint(*id).is_some_and(|task| task.ready)).collect()
}

/// A node in bridge mode need not be a peer. It is then known by its tasks.
fn is_live(map: &Map, node: u64) -> bool {
    let Ok(node) = u32::try_from(node) else { return false };
    map.peers.get(&node).map_or_else(|| map.tasks_on(node).next().is_some(), |peer| !peer.down)
}

/// Whether the gateway would take a port of the node's manager or agent.
fn is_control(desired: &Desired, port: u32) -> bool {
    let Ok(number @ 1..) = u16::try_from(port) else { return false };
    let port = Port { ip: desired.listen().filter(|ip| !ip.is_unspecified()), number, udp: false };
    desired.node.config.control.iter().any(|address| port.overlaps(*address))
}

/// A warning for each of its ports that the gateway leaves alone.
pub(crate) fn withheld_ports(desired: &Desired) -> Vec<String> {
    let settings = desired.settings();
    let ports = [(settings.http_port, "--http-port"), (settings.https_port, "--https-port")].into_iter();
    let warning = |(port, flag)| {
        format!("the gateway cannot use port {port}: Quorate itself listens on it; choose another {flag}")
    };
    ports.filter(|(port, _)| is_control(desired, *port)).map(warning).collect()
}

fn config(desired: &Desired, wildcard: IpAddr, max_connections: usize) -> Config {
    let ip = desired.listen().unwrap_or(wildcard);
    let address = |port: u32| {
        let usable = u16::try_from(port).ok().filter(|number| *number != 0 && !is_control(desired, port))?;
        Some(SocketAddr::new(ip, usable))
    };
    let ranges = |texts: &[String]| texts.iter().filter_map(|range| crate::parse_range(range).ok()).collect();
    let cluster = desired.map.settings();
    let own = &desired.node.config;
    Config {
        http: address(cluster.http_port),
        https: address(cluster.https_port),
        trusted_proxies: ranges(&own.trusted_proxies),
        proxy_protocol: ranges(&own.proxy_protocol),
        access_log: own.access_log.clone(),
        limits: own.gateway_limits.resolve(max_connections),
    }
}

/// The routes of a service for one host.
fn routes(map: &Map, id: u32, host: &str) -> Vec<Route> {
    let Some(service) = map.service(id) else { return Vec::new() };
    let all = service.served_routes().iter().filter(|route| route.host == host);
    let with_tasks = all.filter_map(|route| Some((route, Recipients::of(map, id, route)?)));
    with_tasks
        .map(|(route, recipients)| Route {
            namespace: service.namespace.as_str().into(),
            job: service.name.clone(),
            host: route.host.clone(),
            path: route.path.clone(),
            partial_match: route.partial_match,
            strip_prefix: recipients.model.strip_prefix,
            exact_path: route.exact_path,
            host_pattern: route.host_pattern.clone(),
            path_pattern: route.path_pattern.clone(),
            transport: transport(route),
            other_transports: recipients.other_transports,
            tls: route.has_tls(),
            allow_http: !route.redirect,
            backends: recipients.backends,
            timeout: (route.timeout_ms != 0)
                .then(|| std::time::Duration::from_millis(route.timeout_ms.into())),
            rules: rules(route, recipients.model),
            authenticators: route
                .forward_auths()
                .filter_map(|auth| Some((auth.url.clone(), authenticators(map, service, &auth.url)?)))
                .collect(),
            sticky: route.sticky.clone(),
        })
        .collect()
}

/// The tasks behind the URL of an authentication service. Its name is never looked up in DNS, so it leads nowhere else.
fn authenticators(map: &Map, asker: &MapService, url: &str) -> Option<Vec<Backend>> {
    let AuthTarget { name, port, .. } = AuthTarget::parse(url)?;
    let id = *asker.authenticators.get(&name)?;
    let backend = |task: &MapEndpoint| {
        Some(Backend { address: task.port_target(port, map.node_address(task))?, node: task.node.into() })
    };
    Some(map.tasks_of(id).filter(|task| task.ready).filter_map(backend).collect())
}

fn transport(route: &HttpRoute) -> Transport {
    Transport::new(route.h2c, route.backend_tls.as_ref())
}

/// The rules of `route`, with the path changes of `model` in place of its own.
fn rules(route: &HttpRoute, model: &HttpRoute) -> Vec<RouteRule> {
    let mut rules = route.rules.clone();
    if route.path_rules().ne(model.path_rules()) {
        let first = rules.iter().position(RouteRule::changes_path).unwrap_or(rules.len());
        rules.retain(|rule| !rule.changes_path());
        rules.splice(first..first, model.path_rules().cloned());
    }
    rules
}

/// Ready tasks of a route that expect the same paths, each with the port and protocol of its own version.
struct Recipients<'a> {
    /// The route as the version of one of them has it.
    model: &'a HttpRoute,
    backends: Vec<Backend>,
    other_transports: BTreeMap<Backend, Transport>,
}

impl<'a> Recipients<'a> {
    const fn new(model: &'a HttpRoute) -> Self {
        Self { model, backends: Vec::new(), other_transports: BTreeMap::new() }
    }

    /// `None` if the route is retired, and only tasks without it are ready.
    fn of(map: &'a Map, service: u32, route: &'a HttpRoute) -> Option<Self> {
        let ready = || map.tasks_of(service).filter(|task| takes_requests(map, task));
        let mut groups = vec![Self::new(route)];
        for task in ready() {
            let Some(own) = task.own_route(route) else { continue };
            let Some(address) = task.route_target(route, map.node_address(task)) else { continue };
            let backend = Backend { address, node: task.node.into() };
            let known = groups.iter().position(|group| group.expects_paths_of(own));
            let index = known.unwrap_or_else(|| {
                groups.push(Self::new(own));
                groups.len() - 1
            });
            let group = &mut groups[index];
            group.backends.push(backend);
            if own.h2c != route.h2c || own.backend_tls != route.backend_tls {
                group.other_transports.insert(backend, transport(own));
            }
        }
        // A path is rewritten once for all attempts, so versions that disagree on it cannot share the requests. The
        // order makes the newest win a tie.
        let largest = groups.into_iter().rev().max_by_key(|group| group.backends.len())?;
        let lacks_tasks = route.port != 0 && largest.backends.is_empty();
        let is_superseded = route.retired && lacks_tasks && ready().next().is_some();
        (!is_superseded).then_some(largest)
    }

    fn expects_paths_of(&self, route: &HttpRoute) -> bool {
        self.model.strip_prefix == route.strip_prefix && self.model.path_rules().eq(route.path_rules())
    }
}
