//! How an agent takes part in cluster networking.

use std::net::IpAddr;

use quorate_runtime::config::ShimCommand;
use quorate_wire::agent::MapScope;

/// The agent's network settings. The default takes no part in cluster networking.
#[derive(Debug, Clone, Default)]
pub struct NetworkConfig {
    /// Whether the agent follows the network map.
    pub enabled: bool,
    /// Starts the network daemon, which overlay mode needs.
    pub daemon: Option<ShimCommand>,
    /// Whether this agent may serve ingress ports and the gateway in bridge mode. One agent of a machine does.
    pub proxy: bool,
    /// The part of the map that the agent asks for.
    pub scope: MapScope,
    /// Replaces `scope` on a node that was upgraded from a release without scopes, whose own programs may use any service.
    pub upgraded_scope: Option<MapScope>,
    /// Whether the agent joins an overlay without a data plane, for load tests. It announces `node.address`.
    pub simulated: bool,
    /// The data plane's settings.
    pub node: quorate_network::Config,
}

impl NetworkConfig {
    /// The settings of an agent that supports bridge mode only.
    #[must_use]
    pub fn in_process(proxy: bool) -> Self {
        let scope = if proxy { MapScope::Used } else { MapScope::Own };
        Self { enabled: true, proxy, scope, ..Self::default() }
    }

    /// The settings of an agent that follows and acknowledges the map, and programs nothing.
    #[must_use]
    pub fn simulated(scope: MapScope, address: IpAddr) -> Self {
        let node = quorate_network::Config { address: Some(address), ..Default::default() };
        Self { enabled: true, scope, simulated: true, node, ..Self::default() }
    }
}
