use std::time::Duration;

use quorate_model::{ClusterVersion, Drain, Node, NodeStatus, Resources};

use super::*;
use crate::{Command, lab::Lab, pb::network_operation::Action};

const ADDRESS: &str = "192.0.2.100";

fn add(address: &str, router_id: u32) -> Command {
    Action::AddAddress(FloatingAddress { address: address.into(), router_id, ..Default::default() }).into()
}

fn configure(mode: &str) -> Command {
    Action::Configure(NetworkSettings { mode: mode.into(), ..Default::default() }).into()
}

/// The first node holds the address, and the second stands by.
fn cluster() -> (Lab, [NodeId; 2]) {
    cluster_in(Lab::new())
}

fn cluster_in(mut lab: Lab) -> (Lab, [NodeId; 2]) {
    lab.done(configure("overlay")).unwrap();
    lab.done(add(ADDRESS, 200)).unwrap();
    let capacity = Resources { cpu_millis: 1000, memory_bytes: 1 << 30 };
    let nodes = [1, 2].map(|number| lab.node(number, capacity).unwrap());
    report(&mut lab, nodes[0], true, "");
    report(&mut lab, nodes[1], false, "");
    (lab, nodes)
}

fn report(lab: &mut Lab, node: NodeId, holds: bool, problem: &str) {
    let address = format!("192.0.2.{}", node.0);
    let report = FloatingReport {
        address: ADDRESS.into(),
        source: address.clone(),
        holds,
        ready: problem.is_empty(),
        problem: problem.into(),
        ..Default::default()
    };
    let peer = NetworkPeer { node: node.0, address, floating: vec![report], ..Default::default() };
    lab.done(Action::Announce(peer).into()).unwrap();
}

fn report_check(lab: &mut Lab, node: NodeId, holder: NodeId, unreachable: bool) {
    let mut peer = lab.state.network_peer(node).unwrap().clone();
    peer.floating[0].checked_holder = format!("192.0.2.{}", holder.0);
    peer.floating[0].unreachable = unreachable;
    lab.done(Action::Announce(peer).into()).unwrap();
}

#[test]
fn an_address_is_judged_by_the_checks_of_its_current_holder() {
    let (mut lab, [first, second]) = cluster();
    let third = lab.node(3, Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap();
    report(&mut lab, third, false, "");
    let status = |lab: &Lab| lab.state.floating_statuses().remove(0);
    assert!(status(&lab).reached_by.is_empty());

    report_check(&mut lab, second, first, true);
    assert!(status(&lab).problem.contains("use DNS records"), "{:?}", status(&lab));
    assert_eq!(status(&lab).standbys.len(), 2, "the result takes no part in the election");

    report_check(&mut lab, third, first, false);
    assert_eq!(status(&lab).problem, "");
    assert_eq!(status(&lab).reached_by, [lab.state.node(third).unwrap().name.to_string()]);
    assert!(status(&lab).warnings[0].contains("cannot reach it, although"));

    report(&mut lab, second, true, "");
    assert!(status(&lab).reached_by.is_empty(), "the address has moved");
}

#[test]
fn a_check_is_not_stored_before_version_5() {
    let (mut lab, [first, second]) = cluster_in(Lab::at_version(ClusterVersion::V4));
    let before = lab.state.network_peer(second).cloned();
    report_check(&mut lab, second, first, true);
    assert_eq!(lab.state.network_peer(second).cloned(), before);
}

#[test]
fn an_address_has_one_spelling() {
    for text in [" 192.0.2.100\r\n", "192.0.2.100/24", "::ffff:192.0.2.100"] {
        assert_eq!(parse(text).unwrap().to_string(), ADDRESS);
    }
    assert_eq!(parse("[2001:DB8:0::1]").unwrap().to_string(), "2001:db8::1");
    for text in ["", "example.com", "192.0.2.1:80", "192.0.2.1/33", "0.0.0.0", "::1", "224.0.0.18", "fe80::1"]
    {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn what_would_break_an_address_is_refused() {
    let (mut lab, [first, _]) = cluster();
    let before = lab.state.floating_statuses();
    for (command, words) in [
        (add(&format!("192.0.2.{}", first.0), 201), "in use by node"),
        (add("10.210.3.4", 201), "own range"),
        (add("192.0.2.101", 200), "try again"),
        (configure("off"), "remove it first"),
        (Action::RemoveAddress("192.0.2.101".into()).into(), "not a floating address"),
    ] {
        let refusal = lab.done(command).unwrap_err().to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
    lab.done(add(ADDRESS, 7)).unwrap();
    assert_eq!(lab.state.floating_statuses(), before);
}

#[test]
fn the_holder_is_the_live_node_that_reported_last() {
    let (mut lab, [first, second]) = cluster();
    let name = |lab: &Lab, node| lab.state.node(node).unwrap().name.to_string();
    let status = |lab: &Lab| lab.state.floating_statuses().remove(0);
    assert_eq!(status(&lab).holder, name(&lab, first));
    assert_eq!(status(&lab).standbys, [name(&lab, second)]);
    report(&mut lab, second, true, "");
    assert_eq!(status(&lab).holder, name(&lab, second));
    assert_eq!(status(&lab).problem, "");

    report(&mut lab, first, false, "no keepalived");
    lab.done(Command::SetNodeStatus { node: second, status: NodeStatus::Down, reason: String::new() })
        .unwrap();
    assert_eq!(status(&lab).problem, format!("no node holds it; node {}: no keepalived", name(&lab, first)));
}

#[test]
fn an_address_that_is_added_again_has_no_holder() {
    let (mut lab, _) = cluster();
    lab.done(Action::RemoveAddress(ADDRESS.into()).into()).unwrap();
    lab.done(add(ADDRESS, 200)).unwrap();
    assert_eq!(lab.state.floating_statuses()[0].holder, "");
}

#[test]
fn a_drain_waits_for_the_address_only_while_it_can_move() {
    let (mut lab, [first, second]) = cluster();
    let drain = Some(Drain { started_at: lab.now, ..Drain::default() });
    let node = Node { drain, ..Node::clone(lab.state.node(first).unwrap()) };
    let is_complete = |lab: &Lab, seconds| {
        let now = lab.now.saturating_add(Duration::from_secs(seconds));
        lab.state.advanced_drain(&node, now).unwrap().completed_at.is_some()
    };
    assert!(!is_complete(&lab, 0) && is_complete(&lab, 60));
    report(&mut lab, first, false, "stopped");
    assert!(!is_complete(&lab, 0), "it has not arrived");
    report(&mut lab, second, true, "");
    assert!(is_complete(&lab, 0));
    report(&mut lab, second, false, "no keepalived");
    assert!(is_complete(&lab, 0), "nobody can take it");
}
