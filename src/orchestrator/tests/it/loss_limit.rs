//! When a standby copy counts as too old for the stated loss.

use quorate_model::{NodeId, NodeStatus};
use quorate_orchestrator::volumes::standby::{self, Next};
use quorate_state::{
    pb::{self, volume_operation::Action},
    volume::{groups::Group, standby::sets},
};

use crate::{
    alerts::pass,
    conditions::{report, summary},
    scenario::Scenario,
    standby::{automatic, protected},
    volume_copies::{DATA, at, lead, state},
    volumes::has,
};

/// Reports an update that ends now.
fn update(s: &mut Scenario, update_ms: u64) {
    let copies = sets(state(s), &Group::containing(state(s), "default", DATA))[0].names();
    let copied_ms = Some(s.cluster.lab.now.as_millis());
    let report =
        pb::StandbyReport { namespace: "default".into(), copies, copied_ms, update_ms, ..Default::default() };
    s.run(Action::StandbyReport(report), 0);
}

fn standby_alerts(s: &mut Scenario) -> Vec<String> {
    pass(&mut s.cluster).into_iter().filter(|line| line.contains("standby-failed")).collect()
}

fn is_due(s: &Scenario) -> bool {
    let group = Group::containing(state(s), "default", DATA);
    matches!(standby::next(state(s), "default", &group, at(s)), Next::Update(_))
}

#[test]
fn a_copy_beyond_the_limit_degrades_the_stack_and_fires_an_alert_at_once() {
    let mut s = protected(automatic());
    update(&mut s, 100);
    s.wait(25);
    assert_eq!((summary(&s.cluster).as_str(), standby_alerts(&mut s).len()), ("Healthy", 0));
    s.wait(1);
    assert_eq!(summary(&s.cluster), "Degraded standby/stale");
    has(&report(&s.cluster).conditions[0].message, "more than 25s old, so a failover can lose more than");
    has(&standby_alerts(&mut s).concat(), "+standby-failed");
    lead(&mut s, 1);
    assert_eq!(summary(&s.cluster), "Healthy");
    has(&standby_alerts(&mut s).concat(), "-standby-failed");
}

#[test]
fn a_slow_update_begins_early_and_one_that_is_too_slow_does_not_flap() {
    let mut s = protected(automatic());
    update(&mut s, 16_000);
    s.wait(3);
    assert!(!is_due(&s));
    s.wait(1);
    assert!(is_due(&s));
    assert_eq!(summary(&s.cluster), "Healthy");

    s.wait(40);
    assert_eq!(standby_alerts(&mut s).len(), 1);
    update(&mut s, 40_000);
    assert_eq!((summary(&s.cluster).as_str(), standby_alerts(&mut s).len()), ("Degraded standby/stale", 0));
    assert!(is_due(&s));
    update(&mut s, 100);
    assert_eq!(summary(&s.cluster), "Healthy");
}

#[test]
fn a_copy_does_not_age_while_its_volume_waits_for_the_failover() {
    let mut s = protected(automatic());
    update(&mut s, 100);
    s.wait(15);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(20);
    assert_eq!(standby_alerts(&mut s), [""; 0]);
}

#[test]
fn a_node_that_has_returned_gets_time_for_an_update_before_the_alert() {
    let mut s = protected(automatic());
    update(&mut s, 100);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(27);
    let node = state(&s).node(NodeId(0)).unwrap().clone();
    let (name, agent, facts) = (node.name.clone(), node.agent.clone(), node.facts.clone().into());
    s.run(quorate_state::Command::RegisterNode { name, agent, facts }, 1);
    has(&summary(&s.cluster), "standby/stale");
    assert_eq!(standby_alerts(&mut s), [""; 0]);
    s.wait(15);
    has(&standby_alerts(&mut s).concat(), "+standby-failed");
}
