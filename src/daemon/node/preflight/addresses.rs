//! Finds addresses that cannot work, without contacting another node.

use std::net::{IpAddr, SocketAddr};

use quorate_daemon_shared::NodeOptions;
use quorate_daemon_shared::addresses::with_port;
use quorate_pki::Role;

use crate::error::Error;
use crate::node::detect::{self, OwnAddresses};
use crate::node::dir::NodeConfig;
use crate::node::readdress::Endpoint;

/// The addresses of `--advertise`, if it is given. A command asks only once, because a silent name server takes seconds.
pub fn advertised_addresses(options: &NodeOptions) -> Result<Vec<IpAddr>, Error> {
    Ok(options.advertise.as_deref().map(resolve).transpose()?.unwrap_or_default())
}

/// Checks the address flags against each other and against the machine.
pub(super) fn check(options: &NodeOptions, advertised: &[IpAddr], role: Role) -> Result<(), Error> {
    let own = OwnAddresses::read();
    check_each(options, advertised, &own)?;
    match &options.advertise {
        Some(host) if role == Role::Manager => check_pair(host, advertised, options.listen, &own),
        _ => Ok(()),
    }
}

/// What a first node must take on trust: from the inside, a NAT's address looks like a wrong one.
pub fn unverified_addresses(config: &NodeConfig) -> Vec<IpAddr> {
    let own = OwnAddresses::read();
    let advertised = Endpoint::of(&config.manager.config).host.parse::<IpAddr>().ok();
    let announced = advertised.into_iter().chain(config.agent.config.network.node.address);
    let mut foreign: Vec<_> = announced.filter(|ip| !own.contains(*ip)).collect();
    foreign.dedup();
    foreign
}

fn resolve(host: &str) -> Result<Vec<IpAddr>, Error> {
    let found = detect::resolve(&with_port(host, 0)).map_err(|why| {
        Error::invalid(format!("cannot resolve --advertise {host}: {why}"))
            .hint("correct the name, add it to DNS or /etc/hosts, or advertise an IP address")
    })?;
    Ok(found.iter().map(SocketAddr::ip).collect())
}

fn check_each(options: &NodeOptions, advertised: &[IpAddr], own: &OwnAddresses) -> Result<(), Error> {
    let flags = [
        ("--advertise", advertised),
        ("--listen", options.listen.as_slice()),
        ("--data-address", options.data_address.as_slice()),
    ];
    for (flag, addresses) in flags {
        // One usable address of a host name is enough.
        let kinds: Option<Vec<_>> = addresses.iter().map(|ip| Some((ip, unusable_kind(*ip, own)?))).collect();
        if let Some([(ip, kind), ..]) = kinds.as_deref() {
            return Err(Error::invalid(format!(
                "{flag}: other nodes cannot connect to the {kind} address {ip}"
            ))
            .hint(format!("set {flag} to an address of this machine; ip -brief address lists them")));
        }
    }
    Ok(())
}

fn unusable_kind(ip: IpAddr, own: &OwnAddresses) -> Option<&'static str> {
    match ip {
        _ if ip.is_multicast() => Some("multicast"),
        IpAddr::V4(v4) if v4.is_broadcast() || own.is_broadcast(ip) => Some("broadcast"),
        IpAddr::V6(v6) if v6.is_unicast_link_local() => Some("link-local"),
        _ => None,
    }
}

/// Checks that a connection to `host`, which has the addresses `advertised`, can arrive at the listener.
fn check_pair(
    host: &str,
    advertised: &[IpAddr],
    listen: Option<IpAddr>,
    own: &OwnAddresses,
) -> Result<(), Error> {
    let listen = crate::node::options::listen_address(host, advertised, listen);
    let is_name = host.parse::<IpAddr>().is_err();
    let arrives = |ip: &IpAddr| {
        // Debian maps the host's name to 127.0.1.1, which says nothing about the address that others get.
        let is_local_alias = is_name && ip.is_loopback() && host != "localhost";
        let may_be_forwarded = !own.contains(*ip) && ip.is_ipv4() == listen.is_ipv4();
        let is_covered = listen.is_unspecified() && (listen.is_ipv6() || ip.is_ipv4());
        *ip == listen || is_covered || (!listen.is_loopback() && (may_be_forwarded || is_local_alias))
    };
    if advertised.iter().any(arrives) {
        return Ok(());
    }
    let wildcard = if advertised.iter().any(IpAddr::is_ipv4) { "0.0.0.0" } else { "::" };
    Err(Error::invalid(format!("connections to --advertise {host} cannot arrive at --listen {listen}"))
        .hint(format!("correct --advertise, or use --listen {wildcard}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn own() -> OwnAddresses {
        OwnAddresses {
            unicast: ["10.0.0.1", "10.1.0.1", "fd00::1"].map(ip).into(),
            broadcast: vec![ip("10.0.0.255")],
        }
    }

    #[test]
    fn the_advertised_address_must_be_able_to_lead_to_the_listener() {
        for (host, resolved, listen, works) in [
            ("10.0.0.1", "10.0.0.1", None, true),
            ("192.0.2.1", "192.0.2.1", Some("0.0.0.0"), true),
            ("192.0.2.1", "192.0.2.1", Some("10.0.0.1"), true),
            ("10.0.0.1", "10.0.0.1", Some("::"), true),
            ("m1", "127.0.1.1", Some("10.0.0.1"), true),
            ("localhost", "127.0.0.1", Some("10.0.0.1"), false),
            ("192.0.2.1", "192.0.2.1", Some("127.0.0.1"), false),
            ("127.0.0.1", "127.0.0.1", Some("10.0.0.1"), false),
            ("10.0.0.1", "10.0.0.1", Some("10.1.0.1"), false),
            ("m1", "fd00::1", None, true),
            ("m1", "fd00::1", Some("0.0.0.0"), false),
        ] {
            let checked = check_pair(host, &[ip(resolved)], listen.map(ip), &own());
            assert_eq!(checked.is_ok(), works, "{host} {listen:?}");
        }
    }

    #[test]
    fn an_address_must_name_one_machine() {
        for (address, kind) in
            [("224.0.0.1", "multicast"), ("10.0.0.255", "broadcast"), ("fe80::1", "link-local")]
        {
            let options = NodeOptions::default();
            let refusal = check_each(&options, &[ip(address)], &own()).unwrap_err().message;
            assert_eq!(
                refusal,
                format!("--advertise: other nodes cannot connect to the {kind} address {address}")
            );
            check_each(&options, &[ip(address), ip("10.0.0.1")], &own()).unwrap();
        }
    }
}
