//! Lets a machine reach its own manager without the advertised address.
//!
//! Behind a one-to-one NAT without hairpin, that address works from everywhere but the machine itself. Only the dialer
//! substitutes it, so redirects, member lists and saved contexts keep addresses that are valid for all.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::{ManagerAddresses, Tls};

/// Where this machine reaches a listener of its own manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalRoute {
    advertised: String,
    local: SocketAddr,
}

impl LocalRoute {
    /// The route to a listener that is bound to `bound`, and that others know as `advertised`.
    pub fn new(advertised: &str, bound: SocketAddr) -> Self {
        let mut local = bound;
        match bound.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => local.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => local.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        Self { advertised: authority(advertised).to_owned(), local }
    }

    /// The local address that stands for `address`, if this route is for it.
    pub fn resolve(&self, address: &str) -> Option<SocketAddr> {
        self.advertised.eq_ignore_ascii_case(authority(address)).then_some(self.local)
    }

    /// Whether several managers advertise the address. It is then a load balancer's, and must keep leading to all.
    pub fn is_shared(&self, managers: &[ManagerAddresses]) -> bool {
        let addresses = managers.iter().flat_map(|manager| [&manager.api, &manager.agents, &manager.raft]);
        addresses.filter(|address| self.resolve(address).is_some()).count() > 1
    }
}

/// `HOST:PORT` of an address that may be a URL.
fn authority(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, rest)| rest).trim_end_matches('/')
}

impl Tls {
    /// Makes connections with these credentials try the local address of a route before the advertised one.
    pub fn set_local_routes(&self, routes: Vec<LocalRoute>) {
        self.shared.local.send_modify(|local| local.routes = routes);
    }

    /// The local address that stands for `address`, if that belongs to this machine's manager alone.
    pub fn local_address(&self, address: &str) -> Option<SocketAddr> {
        let local = self.shared.local.borrow();
        let membership = self.shared.membership.borrow();
        let mut own = local.routes.iter().filter(|route| !route.is_shared(&membership.managers));
        own.find_map(|route| route.resolve(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Material;

    fn routed(advertised: &str, bound: &str) -> Tls {
        let tls = Tls::new(None, false, Material::default());
        tls.set_local_routes(vec![LocalRoute::new(advertised, bound.parse().unwrap())]);
        tls
    }

    #[test]
    fn only_the_advertised_address_leads_to_the_listener() {
        for (bound, local) in
            [("0.0.0.0:1", "127.0.0.1:1"), ("[::]:1", "[::1]:1"), ("10.0.0.1:1", "10.0.0.1:1")]
        {
            let tls = routed("m1.test:7420", bound);
            assert_eq!(tls.local_address("https://M1.test:7420/"), Some(local.parse().unwrap()));
            assert_eq!(tls.local_address("m1.test:7430"), None);
            assert_eq!(tls.local_address("m2.test:7420"), None);
        }
    }

    #[test]
    fn a_load_balancer_is_not_bypassed() {
        let tls = routed("lb.test:443", "0.0.0.0:1");
        let manager = ManagerAddresses { api: "lb.test:443".to_owned(), ..ManagerAddresses::default() };
        for is_routed in [true, false] {
            tls.shared.membership.send_modify(|membership| membership.managers.push(manager.clone()));
            assert_eq!(tls.local_address("lb.test:443").is_some(), is_routed);
        }
    }
}
