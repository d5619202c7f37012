//! Where a host name that a user has chosen leads from this node.

use std::net::IpAddr;
use std::time::Duration;

use quorate_model::protection::endpoint;

/// A name server may hang.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct Destination {
    /// Empty if the name is unknown here. The program that connects reports that, or has a proxy resolve it.
    addresses: Vec<IpAddr>,
    own_addresses: Vec<IpAddr>,
}

impl Destination {
    pub(super) async fn resolve(host: &str) -> Result<Self, String> {
        let found = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
        let found = found.map_err(|_| format!("cannot resolve {host}: check the node's name servers"))?;
        Ok(Self {
            addresses: found.into_iter().flatten().map(|address| address.ip().to_canonical()).collect(),
            own_addresses: own_addresses()
                .map_err(|error| format!("cannot list the node's addresses: {error}"))?,
        })
    }

    pub(super) fn is_this_machine(&self) -> bool {
        self.addresses
            .iter()
            .any(|address| endpoint::is_loopback(*address) || self.own_addresses.contains(address))
    }

    /// Whether it is closed to callers who are confined to namespaces.
    pub(super) fn is_node_local(&self) -> bool {
        self.is_this_machine() || self.addresses.iter().copied().any(endpoint::is_node_local)
    }
}

fn own_addresses() -> nix::Result<Vec<IpAddr>> {
    let interfaces = nix::ifaddrs::getifaddrs()?;
    let addresses = interfaces.filter_map(|interface| interface.address).filter_map(|address| {
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
    });
    Ok(addresses.collect())
}
