//! Lookups in the network map that managers and nodes share.

use std::net::{IpAddr, SocketAddr};

use crate::{
    agent::{MapEndpoint, NetworkMap, NetworkMapUpdate},
    common::{HttpRoute, IngressPort, NetworkSettings, TaskPort},
};

impl NetworkSettings {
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
    /// Applies the next update of the stream.
    pub fn apply(&mut self, update: NetworkMapUpdate) {
        self.revision = update.revision;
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

    /// Where the first port of `ingress` leads on an endpoint of its service. `None` if the endpoint's version does not
    /// publish it.
    #[must_use]
    pub fn ingress_target(&self, endpoint: &MapEndpoint, ingress: &IngressPort) -> Option<SocketAddr> {
        let port = endpoint.ports.iter().find(|port| port.ingress == ingress.port && port.udp == ingress.udp);
        self.target(endpoint, port?)
    }

    /// Where `route` leads on an endpoint of its service. `None` if the endpoint's version does not have the port.
    #[must_use]
    pub fn route_target(&self, endpoint: &MapEndpoint, route: &HttpRoute) -> Option<SocketAddr> {
        let tcp = || endpoint.ports.iter().filter(|port| !port.udp);
        let named = tcp().find(|port| port.name == route.port_name);
        self.target(endpoint, named.or_else(|| tcp().find(|port| port.container == route.port))?)
    }

    fn target(&self, endpoint: &MapEndpoint, port: &TaskPort) -> Option<SocketAddr> {
        let node = if self.settings.as_ref().is_some_and(NetworkSettings::is_bridge) {
            "127.0.0.1"
        } else {
            self.peers.get(&endpoint.node).map_or("", |peer| &peer.address)
        };
        port.target(&endpoint.address, node)
    }
}
