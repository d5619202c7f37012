//! Lookups in the network map that managers and nodes share.

use std::{
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
};

use crate::{
    agent::{MapEndpoint, MapService, NetworkMap, NetworkMapUpdate},
    common::{HttpRoute, NetworkSettings, TaskPort},
};

/// The ports that Quorate listens on by default.
pub mod own_port {
    /// A manager's port for clients.
    pub const API: u16 = 7420;
    /// A manager's port for agents.
    pub const AGENTS: u16 = 7421;
    /// A manager's port for other managers.
    pub const RAFT: u16 = 7422;
    /// UDP, within WireGuard: connections to ingress ports between nodes. No job could ever publish this number.
    pub const TRANSIT: u16 = RAFT;
    /// The tasks' name server.
    pub const DNS: u16 = 7453;
    /// The responder to path probes.
    pub const ECHO: u16 = 7454;
    /// A manager's health checks and metrics.
    pub const MANAGER_ADMIN: u16 = 7480;
    /// An agent's health checks and metrics.
    pub const AGENT_ADMIN: u16 = 7481;
    /// Within the tunnel, one for each synchronous disk of a node. They lie above Linux's ports for outgoing connections.
    pub const DISKS: std::ops::RangeInclusive<u16> = 61500..=61755;
}

/// Every port in [`own_port`].
pub const OWN_PORTS: &[u16] = &[
    own_port::API,
    own_port::AGENTS,
    own_port::RAFT,
    own_port::DNS,
    own_port::ECHO,
    own_port::MANAGER_ADMIN,
    own_port::AGENT_ADMIN,
];

/// What an empty `open_ports` stands for.
pub const DEFAULT_OPEN_PORTS: &str = "1024-65535";

/// Parses `none`, or ports and ranges separated by commas.
#[must_use]
pub fn parse_port_ranges(text: &str) -> Option<Vec<RangeInclusive<u16>>> {
    if text == "none" {
        return Some(Vec::new());
    }
    let range = |item: &str| {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let first: u16 = first.trim().parse().ok()?;
        let last = last.trim().parse().ok()?;
        (1..=last).contains(&first).then_some(first..=last)
    };
    text.split(',').map(range).collect()
}

/// A kind of destination that overlay tasks reach only if a setting allows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restricted {
    /// The API, agent, Raft and admin ports of managers and nodes.
    ControlPorts,
    /// Containers on a node's user-defined Docker networks.
    DockerNetworks,
    /// 169.254.0.0/16.
    LinkLocal,
}

impl Restricted {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::ControlPorts, Self::DockerNetworks, Self::LinkLocal];

    /// Its name in a sentence.
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::ControlPorts => "control ports",
            Self::DockerNetworks => "Docker networks",
            Self::LinkLocal => "link-local addresses",
        }
    }

    const fn flag(self) -> &'static str {
        match self {
            Self::ControlPorts => "--allow-control-ports",
            Self::DockerNetworks => "--allow-docker-networks",
            Self::LinkLocal => "--allow-link-local",
        }
    }
}

impl NetworkSettings {
    /// `open_ports`, or its default.
    #[must_use]
    pub fn open_ports_or_default(&self) -> &str {
        if self.open_ports.is_empty() { DEFAULT_OPEN_PORTS } else { &self.open_ports }
    }

    /// Whether a port can be published without the `host-port` permission. The gateway's ports cannot.
    #[must_use]
    pub fn is_open_port(&self, port: u32) -> bool {
        let is_gateway_port = port == self.http_port || port == self.https_port;
        let ranges = || parse_port_ranges(self.open_ports_or_default()).unwrap_or_default();
        !is_gateway_port
            && u16::try_from(port).is_ok_and(|port| ranges().iter().any(|range| range.contains(&port)))
    }

    /// The setting for a kind of destination: `all`, `none`, namespaces, or empty if it was never set.
    #[must_use]
    pub fn allowed(&self, kind: Restricted) -> &str {
        match kind {
            Restricted::ControlPorts => &self.allow_control_ports,
            Restricted::DockerNetworks => &self.allow_docker_networks,
            Restricted::LinkLocal => &self.allow_link_local,
        }
    }

    /// Whether every task can reach a kind of destination.
    #[must_use]
    pub fn allows_all(&self, kind: Restricted) -> bool {
        matches!(self.allowed(kind), "" | "all")
    }

    /// Whether a namespace's tasks can reach a kind of destination.
    #[must_use]
    pub fn allows(&self, kind: Restricted, namespace: &str) -> bool {
        let allowed = self.allowed(kind);
        self.allows_all(kind) || (allowed != "none" && allowed.split(',').any(|one| one == namespace))
    }

    /// What tasks can reach only because the overlay is older than the settings, and the command that ends this.
    #[must_use]
    pub fn reach_warning(&self) -> Option<String> {
        let unset = || Restricted::ALL.into_iter().filter(|kind| self.allowed(*kind).is_empty());
        let kinds: Vec<_> = unset().map(Restricted::description).collect();
        let flags: Vec<_> = unset().map(|kind| format!("{} none", kind.flag())).collect();
        (self.is_overlay() && !kinds.is_empty()).then(|| {
            format!(
                "every task can reach {}; to deny this, run: quorate network configure {}",
                kinds.join(", "),
                flags.join(" ")
            )
        })
    }

