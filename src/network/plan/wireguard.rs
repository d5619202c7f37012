//! The `wg set` arguments that take a device to the planned peers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::Topology;

/// Keeps NAT mappings open, and makes a restarted node renew its sessions at once.
const KEEPALIVE_SECONDS: u32 = 25;

/// Whether `wg` accepts this as a key. It would refuse the whole command for one that is malformed.
pub(crate) fn is_key(text: &str) -> bool {
    let [body @ .., last, b'='] = text.as_bytes() else { return false };
    body.len() == 42
        && body.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(byte))
        && b"AEIMQUYcgkosw048".contains(last)
}

/// `dump` is the output of `wg show DEVICE dump`. The private key, if needed, is read from standard input.
pub(crate) fn changes(topology: &Topology, public_key: &str, dump: &str) -> Vec<String> {
    let mut rows = dump.lines().map(|line| line.split('\t').collect::<Vec<_>>());
    let own = rows.next().unwrap_or_default();
    let mut changes = Vec::new();
    if own.get(1) != Some(&public_key) {
        changes.push("private-key /dev/stdin".to_owned());
    }
    if own.get(2).and_then(|port| port.parse().ok()) != Some(topology.port) {
        changes.push(format!("listen-port {}", topology.port));
    }
    let mut observed: BTreeMap<_, _> = rows
        .filter_map(|row| match row[..] {
            [key, _, endpoint, allowed, ..] => Some((key, (endpoint.parse().ok(), allowed.parse().ok()))),
            _ => None,
        })
        .collect();
    for peer in topology.peers.iter().filter(|peer| is_key(&peer.wireguard_key)) {
        let key = peer.wireguard_key.as_str();
        let subnet = peer.subnet;
        let endpoint = SocketAddr::new(peer.address, u16::try_from(topology.port).unwrap_or_default());
        if observed.remove(key) != Some((Some(endpoint), Some(subnet))) && key != public_key {
            changes.push(format!(
                "peer {key} endpoint {endpoint} allowed-ips {subnet} persistent-keepalive {KEEPALIVE_SECONDS}"
            ));
        }
    }
    changes.extend(observed.keys().map(|key| format!("peer {key} remove")));
    changes
}
