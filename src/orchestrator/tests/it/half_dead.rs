//! A machine whose agent lives, but whose engine or disk has died.

use std::sync::Arc;

use quorate_model::{NodeCondition, NodeFacts, NodeId, TaskState, TaskStatus};
use quorate_state::{
    Command,
    volume::{VolumeTransfer, VolumeTransferPhase},
};

use crate::{
    cluster::service,
    scenario::Scenario,
    standby::{automatic, lead_with, promotions, protected},
    volume_copies::{lead, lead_to, places, running, state},
    volumes::{database, has},
};

/// The agent of n0 reports that it has no runtime.
pub(crate) fn lose_runtime(s: &mut Scenario) {
    report_facts(s, |facts| {
        facts.runtimes.clear();
        facts.conditions.insert(NodeCondition::RuntimeUnavailable, "it does not respond".to_owned());
    });
}

pub(crate) fn report_facts(s: &mut Scenario, edit: impl FnOnce(&mut NodeFacts)) {
    let node = s.cluster.lab.state.node(NodeId(0)).unwrap().clone();
    let mut facts = node.facts.clone();
    edit(&mut facts);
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
fn the_data_of_a_dead_engine_moves_with_its_newest_writes() {
    let mut s = protected(automatic());
    lose_runtime(&mut s);
    lose_container(&mut s);
    lead(&mut s, 8);
    assert_eq!(state(&s).count::<VolumeTransfer>(), 0, "the engine may only be restarting");
    lead(&mut s, 4);
    lead_to(&mut s, VolumeTransferPhase::Succeeded);
    assert_eq!(s.nodes(), [1], "{}", places(&s));
    assert_eq!(promotions(&s), [""; 0]);
}

#[test]
fn data_stays_under_a_task_that_outlives_its_engine() {
    let mut s = protected(automatic());
    let before = places(&s);
    lose_runtime(&mut s);
    lead(&mut s, 120);
    assert_eq!((s.nodes(), places(&s)), (vec![0], before));
}

#[test]
fn a_task_returns_to_its_volume_unless_the_disk_is_full() {
    for (condition, nodes) in [(NodeCondition::DiskPressure, vec![0]), (NodeCondition::DiskFull, vec![])] {
        let mut s = running(database(1, 1));
        report_facts(&mut s, |facts| {
            facts.conditions.insert(NodeCondition::DiskPressure, "95 % is used".to_owned());
            facts.conditions.insert(condition, "95 % is used".to_owned());
        });
        s.cluster.end(s.ids()[0], TaskState::Failed);
        s.wait(60);
        assert_eq!(s.nodes(), nodes, "{condition:?}");
    }
}

#[test]
fn a_failed_disk_gives_way_to_the_standby_copy() {
    let mut s = protected(automatic());
    lead_with(&mut s, 5, &|node, status| status.disk_failed = node == 0);
    lead(&mut s, 5);
    assert_eq!(s.nodes(), [1], "{}", places(&s));
    has(&promotions(&s)[0], "n0");
}
