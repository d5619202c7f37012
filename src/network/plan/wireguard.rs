//! The `wg set` arguments that take a device to the planned peers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use ipnet::Ipv4Net;
use quorate_base::Timestamp;

use super::{Peer, Topology};

/// Keeps NAT mappings open, and makes a restarted node renew its sessions at once.
const KEEPALIVE_SECONDS: u32 = 25;
/// A peer without a handshake for this long has no session, so its learned endpoint has stopped working.
const SESSION_LIFETIME: Duration = Duration::from_secs(180);

/// A peer of the device.
struct Observed {
    endpoint: Option<SocketAddr>,
    subnet: Option<Ipv4Net>,
    /// The epoch if there was none.
    handshake: Timestamp,
}

impl Observed {
    /// Returns the peer with its key.
    fn parse<'d>(row: &[&'d str]) -> Option<(&'d str, Self)> {
        let &[key, _, endpoint, allowed, handshake, ..] = row else { return None };
        let handshake = Timestamp::EPOCH.saturating_add(Duration::from_secs(handshake.parse().unwrap_or(0)));
        Some((key, Self { endpoint: endpoint.parse().ok(), subnet: allowed.parse().ok(), handshake }))
    }
}

/// The peers that have a key, with the endpoints that they announce.
fn announced(topology: &Topology) -> impl Iterator<Item = (&Peer, SocketAddr)> {
    let port = u16::try_from(topology.port).unwrap_or_default();
    let keyed = topology.peers.iter().filter(|peer| is_key(&peer.wireguard_key));
    keyed.map(move |peer| (peer, SocketAddr::new(peer.address, port)))
}

/// Whether `wg` accepts this as a key. It would refuse the whole command for one that is malformed.
pub(crate) fn is_key(text: &str) -> bool {
    let [body @ .., last, b'='] = text.as_bytes() else { return false };
    body.len() == 42
        && body.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(byte))
        && b"AEIMQUYcgkosw048".contains(last)
}

/// `previous` is the topology that this daemon last configured, and `dump` the output of `wg show DEVICE dump`.
/// The private key, if needed, is read from standard input.
pub(crate) fn changes(
    topology: &Topology,
    previous: Option<&Topology>,
    public_key: &str,
    dump: &str,
    now: Timestamp,
) -> Vec<String> {
    let mut rows = dump.lines().map(|line| line.split('\t').collect::<Vec<_>>());
    let own = rows.next().unwrap_or_default();
    let mut changes = Vec::new();
    if own.get(1) != Some(&public_key) {
        changes.push("private-key /dev/stdin".to_owned());
    }
    if own.get(2).and_then(|port| port.parse().ok()) != Some(topology.port) {
        changes.push(format!("listen-port {}", topology.port));
    }
    let mut observed: BTreeMap<_, _> = rows.filter_map(|row| Observed::parse(&row)).collect();
    let announced_before: BTreeMap<_, _> =
        previous.into_iter().flat_map(announced).map(|(peer, endpoint)| (peer.node, endpoint)).collect();
    for (peer, endpoint) in announced(topology) {
        let key = peer.wireguard_key.as_str();
        let subnet = peer.subnet;
        let has_moved = announced_before.get(&peer.node).is_some_and(|old| *old != endpoint);
        let is_correct = observed.remove(key).is_some_and(|found| {
            // WireGuard learns an endpoint from the peer's packets. Behind a router, only that one works.
            let keeps_learned = !has_moved && now.since(found.handshake) < SESSION_LIFETIME;
            found.subnet == Some(subnet) && (found.endpoint == Some(endpoint) || keeps_learned)
        });
        if !is_correct && key != public_key {
            changes.push(format!(
                "peer {key} endpoint {endpoint} allowed-ips {subnet} persistent-keepalive {KEEPALIVE_SECONDS}"
            ));
        }
    }
    changes.extend(observed.keys().map(|key| format!("peer {key} remove")));
    changes
}
