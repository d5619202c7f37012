//! Which connections across dead tunnels are reset.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use quorate_proto::agent::NetworkMap;

use super::avoidance::avoiding;
use super::table;
use crate::Fault::{Dead, DropsLarge};
use crate::plan::challenges::{self, Challenge};
use crate::plan::losses::Losses;

const WEB: Ipv4Addr = Ipv4Addr::new(10, 210, 2, 3);
const DB: Ipv4Addr = Ipv4Addr::new(10, 210, 2, 4);
const LISTING: &str = "\
tcp 6 9 ESTABLISHED src=10.210.1.2 dst=10.211.0.2 sport=1001 dport=80 src=10.210.2.4 dst=10.210.1.2 sport=80 dport=1001
tcp 6 9 ESTABLISHED src=10.210.2.3 dst=10.210.1.2 sport=1002 dport=80 src=10.210.1.2 dst=10.211.0.9 sport=80 dport=1002
tcp 6 9 ESTABLISHED src=10.210.1.2 dst=10.211.0.3 sport=1003 dport=80 src=10.210.3.4 dst=10.210.1.2 sport=80 dport=1003
tcp 6 9 TIME_WAIT src=10.210.1.2 dst=10.211.0.2 sport=1004 dport=80 src=10.210.2.4 dst=10.210.1.2 sport=80 dport=1004
tcp 6 9 SYN_SENT src=10.0.0.9 dst=10.0.0.1 sport=1005 dport=88 [UNREPLIED] src=10.210.2.3 dst=10.0.0.9 sport=80 dport=1005
tcp 6 9 SYN_SENT src=10.210.1.1 dst=10.210.2.1 sport=1006 dport=53 [UNREPLIED] src=10.210.2.1 dst=10.210.1.1 sport=53 dport=1006
";

/// As the managers do: only a service's last task stays ready.
fn mark_down(map: &mut NetworkMap) {
    map.peers.get_mut(&2).unwrap().down = true;
    map.endpoints.get_mut(&3).unwrap().ready = false;
}

#[test]
fn a_node_that_has_only_lost_the_managers_keeps_its_connections() {
    for faults in [&[][..], &[(2, DropsLarge)]] {
        let desired = avoiding(faults, mark_down);
        assert_eq!(Losses::of(&desired.map), Losses::default());
        assert_eq!(table(&desired).chains["losses"].rules, "");
    }
}

#[test]
fn a_dead_tunnel_alone_ends_only_the_requests_that_another_replica_can_serve() {
    let losses = Losses::of(&avoiding(&[(2, Dead)], |_| {}).map);
    assert!(losses.lost.is_empty());
    assert_eq!(losses.covered, BTreeSet::from([WEB]));
    let with_data = avoiding(&[(2, Dead)], |map| map.services.get_mut(&1).unwrap().replicas_have_data = true);
    assert_eq!(table(&with_data).chains["losses"].rules, "");
}

#[test]
fn the_last_task_of_a_service_keeps_its_connections_until_it_is_given_up() {
    assert_eq!(Losses::of(&avoiding(&[(2, Dead)], mark_down).map).awaited, BTreeSet::from([DB]));
    let endings: [fn(&mut NetworkMap); 2] =
        [|map| map.endpoints.get_mut(&4).unwrap().ready = false, |map| drop(map.endpoints.remove(&4))];
    for give_up in endings {
        let desired = avoiding(&[(2, Dead)], |map| {
            mark_down(map);
            give_up(map);
        });
        let losses = Losses::of(&desired.map);
        assert!(losses.awaited.is_empty());
        assert!(losses.lost.iter().any(|subnet| subnet.contains(&DB)));
    }
}

#[test]
fn clients_and_servers_of_a_silent_node_are_challenged() {
    let silent = Losses::of(&avoiding(&[(2, Dead)], |_| {}).map).silent;
    let challenge = |from: &str, to: &str, is_from_server| Challenge {
        from: from.parse().unwrap(),
        to: to.parse().unwrap(),
        is_from_server,
    };
    let to_client = challenge("10.210.2.4:80", "10.210.1.2:1001", true);
    let to_server = challenge("10.210.2.3:1002", "10.210.1.2:80", false);
    assert_eq!(challenges::plan(&silent, LISTING), [to_client, to_server]);
    assert_eq!(challenges::unanswered(&silent, LISTING), BTreeSet::from([WEB]));
    let segment = [0, 80, 3, 233, 0, 0, 0, 0, 0, 0, 0, 0, 0x50, 0x12, 0, 0, 0x92, 0xf0, 0, 0];
    assert_eq!(to_client.packet()[20..], segment);
}