    /// Whether tasks are connected across nodes by a tunnel.
    #[must_use]
    pub fn is_overlay(&self) -> bool {
        self.mode == "overlay"
    }

    /// Whether tasks join bridge networks of one shared engine.
    #[must_use]
    pub fn is_bridge(&self) -> bool {
        self.mode == "bridge"
    }

    /// Whether networking is on.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.is_overlay() || self.is_bridge()
    }

    /// Whether the tunnel is WireGuard instead of VXLAN.
    #[must_use]
    pub fn is_wireguard(&self) -> bool {
        self.tunnel == "wireguard"
    }
}

impl HttpRoute {
    /// Whether it is served over HTTPS.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.acme || !self.tls_secret.is_empty()
    }
}

impl TaskPort {
    /// Where the first port is reached: at the task's address if it has one, or else on its node.
    #[must_use]
    pub fn target(&self, task_address: &str, node_address: &str) -> Option<SocketAddr> {
        let (address, port) = match task_address.parse() {
            Ok(address) => (address, self.container),
            Err(_) => {
                let bound = self.host_ip.parse::<IpAddr>().ok().filter(|ip| !ip.is_unspecified());
                (bound.or_else(|| node_address.parse().ok())?, self.host)
            }
        };
        Some(SocketAddr::new(address, u16::try_from(port).ok().filter(|port| *port != 0)?))
    }
}

impl NetworkMap {
    /// The number of buckets by which two maps are compared.
    pub const BUCKETS: u32 = 256;

    /// The bucket of a peer, or of a service and its endpoints.
    #[must_use]
    pub const fn bucket(id: u32) -> u32 {
        id % Self::BUCKETS
    }

    /// Applies the next update of the stream. Clearing scans the whole map.
    pub fn apply(&mut self, update: NetworkMapUpdate) {
        if let Some(head) = update.head {
            let Self { peers, services, endpoints, .. } = std::mem::take(self);
            *self = Self { peers, services, endpoints, ..head };
        }
        self.revision = update.revision;
        let keeps_bucket = |id: u32| !update.cleared_buckets.contains(&Self::bucket(id));
        let keeps_service = |id: u32| keeps_bucket(id) && !update.cleared_services.contains(&id);
        self.peers.retain(|id, _| keeps_bucket(*id));
        self.services.retain(|id, _| keeps_service(*id));
        self.endpoints.retain(|_, endpoint| keeps_service(endpoint.service));
        for id in &update.removed_peers {
            self.peers.remove(id);
        }
        for id in &update.removed_services {
            self.services.remove(id);
        }
        for id in &update.removed_endpoints {
            self.endpoints.remove(id);
        }
        self.peers.extend(update.peers);
        self.services.extend(update.services);
        self.endpoints.extend(update.endpoints);
    }
}

impl MapService {
    /// The routes that a gateway serves. A manager of 0.5.0 sends them in one of three fields.
    #[must_use]
    pub fn served_routes(&self) -> &[HttpRoute] {
        let newer = [&self.latest_routes, &self.routes_with_rules];
        newer.into_iter().find(|routes| !routes.is_empty()).unwrap_or(&self.routes)
    }
}

impl MapEndpoint {
    /// Where a TCP port of its container is reached. A task without an address has only the ports that its job declares.
    #[must_use]
    pub fn port_target(&self, number: u16, node_address: &str) -> Option<SocketAddr> {
        if let Ok(address) = self.address.parse() {
            return Some(SocketAddr::new(address, number));
        }
        let port = self.ports.iter().find(|port| !port.udp && port.container == u32::from(number))?;
        port.target(&self.address, node_address)
    }

    /// Where an ingress port of its service leads. `None` if its version does not publish that number.
    #[must_use]
    pub fn ingress_target(&self, number: u32, udp: bool, node_address: &str) -> Option<SocketAddr> {
        self.ports.iter().filter(|port| port.ingress != 0 && port.udp == udp).find_map(|port| {
            let offset = number.checked_sub(port.ingress).filter(|offset| *offset < port.count.max(1))?;
            let first = port.target(&self.address, node_address)?;
            Some(SocketAddr::new(first.ip(), first.port().checked_add(u16::try_from(offset).ok()?)?))
        })
    }

    /// How its version takes the requests of a `route` of its service. `None` if its version has dropped the route.
    #[must_use]
    pub fn own_route<'a>(&'a self, route: &'a HttpRoute) -> Option<&'a HttpRoute> {
        let own = self.own_routes.iter().find(|own| own.selector() == route.selector());
        own.or_else(|| (!route.retired).then_some(route))
    }

    /// Where a `route` of its service leads. `None` if its version does not have the route or the port.
    #[must_use]
    pub fn route_target(&self, route: &HttpRoute, node_address: &str) -> Option<SocketAddr> {
        let route = self.own_route(route)?;
        let tcp = || self.ports.iter().filter(|port| !port.udp);
        let named = tcp().find(|port| port.name == route.port_name);
        let port = named.or_else(|| tcp().find(|port| port.container == route.port))?;
        port.target(&self.address, node_address)
    }
}
