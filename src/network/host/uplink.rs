//! Selects the data interface.

use std::net::{IpAddr, UdpSocket};

use crate::Node;
use crate::plan::Uplink;
use crate::plan::links::Link;

const REMEDY: &str = "set network.interface or network.address in the agent's configuration";

/// The configured interface, else the one with the configured address, else the one that leads to the managers.
pub(crate) fn select(node: &Node, links: &[Link]) -> Result<Uplink, String> {
    let config = &node.config;
    let holder = |address: IpAddr| Some((links.iter().find(|link| link.has(address))?, address));
    let (link, local) = if let Some(name) = &config.interface {
        let link = links.iter().find(|link| link.ifname == *name);
        let link = link.ok_or_else(|| format!("the data interface {name:?} does not exist: {REMEDY}"))?;
        let global = link.addr_info.iter().filter(|own| own.scope == "global").filter_map(|own| own.local);
        let local = global.min_by_key(|ip| (Some(*ip) != config.address, ip.is_ipv6()));
        (link, local.ok_or_else(|| format!("the data interface {name:?} has no usable address: {REMEDY}"))?)
    } else {
        let routed = || holder(source_towards(node.manager.or(config.address)?)?);
        let found = config.address.and_then(holder).or_else(routed);
        found.ok_or_else(|| format!("cannot detect the data interface: {REMEDY}"))?
    };
    if local.is_loopback() {
        return Err(format!("the overlay network cannot use the loopback address {local}: {REMEDY}"));
    }
    Ok(Uplink {
        name: link.ifname.clone(),
        exclusive: config.interface.is_some().then_some(link.ifindex),
        local,
        announced: config.address.unwrap_or(local),
        // Routed hosts keep their address on the loopback device, whose MTU says nothing about the path.
        mtu: if link.ifname == "lo" { 1500 } else { link.mtu },
    })
}

/// Connecting a UDP socket only consults the routing table.
pub(crate) fn source_towards(address: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(crate::socket::any_like(address)).ok()?;
    socket.connect((address, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
