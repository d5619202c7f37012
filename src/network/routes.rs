//! Feeds the HTTP gateway from the network map.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use quorate_base::TaskGroup;
use quorate_gateway::{Backend, Config, Drained, Gateway, Limits, Route};
use quorate_proto::agent::MapEndpoint;

use crate::listeners::Listeners;
use crate::plan::ports::Port;
use crate::{Desired, Map, socket};

/// The listen address, the two ports and the trusted proxies.
type Settings = (Option<IpAddr>, [u32; 2], Vec<String>);

pub(crate) struct Routes {
    sockets: Listeners,
    /// Of client connections, and of backend connections.
    max_connections: usize,
    running: Option<(Settings, Gateway)>,
    /// The input of the last update.
    applied: Desired,
    hosts: Hosts,
}

impl Routes {
    pub(crate) fn new(sockets: Listeners, max_connections: usize) -> Self {
        Self { sockets, max_connections, running: None, applied: Desired::default(), hosts: Hosts::default() }
    }

    pub(crate) fn gateway(&self) -> Option<&Gateway> {
        self.running.as_ref().map(|(_, gateway)| gateway)
    }

    /// Returns the tasks that this update withdraws, and their requests.
    pub(crate) fn update(&mut self, desired: &Desired, tasks: &TaskGroup) -> (Vec<u64>, Drained) {
        let map = &desired.map;
        let cluster = map.settings();
        let wanted = (
            desired.listen(),
            [cluster.http_port, cluster.https_port]
                .map(|port| if is_control(desired, port) { 0 } else { port }),
            desired.node.config.trusted_proxies.clone(),
        );
        if let Some((_, old)) = self.running.take_if(|(settings, _)| *settings != wanted) {
            socket::spawn(tasks, "gateway-shutdown", async move { old.shutdown().await });
        }
        let is_new = self.running.is_none();
        let (_, gateway) = self.running.get_or_insert_with(|| {
            let sockets = self.sockets.clone();
            let inherited = Box::new(move |address| sockets.inherited_tcp(address));
            (wanted.clone(), Gateway::start(config(&wanted, self.max_connections), inherited, tasks))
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
        for &id in &changed {
            withdrawn.extend(&routed(&before.map, id) - &routed(map, id));
        }
        let hosts = self.hosts.update(&before.map, map, &changed);
        (withdrawn, gateway.update_routes(hosts, |node| is_live(map, node)))
    }
}

/// The services that have a route for each host.
#[derive(Default)]
pub(crate) struct Hosts(BTreeSet<(String, u32)>);

impl Hosts {
    /// Returns all routes of each host that a `changed` service had or has.
    pub(crate) fn update(
        &mut self,
        before: &Map,
        now: &Map,
        changed: &BTreeSet<u32>,
    ) -> BTreeMap<String, Vec<Route>> {
        let mut hosts = BTreeMap::<String, Vec<Route>>::new();
        for &id in changed {
            for route in before.service(id).into_iter().flat_map(|service| &service.routes) {
                self.0.remove(&(route.host.clone(), id));
                hosts.entry(route.host.clone()).or_default();
            }
            for route in now.service(id).into_iter().flat_map(|service| &service.routes) {
                self.0.insert((route.host.clone(), id));
                hosts.entry(route.host.clone()).or_default();
            }
        }
        for (host, found) in &mut hosts {
            for (_, id) in self.0.range((host.clone(), 0)..=(host.clone(), u32::MAX)) {
                found.extend(routes(now, *id, host));
            }
        }
        hosts
    }
}

/// The tasks of a service that get requests.
fn routed(map: &Map, service: u32) -> BTreeSet<u64> {
    if map.service(service).is_none_or(|service| service.routes.is_empty()) {
        return BTreeSet::new();
    }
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

fn config((listen, ports, trusted): &Settings, max_connections: usize) -> Config {
    let ip = listen.unwrap_or_else(socket::wildcard);
    let [http, https] =
        ports.map(|port| Some(SocketAddr::new(ip, u16::try_from(port).ok().filter(|port| *port != 0)?)));
    let trusted_proxies = trusted.iter().filter_map(|range| crate::parse_range(range).ok()).collect();
    let connections = u32::try_from(max_connections).unwrap_or(u32::MAX);
    let limits = Limits { connections, requests: max_connections, ..Limits::default() };
    Config { http, https, trusted_proxies, limits }
}

/// The routes of a service for one host.
fn routes(map: &Map, id: u32, host: &str) -> Vec<Route> {
    let Some(service) = map.service(id) else { return Vec::new() };
    let all = service.routes.iter().filter(|route| route.host == host);
    all.map(|route| {
        let backend = |task: &MapEndpoint| {
            Some(Backend {
                address: task.route_target(route, map.node_address(task))?,
                node: task.node.into(),
            })
        };
        Route {
            namespace: service.namespace.as_str().into(),
            host: route.host.clone(),
            path: route.path.clone(),
            strip_prefix: route.strip_prefix,
            h2c: route.h2c,
            tls: route.has_tls(),
            allow_http: !route.redirect,
            backends: map.tasks_of(id).filter(|task| task.ready).filter_map(backend).collect(),
            timeout: (route.timeout_ms != 0)
                .then(|| std::time::Duration::from_millis(route.timeout_ms.into())),
        }
    })
    .collect()
}
