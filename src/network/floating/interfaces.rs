//! Finds the interface on which a floating address belongs.

use std::net::IpAddr;

use ipnet::IpNet;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, SockaddrStorage};

use super::keepalived::PROGRAM;
use crate::Config;
use crate::host::command;
use crate::plan::reach::is_docker_bridge_name;

/// Where a node takes part in an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Placement {
    pub(super) interface: String,
    /// The node's own address there.
    pub(super) source: IpAddr,
    pub(super) has_carrier: bool,
}

#[derive(Debug)]
struct Address {
    interface: String,
    network: IpNet,
    flags: InterfaceFlags,
}

impl Address {
    /// Whether other machines can share its subnet.
    fn is_on_segment(&self) -> bool {
        let name = &self.interface;
        let is_internal = name.starts_with("qr-") || name == "docker0" || is_docker_bridge_name(name);
        let is_link_local = matches!(self.network.addr(), IpAddr::V6(ip) if ip.is_unicast_link_local());
        let has_neighbors = self.flags.contains(InterfaceFlags::IFF_BROADCAST)
            && !self.flags.contains(InterfaceFlags::IFF_NOARP)
            && self.network.prefix_len() < self.network.max_prefix_len();
        has_neighbors && !is_internal && !is_link_local
    }

    fn placement(&self) -> Placement {
        Placement {
            interface: self.interface.clone(),
            source: self.network.addr(),
            has_carrier: self.flags.contains(InterfaceFlags::IFF_RUNNING),
        }
    }
}

/// The host's addresses at one moment.
#[derive(Debug, Default)]
pub(super) struct Interfaces {
    addresses: Vec<Address>,
    /// The hardware address of each interface.
    pub(super) links: Vec<(String, LinkAddr)>,
}

impl Interfaces {
    pub(super) fn read() -> Option<Self> {
        let mut all = Self::default();
        for entry in getifaddrs().ok()? {
            // An alias such as eth0:1 is only a label.
            let interface = entry.interface_name.split(':').next().unwrap_or_default().to_owned();
            if let Some(link) = entry.address.as_ref().and_then(SockaddrStorage::as_link_addr) {
                all.links.push((interface, *link));
            } else if let Some((address, mask)) = ip(entry.address).zip(ip(entry.netmask))
                && let Ok(network) = IpNet::with_netmask(address, mask)
            {
                all.addresses.push(Address { interface, network, flags: entry.flags });
            }
        }
        Some(all)
    }

    pub(super) fn has(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|own| own.network.addr() == address)
    }

    /// The interface that has this address with this prefix length.
    pub(super) fn name_with(&self, network: IpNet) -> Option<&str> {
        self.addresses.iter().find(|own| own.network == network).map(|own| own.interface.as_str())
    }

    pub(super) fn subnets(&self) -> impl Iterator<Item = IpNet> {
        self.addresses.iter().filter(|own| own.is_on_segment()).map(|own| own.network.trunc())
    }

    /// `None` if the address does not concern this node, and an error if the node is unable to hold it.
    pub(super) fn place(
        &self,
        address: IpAddr,
        is_providers: bool,
        data_address: Option<IpAddr>,
        config: &Config,
    ) -> Option<Result<Placement, String>> {
        let found = if is_providers {
            config.address_hook.as_ref()?;
            self.at_data_address(address, data_address)
        } else {
            Ok(self.on_subnet(address, data_address)?)
        };
        Some(found.and_then(|placement| check_node(&placement, config).map(|()| placement)))
    }

    fn on_subnet(&self, address: IpAddr, data_address: Option<IpAddr>) -> Option<Placement> {
        let matching =
            self.addresses.iter().filter(|own| own.is_on_segment() && own.network.contains(&address));
        matching.min_by_key(|own| Some(own.network.addr()) != data_address).map(Address::placement)
    }

    fn at_data_address(&self, address: IpAddr, data_address: Option<IpAddr>) -> Result<Placement, String> {
        let own = self.addresses.iter().find(|own| Some(own.network.addr()) == data_address);
        let own = own
            .ok_or("its data address is on no interface, and VRRP does not cross NAT: set network.address")?;
        if own.network.addr().is_ipv4() != address.is_ipv4() {
            return Err("its data address is of the other IP version".to_owned());
        }
        Ok(own.placement())
    }
}

