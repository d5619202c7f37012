//! A machine whose agent lives, but whose engine or disk has died.

use std::sync::Arc;

use quorate_model::{NodeCondition, NodeId, TaskStatus, capability};
use quorate_state::Command;

use crate::{
    cluster::service,
    scenario::Scenario,
    standby::{automatic, lead_with, promotions, protected},
    volume_copies::{lead, places},
    volumes::has,
};

/// The agent of n0 reports that it has no runtime.
pub(crate) fn lose_runtime(s: &mut Scenario) {
    let node = s.cluster.lab.state.node(NodeId(0)).unwrap().clone();
    let mut facts = node.facts.clone();
    facts.runtimes.clear();
    facts.capabilities.insert(capability::ENGINE_OUTAGE.to_owned());
    facts.conditions.insert(NodeCondition::RuntimeUnavailable, "it does not respond".to_owned());
    let register =
        Command::RegisterNode { name: node.name.clone(), agent: node.agent.clone(), facts: Arc::new(facts) };
    s.run(register, 0);
}

/// The kernel shows that the only task has ended.
fn lose_container(s: &mut Scenario) {
    let task = s.ready().remove(0);
    s.cluster.tell(task.id, TaskStatus { running_since: None, unknown: true, ..task.status });
}

#[test]
fn a_task_that_still_runs_is_left_alone() {
    let mut s = Scenario::new(2, service(1));
    let before = s.ids();
    lose_runtime(&mut s);
    s.wait(120);
    assert_eq!((s.ids(), s.nodes()), (before, vec![0]));
}

#[test]
fn a_task_that_has_died_with_its_engine_runs_elsewhere_after_the_time_of_a_restart() {
    let mut s = Scenario::new(2, service(1));
    lose_runtime(&mut s);
    lose_container(&mut s);
    s.wait(8);
    assert_eq!(s.ids(), []);
    s.wait(4);
    assert_eq!(s.nodes(), [1]);
}

#[test]
fn without_another_node_it_waits_for_its_engine() {
    let mut s = Scenario::new(1, service(1));
    let before = s.ids()[0];
    lose_runtime(&mut s);
    lose_container(&mut s);
    s.wait(120);
    assert!(s.cluster.lab.state.task(before).unwrap().is_live());
}

#[test]
fn a_failed_disk_gives_way_to_the_standby_copy() {
    let mut s = protected(automatic());
    lead_with(&mut s, 5, &|node, status| status.disk_failed = node == 0);
    lead(&mut s, 5);
    assert_eq!(s.nodes(), [1], "{}", places(&s));
    has(&promotions(&s)[0], "n0");
}
