//! Asks the subnet whether another machine has an address, and listens for VRRP meanwhile.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::LinkAddr;
use socket2::{Domain, Protocol, Socket, Type};

use super::config::{VRRP_GROUP_V4, VRRP_GROUP_V6};
use super::interfaces::{Interfaces, Placement};
use crate::plan::floating::VRRP;

const ETHERTYPE_ARP: u16 = 0x0806;
const NEIGHBOR_SOLICITATION: u8 = 135;
const NEIGHBOR_ADVERTISEMENT: u8 = 136;
/// The question is repeated after this many polls.
const REPEAT_POLLS: u32 = 3;
/// The most packets that one poll reads from a socket.
const MAX_PACKETS: usize = 1024;

type Mac = [u8; 6];

/// Which advertisements a probe hears.
#[derive(Clone, Copy)]
pub(super) enum Audience {
    /// Those that are addressed to this node.
    Node,
    /// Also those to the whole subnet.
    Subnet,
}

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Describes the machine that answers for the address.
    pub(super) user: Option<String>,
    pub(super) router_ids: BTreeSet<u8>,
}

/// A probe in progress. It never blocks.
pub(super) struct Probe {
    address: IpAddr,
    vrrp: Socket,
    /// `None` for a provider's address, for which the provider's network may answer.
    question: Option<Question>,
    pub(super) polls: u32,
    pub(super) findings: Findings,
}

impl Probe {
    pub(super) fn open(
        address: IpAddr,
        is_providers: bool,
        placement: &Placement,
        interfaces: &Interfaces,
        audience: Audience,
    ) -> Result<Self, String> {
        let open = || -> io::Result<Self> {
            let link = interfaces.links.iter().find(|(name, _)| *name == placement.interface);
            let link = link.map(|(_, link)| link);
            let index = nix::net::if_::if_nametoindex(placement.interface.as_str())?;
            let vrrp = listen(placement.source, index, audience)?;
            let question =
                link.filter(|_| !is_providers).map(|link| Question::open(address, link, index, interfaces));
            Ok(Self {
                address,
                vrrp,
                question: question.transpose()?,
                polls: 0,
                findings: Findings::default(),
            })
        };
        open().map_err(|error| format!("cannot probe the network on {}: {error}", placement.interface))
    }

    pub(super) fn poll(&mut self) {
        let is_ipv4 = self.address.is_ipv4();
        self.findings
            .router_ids
            .extend(received(&self.vrrp).filter_map(|packet| router_id(&packet, is_ipv4)));
        if let Some(question) = &self.question {
            let user =
                received(&question.socket).find_map(|packet| user(&packet, self.address, &question.own));
            self.findings.user = user.or(self.findings.user.take());
            if self.polls.is_multiple_of(REPEAT_POLLS) {
                let _link_is_down = question.send();
            }
        }
        self.polls += 1;
    }
}

/// An ARP probe (RFC 5227) or a neighbor solicitation (RFC 4861). Neither redirects the address's traffic.
struct Question {
    socket: Socket,
    packet: Vec<u8>,
    /// An ARP frame has its destination in it.
    destination: Option<SocketAddrV6>,
    /// A second interface of this host on the same segment answers too.
    own: Vec<Mac>,
}

impl Question {
    fn open(address: IpAddr, link: &LinkAddr, index: u32, interfaces: &Interfaces) -> io::Result<Self> {
        let own = interfaces.links.iter().filter_map(|(_, link)| link.addr()).collect();
        let mac = link.addr().unwrap_or_default();
        match address {
            IpAddr::V4(target) => {
                let socket = raw(Domain::PACKET, i32::from(ETHERTYPE_ARP.to_be()).into())?;
                nix::sys::socket::bind(socket.as_raw_fd(), link)?;
                Ok(Self { socket, packet: arp_probe(mac, target), destination: None, own })
            }
            IpAddr::V6(target) => {
                let socket = raw(Domain::IPV6, Protocol::ICMPV6)?;
                socket.set_multicast_hops_v6(255)?;
                socket.set_multicast_loop_v6(false)?;
                let [.., high, low] = target.segments();
                let solicited = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low);
                let destination = Some(SocketAddrV6::new(solicited, 0, 0, index));
                Ok(Self { socket, packet: solicitation(mac, target), destination, own })
            }
        }
    }

    fn send(&self) -> io::Result<usize> {
        match self.destination {
            Some(group) => self.socket.send_to(&self.packet, &group.into()),
            None => self.socket.send(&self.packet),
        }
    }
}

