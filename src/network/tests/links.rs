use quorate_base::Timestamp;
use serde_json::{from_value, json};

use super::{sample, topology};
use crate::host::uplink;
use crate::plan::links::{self, Link, Route};
use crate::plan::{ranges, wireguard};
use crate::{Config, Node};

#[test]
fn only_missing_and_stale_routes_are_changed() {
    let observed: Vec<Route> = from_value(json!([
        {"dst": "default", "gateway": "10.0.0.254", "dev": "eth0"},
        {"type": "unreachable", "dst": "10.210.0.0/16", "protocol": "81"},
        {"dst": "10.210.2.0/24", "gateway": "10.210.2.0", "dev": "qr-vx", "protocol": "81", "prefsrc": "10.210.1.1"},
        {"dst": "10.210.7.0/24", "gateway": "10.210.7.0", "dev": "qr-vx", "protocol": "81", "prefsrc": "10.210.1.1"},
        {"dst": "10.210.1.3", "dev": "qr-t0ad20103", "protocol": "81", "prefsrc": "10.210.1.1"},
        {"dst": "10.211.0.0/16", "dev": "qr-gw", "protocol": "81", "prefsrc": "10.210.1.1"},
    ]))
    .unwrap();
    let devices = [Link { ifname: "qr-t0ad20102".into(), ..Link::default() }];
    assert_eq!(
        links::routes(&topology(&sample(|_| {})), &devices, &observed),
        [
            "route delete 10.210.7.0/24 proto 81",
            "route replace local 192.88.99.0/24 dev qr-gw table main src 10.210.1.1 proto 81",
            "route replace 10.210.1.0/24 dev qr-gw via 10.210.1.0 onlink src 10.210.1.1 proto 81",
            "route replace 10.210.1.2 dev qr-t0ad20102 src 10.210.1.1 proto 81"
        ]
    );
}

#[test]
fn a_range_must_not_hide_a_network_of_the_host() {
    for (dst, protocol, allowed) in [
        ("default", "dhcp", true),
        ("10.0.0.0/8", "dhcp", true),
        ("10.210.2.0/24", "81", true),
        ("10.0.0.0/8", "kernel", false),
        ("10.211.4.0/24", "static", false),
        ("10.210.0.7", "", false),
    ] {
        let routes = [Route { dst: dst.into(), protocol: protocol.into(), ..Route::default() }];
        assert_eq!(
            links::check_overlap(ranges(&sample(|_| {}).settings()).unwrap(), &routes).is_ok(),
            allowed,
            "{dst}"
        );
    }
}

#[test]
fn the_data_interface_follows_the_configuration() {
    let devices: Vec<Link> = from_value(json!([
        {"ifname": "lo", "addr_info": [{"local": "127.0.0.1", "scope": "host"}]},
        {"ifname": "eth1", "addr_info": [{"local": "fd00::1", "scope": "global"}, {"local": "10.1.0.1", "scope": "global"}]},
    ]))
    .unwrap();
    for (interface, address, expected) in [
        (Some("eth1"), "", "10.1.0.1 as 10.1.0.1"),
        (None, "fd00::1", "fd00::1 as fd00::1"),
        (Some("eth1"), "192.0.2.1", "10.1.0.1 as 192.0.2.1"),
        (Some("eth9"), "", "does not exist"),
        (Some("lo"), "", "no usable address"),
        (None, "", "cannot use the loopback address"),
    ] {
        let config = Config {
            interface: interface.map(Into::into),
            address: address.parse().ok(),
            ..Config::default()
        };
        let node = Node { config, manager: Some([127, 0, 0, 1].into()), ..Node::default() };
        let found = uplink::select(&node, &devices)
            .map_or_else(|error| error, |it| format!("{} as {}", it.local, it.announced));
        assert!(found.contains(expected), "{found}");
    }
}

const NOW: Timestamp = Timestamp::from_millis(1_000_000);

#[test]
fn wireguard_keeps_correct_peers_and_skips_malformed_keys() {
    let key = format!("{}=", "A".repeat(43));
    let with_key =
        |key: &str| topology(&sample(|map| map.peers.get_mut(&2).unwrap().wireguard_key = key.into()));
    let dump =
        format!("private\tpublic\t4790\toff\n{key}\t(none)\t10.0.0.2:4790\t10.210.2.0/24\t0\t0\t0\t25\n");
    assert!(wireguard::changes(&with_key(&key), None, "public", &dump, NOW).is_empty());
    assert_eq!(
        wireguard::changes(&with_key("x allowed-ips ::/0"), None, "public", &dump, NOW),
        [format!("peer {key} remove")]
    );
    assert_eq!(wireguard::changes(&with_key(&key), None, "public", "", NOW).len(), 3);
}

#[test]
fn a_learned_endpoint_stays_until_the_peer_moves_or_its_session_expires() {
    let key = format!("{}=", "A".repeat(43));
    let at = |address: &str| {
        topology(&sample(|map| {
            let peer = map.peers.get_mut(&2).unwrap();
            peer.wireguard_key.clone_from(&key);
            peer.address = address.into();
        }))
    };
    let current = at("192.168.2.2");
    let reset =
        format!("peer {key} endpoint 192.168.2.2:4790 allowed-ips 10.210.2.0/24 persistent-keepalive 25");
    for (previous, handshake, is_reset) in [
        (Some("192.168.2.2"), 900, false),
        (None, 900, false),
        (Some("192.168.2.9"), 900, true),
        (Some("192.168.2.2"), 800, true),
        (None, 0, true),
    ] {
        let dump = format!(
            "private\tpublic\t4790\toff\n{key}\t(none)\t203.0.113.7:61000\t10.210.2.0/24\t{handshake}\n"
        );
        let changes = wireguard::changes(&current, previous.map(at).as_ref(), "public", &dump, NOW);
        assert_eq!(changes.first(), is_reset.then_some(&reset), "{previous:?} {handshake}");
    }
}
