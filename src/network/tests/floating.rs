use quorate_proto::agent::NetworkMap;
use quorate_proto::common::{FloatingAddress, FloatingReport};

use super::{sample, topology};
use crate::Desired;
use crate::doctor::{self, Outcome};
use crate::floating::rival::{Fitness, Rival};
use crate::plan::floating::{api_proxies, elections};
use crate::plan::ports::Ports;
use crate::plan::reach::Host;
use crate::plan::{control, rules};

const ADDRESS: &str = "10.0.0.100";

/// Both nodes are managers and members.
pub(super) fn floating(change: impl FnOnce(&mut NetworkMap)) -> Desired {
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

/// After how many probes `node` yields while both nodes hold the address. `problem` is what the other one reports.
fn probes_until_yield(node: &str, own: Fitness, is_heard: bool, problem: &str) -> Option<u32> {
    let mut desired = floating(|map| {
        for report in map.peers.values_mut().flat_map(|peer| &mut peer.floating) {
            report.holds = true;
            report.ready = problem.is_empty();
            report.problem = problem.into();
        }
    });
    desired.node.name = node.into();
    let election = elections(&desired).remove(0);
    let mut rival = Rival::default();
    (1..100).find(|_| {
        rival.record(Some("the other node".into()), is_heard);
        rival.prevails(&election, own)
    })
}

#[test]
fn of_two_holders_that_hear_nothing_only_the_newer_yields() {
    for own in [Fitness::Serving, Fitness::Unfit] {
        assert_eq!(probes_until_yield("n1", own, false, "a rival"), None);
        assert!(probes_until_yield("n2", own, false, "a rival").is_some());
    }
    assert_eq!(probes_until_yield("n2", Fitness::Serving, false, ""), None, "the report may be stale");
}

#[test]
fn a_drained_holder_behind_a_firewall_yields_before_its_successor() {
    let drained = probes_until_yield("n1", Fitness::Unfit, false, "").unwrap();
    let successor = probes_until_yield("n2", Fitness::Serving, true, "a rival").unwrap();
    assert!(drained < successor);
}

#[test]
fn the_departure_of_a_rival_is_noticed_once_and_not_in_an_ordinary_move() {
    for (probes, is_noticed) in [(1, false), (60, true)] {
        let mut rival = Rival::default();
        for _ in 0..probes {
            rival.record(Some("the other node".into()), false);
        }
        assert!(!rival.take_departure());
        rival.record(None, false);
        assert_eq!(rival.take_departure(), is_noticed);
        assert!(!rival.take_departure());
    }
}

#[test]
fn the_doctor_passes_only_an_address_that_another_node_has_reached() {
    for (is_checked, unreachable, is_providers, expected) in [
        (true, false, false, Outcome::Ok),
        (true, true, false, Outcome::Failed),
        (true, true, true, Outcome::Warning),
        (false, false, false, Outcome::Warning),
    ] {
        let desired = floating(|map| {
            map.floating_addresses[0].provider = is_providers;
            let holder = &mut map.peers.get_mut(&1).unwrap().floating[0];
            holder.holds = true;
            let checked_holder = if is_checked { holder.source.clone() } else { String::new() };
            let standby = &mut map.peers.get_mut(&2).unwrap().floating[0];
            standby.checked_holder = checked_holder;
            standby.unreachable = unreachable;
        });
        let check = doctor::floating::checks(&desired).remove(0);
        assert_eq!(check.result, expected, "{}", check.detail);
    }
}
