//! Packets that make the near end of an idle TCP connection send an acknowledgement.
//!
//! A reset must have the right sequence number, which connection tracking does not show. But a SYN on an open connection draws
//! a challenge ACK (RFC 5961), and changes nothing. A rule, or a peer that has rebooted, responds to that with a valid reset.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;

use super::flows::tuple;

const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
const TCP: u8 = 6;
const TTL: u8 = 64;
/// Of IPv4 and of TCP, without options.
const HEADER_BYTES: u8 = 20;
/// The states in which an end can wait for data.
const OPEN_STATES: [&str; 3] = [" ESTABLISHED ", " FIN_WAIT ", " CLOSE_WAIT "];

/// A SYN as the far end would send it, so that the kernel translates it like the connection's other packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Challenge {
    pub(crate) from: SocketAddrV4,
    pub(crate) to: SocketAddrV4,
    /// Connection tracking passes only a SYN-ACK from a server, and only a plain SYN from a client.
    pub(crate) is_from_server: bool,
}

impl Challenge {
    /// The IPv4 packet. The kernel fills in the ID and the checksum of its header.
    pub(crate) fn packet(&self) -> Vec<u8> {
        let addresses = [self.from.ip().octets(), self.to.ip().octets()].concat();
        let flags = if self.is_from_server { SYN | ACK } else { SYN };
        let mut segment = [0; HEADER_BYTES as usize];
        segment[0..2].copy_from_slice(&self.from.port().to_be_bytes());
        segment[2..4].copy_from_slice(&self.to.port().to_be_bytes());
        segment[12] = (HEADER_BYTES / 4) << 4;
        segment[13] = flags;
        let sum = checksum(&[&addresses[..], &[0, TCP, 0, HEADER_BYTES], &segment].concat());
        segment[16..18].copy_from_slice(&sum.to_be_bytes());
        let header = [0x45, 0, 0, 2 * HEADER_BYTES, 0, 0, 0, 0, TTL, TCP, 0, 0];
        [&header[..], &addresses[..], &segment[..]].concat()
    }
}

/// The Internet checksum of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let (words, _) = bytes.as_chunks::<2>();
    !words.iter().fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    })
}

/// One for each open connection in a listing of `conntrack -L` that has an end in `subnets`.
pub(crate) fn plan(subnets: &BTreeSet<Ipv4Net>, listing: &str) -> Vec<Challenge> {
    let open = listing.lines().filter(|line| OPEN_STATES.iter().any(|state| line.contains(state)));
    let challenge = |line: &str, is_from_server: bool| {
        let (from, to) = tuple(line, is_from_server)?;
        let is_far_end = subnets.iter().any(|subnet| subnet.contains(from.ip()));
        is_far_end.then_some(Challenge { from, to, is_from_server })
    };
    open.filter_map(|line| challenge(line, true).or_else(|| challenge(line, false))).collect()
}

/// The tasks in `subnets` to which a connection was balanced that is still being opened.
pub(crate) fn unanswered(subnets: &BTreeSet<Ipv4Net>, listing: &str) -> BTreeSet<Ipv4Addr> {
    let backend = |line: &str| {
        let (_, requested) = tuple(line, false)?;
        let (actual, _) = tuple(line, true)?;
        let is_silent = subnets.iter().any(|subnet| subnet.contains(actual.ip()));
        (is_silent && requested != actual).then_some(*actual.ip())
    };
    listing.lines().filter(|line| line.contains(" SYN_SENT ")).filter_map(backend).collect()
}
