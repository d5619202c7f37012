use std::collections::BTreeSet;

use super::rules::{Kernel, execute};
use super::{sample, topology};
use crate::plan::pseudo_address::{RANGE, Scope};
use crate::plan::reach::Host;
use crate::plan::ruleset::Ruleset;
use crate::plan::{Topology, flows, links, ports, rules};

#[test]
fn transit_follows_the_tunnel_and_the_support_of_both_nodes() {
    let mut kernel = Kernel::new();
    let mut old = Ruleset::default();
    for (wireguard, here, there) in
        [(false, true, false), (true, true, true), (true, false, true), (false, true, true)]
    {
        let desired = sample(|map| map.peers.get_mut(&2).unwrap().keeps_client_addresses = there);
        let topology = Topology { wireguard, keeps_client_addresses: here, ..topology(&desired) };
        let new = rules::plan(&topology, &desired, &ports::plan(&desired), &Host::default());
        execute(&mut kernel, &new.changes_from(&old));
        assert_eq!(kernel["@transit_hops"] == ["10.210.2.0"], there);
        assert_eq!(kernel["transit_sources"].is_empty(), !here);
        let has_device = links::devices(&topology, &[]).iter().any(|line| line.starts_with("link add qr-in"));
        assert_eq!(has_device, wireguard && here);
        assert_eq!(kernel.contains_key("transit_input"), has_device, "its port must be guarded");
        old = new;
    }
}

#[test]
fn transit_stays_within_wireguard() {
    let topology = Topology { wireguard: true, keeps_client_addresses: true, ..topology(&sample(|_| {})) };
    let commands = links::forwarding(&topology, "qr-in", &BTreeSet::new());
    assert_eq!(commands, ["fdb replace 02:51:0a:d2:02:00 dev qr-in dst 10.210.2.1"]);
}

#[test]
fn public_clients_get_a_pseudo_address_where_replies_can_return() {
    let scope =
        Scope { task_range: "10.210.0.0/16".parse().ok(), host_addresses: vec![[10, 0, 0, 1].into()] };
    let source =
        |client: &str, backend: &str| scope.source(client.parse().unwrap(), backend.parse().unwrap());
    for private in ["::1", "::ffff:127.0.0.1", "192.168.1.9", "fd00::9", "fe80::9"] {
        assert_eq!(source(private, "10.210.2.3"), None, "{private}");
    }
    assert_eq!(source("2001:db8::1", "10.210.2.3"), source("2001:db8::2", "10.210.2.3"));
    let of_networks: BTreeSet<_> =
        (1..=20).map(|network| source(&format!("2001:db8:{network}::1"), "10.210.2.3").unwrap()).collect();
    assert!(of_networks.len() > 10 && of_networks.iter().all(|address| RANGE.contains(address)));
    assert!(source("::ffff:203.0.113.7", "10.0.0.1").is_some());
    assert_eq!(source("203.0.113.7", "10.0.0.2"), None);
}

#[test]
fn a_flow_leaves_the_proxy_once_the_kernel_can_carry_it() {
    let desired = sample(|_| {});
    let local: [std::net::IpAddr; 2] = [[10, 0, 0, 1].into(), [127, 0, 0, 1].into()];
    for (to, port, moves) in [
        ("10.0.0.1", 8000, true),
        ("10.0.0.1", 53, false),
        ("127.0.0.1", 8000, false),
        ("10.0.0.2", 8000, false),
    ] {
        let line = format!(
            "udp 17 29 src=10.0.0.9 dst={to} sport=1 dport={port} src={to} dst=10.0.0.9 sport={port} dport=1"
        );
        let found = flows::proxied(&topology(&desired), &local, &ports::plan(&desired), &line);
        assert_eq!(!found.is_empty(), moves, "{line}");
    }
}
