//! The source addresses under which the userspace proxy connects for public clients.
//!
//! Tasks have no IPv6, so they cannot see such a client's own address. The node's would pass every rule for private ranges.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use xxhash_rust::xxh3::xxh3_64;

/// The former range of 6to4 relays, which no client has. Common libraries count the larger reserved ranges as private.
/// Every node routes it to itself.
pub(crate) const RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(192, 88, 99, 0), 24);

/// The backends whose replies to [`RANGE`] come back to this node. The default, for bridge mode, has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    pub(crate) task_range: Option<Ipv4Net>,
    pub(crate) host_addresses: Vec<IpAddr>,
}

impl Scope {
    /// `None` leaves the choice to the kernel.
    pub(crate) fn source(&self, client: IpAddr, backend: IpAddr) -> Option<Ipv4Addr> {
        let IpAddr::V4(address) = backend else { return None };
        let replies_return = self.task_range?.contains(&address) || self.host_addresses.contains(&backend);
        of_client(client).filter(|_| replies_return)
    }
}

/// It is the same on every node, and for a whole IPv6 /64. A private client needs none.
fn of_client(client: IpAddr) -> Option<Ipv4Addr> {
    let hash = match client.to_canonical() {
        IpAddr::V4(ip) if ip.is_loopback() || ip.is_private() || ip.is_link_local() => return None,
        IpAddr::V6(ip) if ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local() => {
            return None;
        }
        IpAddr::V4(ip) => xxh3_64(&ip.octets()),
        IpAddr::V6(ip) => xxh3_64(&ip.octets()[..8]),
    };
    let [host, ..] = hash.to_be_bytes();
    Some(Ipv4Addr::from_bits(RANGE.addr().to_bits() | u32::from(host)))
}