fn check_node(placement: &Placement, config: &Config) -> Result<(), String> {
    let name = &placement.interface;
    // The name goes into keepalived's configuration, where other characters have a meaning.
    if !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
        return Err(format!("keepalived cannot use the interface {name:?}: rename it"));
    }
    let excludes_address = |ip: &IpAddr| !ip.is_unspecified() || (ip.is_ipv4() && placement.source.is_ipv6());
    if let Some(ip) = config.listen.filter(excludes_address) {
        return Err(format!("its gateway listens only on {ip}: remove network.listen"));
    }
    Ok(())
}

/// Checks for the programs that a holder runs.
pub(super) fn check_programs(config: &Config) -> Result<(), String> {
    command::locate(PROGRAM)?;
    let Some(hook) = &config.address_hook else { return Ok(()) };
    nix::unistd::access(hook.as_path(), nix::unistd::AccessFlags::X_OK).map_err(|error| {
        format!("cannot run {}: {}; correct network.address_hook", hook.display(), error.desc())
    })
}

fn ip(socket: Option<SockaddrStorage>) -> Option<IpAddr> {
    let socket = socket?;
    let ipv4 = socket.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
    ipv4.or_else(|| socket.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The interface and the source, or the problem.
    fn place(address: &str, is_providers: bool, config: &Config) -> Option<String> {
        let addresses = [
            ("eth0", "10.0.0.7/24"),
            ("eth0", "10.0.0.1/24"),
            ("br-lan", "192.0.2.100/32"),
            ("br-lan", "192.0.2.1/24"),
            ("docker0", "172.17.0.1/16"),
            ("br-0123456789ab", "172.18.0.1/16"),
            ("a}b", "10.9.0.1/24"),
        ]
        .map(|(name, network)| Address {
            interface: name.to_owned(),
            network: network.parse().unwrap(),
            flags: InterfaceFlags::IFF_BROADCAST,
        });
        let host = Interfaces { addresses: addresses.into(), links: Vec::new() };
        let placed = host.place(address.parse().unwrap(), is_providers, "10.0.0.1".parse().ok(), config)?;
        Some(placed.map_or_else(|problem| problem, |found| format!("{} {}", found.interface, found.source)))
    }

    #[test]
    fn an_address_goes_on_its_subnet_and_is_never_its_own_source() {
        let config = Config::default();
        assert_eq!(place("10.0.0.50", false, &config).unwrap(), "eth0 10.0.0.1");
        assert_eq!(place("192.0.2.100", false, &config).unwrap(), "br-lan 192.0.2.1");
        for elsewhere in ["203.0.113.1", "172.17.0.9", "172.18.0.9", "fd00::1"] {
            assert_eq!(place(elsewhere, false, &config), None, "{elsewhere}");
        }
        assert!(place("10.9.0.9", false, &config).unwrap().contains("rename it"));
        let narrow = Config { listen: "10.0.0.1".parse().ok(), ..config };
        assert!(place("10.0.0.50", false, &narrow).unwrap().contains("network.listen"));
    }

    #[test]
    fn a_providers_address_needs_a_hook_instead_of_a_subnet() {
        assert_eq!(place("10.0.0.50", true, &Config::default()), None);
        let config = Config { address_hook: Some("/hook".into()), ..Config::default() };
        assert_eq!(place("203.0.113.1", true, &config).unwrap(), "eth0 10.0.0.1");
        assert!(place("2001:db8::1", true, &config).unwrap().contains("IP version"));
    }
}
