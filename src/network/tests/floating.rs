use quorate_proto::agent::NetworkMap;
use quorate_proto::common::{FloatingAddress, FloatingReport};

use super::{sample, topology};
use crate::Desired;
use crate::plan::floating::{api_proxies, elections};
use crate::plan::ports::Ports;
use crate::plan::reach::Host;
use crate::plan::{control, rules};

const ADDRESS: &str = "10.0.0.100";

/// Both nodes are managers and members.
fn floating(change: impl FnOnce(&mut NetworkMap)) -> Desired {
    sample(|map| {
        map.floating_addresses.push(FloatingAddress {
            address: ADDRESS.into(),
            router_id: 200,
            ..Default::default()
        });
        for peer in map.peers.values_mut() {
            map.manager_api_addresses.push(format!("{}:9000", peer.address));
            let source = peer.address.clone();
            peer.floating.push(FloatingReport {
                address: ADDRESS.into(),
                source,
                ready: true,
                ..Default::default()
            });
        }
        change(map);
    })
}

fn script(desired: &Desired) -> String {
    let host = Host { addresses: vec![[10, 0, 0, 1].into()], ..Host::default() };
    rules::plan(&topology(desired), desired, &Ports::new(), &host).replacement()
}

#[test]
fn a_down_node_stays_a_member_but_succeeds_nobody() {
    assert!(elections(&floating(|_| {}))[0].has_successor());
    let desired = floating(|map| map.peers.get_mut(&2).unwrap().down = true);
    let election = elections(&desired).remove(0);
    assert_eq!(election.others.len(), 1);
    assert!(!election.has_successor());
    assert_eq!(api_proxies(&desired)[0].1.backends.len(), 1);
}

#[test]
fn only_addresses_of_the_same_family_become_peers() {
    for source in ["fd00::2", "10.0.0.2 }", "10.0.0.1", ""] {
        let desired = floating(|map| map.peers.get_mut(&2).unwrap().floating[0].source = source.into());
        assert!(elections(&desired)[0].others.is_empty(), "{source}");
    }
}

#[test]
fn the_api_is_served_by_the_local_manager_or_else_the_proxy() {
    let mut desired = floating(|_| {});
    let rule = "ip daddr 10.0.0.100 tcp dport 9000 fib daddr type local dnat ip to 10.0.0.1";
    assert!(script(&desired).contains(&format!("{rule}:7454")));
    desired.node.has_leaders_map = true;
    assert!(script(&desired).contains(&format!("{rule}:9000")));
    for closed_to_tasks in ["10.0.0.100:9000", "10.0.0.1:7454"] {
        assert!(control::of_cluster(&desired).contains(&closed_to_tasks.parse().unwrap()));
    }

    let private = floating(|map| map.floating_addresses[0].no_api = true);
    assert!(script(&private).contains("ip daddr 10.0.0.100 tcp dport 9000 reject"));
    assert!(!script(&private).contains(rule) && api_proxies(&private).is_empty());
}
