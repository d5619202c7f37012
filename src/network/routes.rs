//! Feeds the HTTP gateway from the network map.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use quorate_base::TaskGroup;
use quorate_gateway::{Backend, Config, Drained, Gateway, Limits, Route};
use quorate_proto::agent::{MapEndpoint, NetworkMap};

use crate::listeners::Listeners;
use crate::plan::ports::Port;
use crate::{Desired, plan, socket};

/// The listen address, the two ports and the trusted proxies.
type Settings = (Option<IpAddr>, [u32; 2], Vec<String>);

pub(crate) struct Routes {
    sockets: Listeners,
    /// Of client connections, and of backend connections.
    max_connections: usize,
    running: Option<(Settings, Gateway)>,
    tls: Option<std::sync::Arc<quorate_proto::agent::GatewayTls>>,
    /// The tasks that get requests.
    routed: BTreeSet<u64>,
}

impl Routes {
    pub(crate) const fn new(sockets: Listeners, max_connections: usize) -> Self {
        Self { sockets, max_connections, running: None, tls: None, routed: BTreeSet::new() }
    }

    pub(crate) fn gateway(&self) -> Option<&Gateway> {
        self.running.as_ref().map(|(_, gateway)| gateway)
    }

    /// Returns the tasks that this update withdraws, and their requests.
    pub(crate) fn update(&mut self, desired: &Desired, tasks: &TaskGroup) -> (Vec<u64>, Drained) {
        let (map, cluster) = (&*desired.map, desired.settings());
        let wanted = (
            desired.listen(),
            [cluster.http_port, cluster.https_port]
                .map(|port| if is_control(desired, port) { 0 } else { port }),
            desired.node.config.trusted_proxies.clone(),
        );
        if let Some((_, old)) = self.running.take_if(|(settings, _)| *settings != wanted) {
            socket::spawn(tasks, "gateway-shutdown", async move { old.shutdown().await });
            self.tls = None;
        }
        let (_, gateway) = self.running.get_or_insert_with(|| {
            let sockets = self.sockets.clone();
            let inherited = Box::new(move |address| sockets.inherited_tcp(address));
            (wanted.clone(), Gateway::start(config(&wanted, self.max_connections), inherited, tasks))
        });
        if let Some(tls) = desired.tls.as_ref().filter(|_| desired.tls != self.tls) {
            gateway.set_tls(tls);
            self.tls.clone_from(&desired.tls);
        }
        let has_routes =
            |task: &MapEndpoint| map.services.get(&task.service).is_some_and(|it| !it.routes.is_empty());
        let routed =
            map.endpoints.iter().filter(|(_, task)| task.ready && has_routes(task)).map(|(id, _)| *id);
        let before = std::mem::replace(&mut self.routed, routed.collect());
        let nodes = map.endpoints.values().map(|task| &task.node).chain(map.peers.keys());
        let live =
            nodes.filter(|id| map.peers.get(*id).is_none_or(|peer| !peer.down)).map(|id| u64::from(*id));
        (before.difference(&self.routed).copied().collect(), gateway.set_routes(routes(map), &live.collect()))
    }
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

fn routes(map: &NetworkMap) -> Vec<Route> {
    let ready = plan::ready(map);
    let all =
        map.services.iter().flat_map(|(id, service)| service.routes.iter().map(move |route| (id, route)));
    all.map(|(id, route)| {
        let backend = |task: &&MapEndpoint| {
            Some(Backend { address: map.route_target(task, route)?, node: task.node.into() })
        };
        Route {
            namespace: map.services.get(id).map_or("", |service| &service.namespace).into(),
            host: route.host.clone(),
            path: route.path.clone(),
            strip_prefix: route.strip_prefix,
            h2c: route.h2c,
            tls: route.has_tls(),
            allow_http: !route.redirect,
            backends: ready.get(id).into_iter().flatten().filter_map(backend).collect(),
            timeout: (route.timeout_ms != 0)
                .then(|| std::time::Duration::from_millis(route.timeout_ms.into())),
        }
    })
    .collect()
}