fn raw(domain: Domain, protocol: Protocol) -> io::Result<Socket> {
    Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))
}

/// Like keepalived, this socket gets only what the host's firewall passes.
fn listen(source: IpAddr, index: u32, audience: Audience) -> io::Result<Socket> {
    let local = SocketAddr::new(source, 0);
    let socket = raw(Domain::for_address(local), i32::from(VRRP).into())?;
    match (audience, source) {
        (Audience::Node, _) => socket.bind(&local.into())?,
        (Audience::Subnet, IpAddr::V4(source)) => socket.join_multicast_v4(&VRRP_GROUP_V4, &source)?,
        (Audience::Subnet, IpAddr::V6(_)) => socket.join_multicast_v6(&VRRP_GROUP_V6, index)?,
    }
    Ok(socket)
}

/// The beginning of each waiting packet.
fn received(mut socket: &Socket) -> impl Iterator<Item = Vec<u8>> {
    let next = move || {
        let mut packet = vec![0; 128];
        let length = socket.read(&mut packet).ok()?;
        packet.truncate(length);
        Some(packet)
    };
    std::iter::from_fn(next).take(MAX_PACKETS)
}

fn arp_probe(mac: Mac, target: Ipv4Addr) -> Vec<u8> {
    let broadcast = [0xff; 6];
    let ipv4_over_ethernet_request = [0, 1, 8, 0, 6, 4, 0, 1];
    let ethernet: [&[u8]; 3] = [&broadcast, &mac, &ETHERTYPE_ARP.to_be_bytes()];
    let arp: [&[u8]; 5] = [&ipv4_over_ethernet_request, &mac, &[0; 4], &[0; 6], &target.octets()];
    [ethernet.concat(), arp.concat()].concat()
}

/// The kernel fills in the checksum.
fn solicitation(mac: Mac, target: Ipv6Addr) -> Vec<u8> {
    let source_option = [1, 1];
    let parts: [&[u8]; 5] = [&[NEIGHBOR_SOLICITATION], &[0; 7], &target.octets(), &source_option, &mac];
    parts.concat()
}

/// The machine that claims `address` in an ARP frame or an ICMPv6 message, unless it is this one.
fn user(packet: &[u8], address: IpAddr, own: &[Mac]) -> Option<String> {
    let (is_claim, mac) = match address {
        IpAddr::V4(address) => (*packet.get(28..32)? == address.octets(), packet.get(22..28)?),
        IpAddr::V6(address) => {
            let is_advertisement = packet.first() == Some(&NEIGHBOR_ADVERTISEMENT);
            (is_advertisement && *packet.get(8..24)? == address.octets(), packet.get(26..32)?)
        }
    };
    if !is_claim || own.iter().any(|own| own.as_slice() == mac) {
        return None;
    }
    let bytes: Vec<_> = mac.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("the machine with MAC address {}", bytes.join(":")))
}

/// A raw socket delivers the IP header only for IPv4.
fn router_id(packet: &[u8], is_ipv4: bool) -> Option<u8> {
    let header = if is_ipv4 { usize::from(packet.first()? & 0x0f) * 4 } else { 0 };
    packet.get(header + 1).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: Mac = [2, 0, 0, 0, 0, 0xab];

    #[test]
    fn only_another_machines_claim_counts() {
        let ipv4 = Ipv4Addr::new(192, 0, 2, 100);
        let mut reply = arp_probe(MAC, Ipv4Addr::UNSPECIFIED);
        reply[28..32].copy_from_slice(&ipv4.octets());
        let ipv6: Ipv6Addr = "fd00::100".parse().unwrap();
        let mut advertisement = solicitation(MAC, ipv6);
        advertisement[0] = NEIGHBOR_ADVERTISEMENT;
        for (address, question, claim) in [
            (IpAddr::V4(ipv4), arp_probe(MAC, ipv4), reply),
            (IpAddr::V6(ipv6), solicitation(MAC, ipv6), advertisement),
        ] {
            assert!(user(&claim, address, &[]).unwrap().ends_with("02:00:00:00:00:ab"));
            assert_eq!(user(&claim, address, &[MAC]), None);
            assert_eq!(user(&question, address, &[]), None, "all nodes probe at once");
            assert_eq!(user(&claim[..30], address, &[]), None);
        }
    }
}
