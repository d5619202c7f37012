//! Derives a node's name and address from the machine, without contacting another node.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use nix::net::if_::InterfaceFlags;
use quorate_base::tasks::spawn_thread;
use quorate_model::Name;

use crate::error::Error;

/// Name prefixes of container and VM bridges, which other machines cannot reach.
const LOCAL_BRIDGES: [&str; 8] = ["qr-", "docker", "br-", "virbr", "cni", "podman", "lxcbr", "lxdbr"];

/// Long enough for the resolver to give up on its first name server.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(8);

/// The first label of the host name.
pub fn name() -> Result<Name, Error> {
    let host = nix::unistd::gethostname().unwrap_or_default();
    name_of(&host.to_string_lossy()).ok_or_else(|| {
        Error::usage(format!("cannot derive a unique node name from the host name {host:?}"))
            .hint("add --name NAME")
    })
}

fn name_of(host: &str) -> Option<Name> {
    let label = if host.parse::<IpAddr>().is_ok() { host } else { host.split('.').next()? };
    let label = label.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    Name::parse("", label.trim_matches('-')).ok().filter(|name| name.as_str() != "localhost")
}

/// One address of a network interface.
#[derive(Debug)]
struct Interface {
    name: String,
    address: IpAddr,
}

/// The addresses of this machine's interfaces.
pub(super) struct OwnAddresses {
    pub(super) unicast: Vec<IpAddr>,
    pub(super) broadcast: Vec<IpAddr>,
}

impl OwnAddresses {
    pub(super) fn read() -> Self {
        let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
        let broadcast = all.filter_map(|one| {
            let address = one.address?.as_sockaddr_in()?.ip();
            let host_bits = !one.netmask?.as_sockaddr_in()?.ip();
            // A /31 or /32 network has none.
            (host_bits.to_bits() > 1).then_some(IpAddr::V4(address | host_bits))
        });
        Self { unicast: interfaces().iter().map(|one| one.address).collect(), broadcast: broadcast.collect() }
    }

    pub(super) fn contains(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || self.unicast.contains(&ip)
    }

    pub(super) fn is_broadcast(&self, ip: IpAddr) -> bool {
        self.broadcast.contains(&ip) && !self.unicast.contains(&ip)
    }
}

/// The address at which other nodes can reach this machine: the source address for traffic to `manager`, else that of
/// the default route's interface, else the only one.
pub fn address(manager: Option<&str>) -> Result<IpAddr, Error> {
    if let Some(source) = manager.and_then(source_towards) {
        return Ok(source);
    }
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    choose(interfaces(), default_interface(&routes))
        .map_err(|why| Error::usage(why).hint("add --advertise with the address that other nodes should use"))
}

/// Resolves `HOST:PORT` within a time limit.
pub(super) fn resolve(address: &str) -> Result<Vec<SocketAddr>, String> {
    let (reply, response) = sync_channel(1);
    let address = address.to_owned();
    // A lookup cannot be cancelled.
    let _detached = spawn_thread("quorate-resolve", move || drop(reply.send(address.to_socket_addrs())));
    let found = response.recv_timeout(RESOLVE_TIMEOUT).map_err(|_| "the name server does not respond")?;
    found.map(Iterator::collect).map_err(|error| error.to_string())
}

/// Connecting a UDP socket only consults the routing table.
fn source_towards(address: &str) -> Option<IpAddr> {
    ["0.0.0.0:0", "[::]:0"].into_iter().find_map(|any| {
        let socket = std::net::UdpSocket::bind(any).ok()?;
        socket.connect(address).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })
}

/// A floating address is not among them, because it does not stay with the machine.
fn interfaces() -> Vec<Interface> {
    let floating = quorate_network::floating::addresses();
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
    all.filter(|one| one.flags.contains(InterfaceFlags::IFF_UP))
        .filter_map(|one| {
            let socket = one.address?;
            let v4 = socket.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
            let address = v4.or_else(|| socket.as_sockaddr_in6().map(|v6| v6.ip().into()))?;
            (!floating.contains(&address)).then_some(Interface { name: one.interface_name, address })
        })
        .collect()
}

/// The interface of the default route with the lowest metric, given the text of `/proc/net/route`.
fn default_interface(routes: &str) -> Option<&str> {
    let defaults = routes.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, "00000000", _, _, _, _, metric, "00000000", ..] => Some((metric.parse::<u32>().ok()?, name)),
        _ => None,
    });
    defaults.min().map(|(_, name)| name)
}

fn choose(mut all: Vec<Interface>, default: Option<&str>) -> Result<IpAddr, String> {
    all.retain(|one| match one.address {
        IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_loopback() && !ip.is_unicast_link_local(),
    });
    all.sort_by_key(|one| one.address.is_ipv6());
    if let Some(found) = all.iter().find(|one| Some(one.name.as_str()) == default) {
        return Ok(found.address);
    }
    all.retain(|one| !LOCAL_BRIDGES.iter().any(|prefix| one.name.starts_with(prefix)));
    match &all[..] {
        [] => Err("this machine has no network address that other machines can reach".to_owned()),
        [first, rest @ ..] if rest.iter().all(|one| one.name == first.name) => Ok(first.address),
        several => {
            let list: Vec<_> = several.iter().map(|one| format!("{} ({})", one.address, one.name)).collect();
            Err(format!("this machine has several addresses: {}", list.join(", ")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_become_node_names() {
        for (host, name) in [("Web_01.example.com", "web-01"), ("10.0.0.7", "10-0-0-7"), ("-a-", "a")] {
            assert_eq!(name_of(host).unwrap().as_str(), name);
        }
        for host in ["", "localhost.localdomain", "__"] {
            assert_eq!(name_of(host), None, "{host}");
        }
    }

    #[test]
    fn the_default_route_wins_and_ambiguity_is_an_error() {
        let pick = |list: &str, default| {
            let pairs = list.split(' ').map(|pair| pair.split_once('=').unwrap());
            let all = pairs.map(|(name, ip)| Interface { name: name.into(), address: ip.parse().unwrap() });
            choose(all.collect(), default).map(|ip| ip.to_string())
        };
        let two = "eth0=10.0.0.1 eth1=fd00::1 eth1=10.1.0.1";
        assert_eq!(pick(two, Some("eth1")).unwrap(), "10.1.0.1");
        assert!(pick(two, None).unwrap_err().contains("10.0.0.1 (eth0), 10.1.0.1 (eth1)"));
        assert_eq!(
            pick("lo=127.0.0.1 docker0=172.17.0.1 eth0=fe80::1 eth0=fd00::1", None).unwrap(),
            "fd00::1"
        );
        assert!(pick("lo=127.0.0.1 docker0=172.17.0.1", None).unwrap_err().contains("no network address"));
        let routes = "Iface Destination Gateway Flags RefCnt Use Metric Mask\n\
            tun0 00000000 0100080A 0003 0 0 0 00000080\n\
            eth0 00000000 0100000A 0003 0 0 600 00000000\n\
            eth1 00000000 0100010A 0003 0 0 90 00000000\n";
        assert_eq!(default_interface(routes), Some("eth1"));
    }

    #[test]
    fn a_joining_node_uses_its_route_to_the_manager() {
        let manager = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        assert!(address(Some(&manager.local_addr().unwrap().to_string())).unwrap().is_loopback());
        manager.set_nonblocking(true).unwrap();
        assert_eq!(manager.recv(&mut [0]).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    }
}
