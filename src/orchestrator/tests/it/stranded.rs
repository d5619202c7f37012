//! A protected task without a complete copy runs on when its node is cut off, so no command may start a second one.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{JobSpec, NodeId, NodeStatus};
use quorate_state::{
    fencing,
    pb::{self, TransferStepKind, rollout_operation::Kind, volume_operation::Action},
};

use crate::{
    conditions::announce,
    scenario::Scenario,
    volume_copies::{DATA, last, lead, obey, places, promote, running, state, step, with_standby},
    volumes::{database, delete, has},
};

/// It gets no copy unless the test leads.
fn uncopied() -> JobSpec {
    let mut spec = database(1, 1);
    spec.job_options.survive = "node-loss".into();
    spec
}

fn single_instance() -> JobSpec {
    let mut spec = database(1, 1);
    spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    spec
}

fn cut_off(mut s: Scenario) -> Scenario {
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(60);
    s
}

fn remove_node(force: bool) -> Kind {
    Kind::RemoveNode(pb::NodeRemove { node: "n0".into(), force })
}

fn delete_volume(s: &mut Scenario) {
    s.run(delete(DATA, true), 60);
}

fn restore_elsewhere(s: &mut Scenario) {
    let volume = pb::RestoredVolume { name: DATA.into(), name_in_backup: DATA.into(), ..Default::default() };
    let start = pb::RestoreStart {
        namespace: "default".into(),
        volumes: vec![volume],
        node: "n2".into(),
        ..Default::default()
    };
    s.run(Action::StartRestore(start), 0);
    obey(s);
    let succeed = step(&last(s), TransferStepKind::Succeed, "");
    s.run(succeed, 60);
}

fn purge(s: &mut Scenario) {
    s.cluster.delete("web", true);
    s.wait(5);
}

fn deploy_afresh(s: &mut Scenario) {
    purge(s);
    s.run(delete(DATA, false), 0);
    s.job = s.cluster.submit(uncopied());
    s.wait(60);
}

#[track_caller]
fn assert_blocked(s: &Scenario, reason: &str) {
    let successor = state(s).unplaced().next().expect("the successor was placed");
    has(&state(s).waiting_reason(successor).unwrap(), reason);
}

#[test]
fn a_single_instance_without_a_standby_copy_stops_with_its_lease_and_blocks_nothing() {
    for replace in [delete_volume, restore_elsewhere, deploy_afresh] {
        let s = running(single_instance());
        assert_eq!(fencing::successors(state(&s), &s.ready()[0]), None);
        let mut s = cut_off(s);
        replace(&mut s);
        assert_eq!(s.nodes().len(), 1);
        s.run(remove_node(false), 0);
    }
}

#[test]
fn deleting_the_copy_of_a_node_that_may_be_confirming_blocks_the_slot() {
    let mut s = running(with_standby(true));
    lead(&mut s, 1);
    let mut s = cut_off(s);
    let copy = state(&s).list::<pb::VolumeRecord>("").find(|record| record.spec().copy.is_some());
    let name = copy.unwrap().spec().name.clone();
    s.run(delete(&name, true), 0);
    delete_volume(&mut s);
    assert_blocked(&s, "may only be cut off");
}

#[test]
fn a_successor_waits_until_the_node_is_removed_by_force() {
    for replace in [delete_volume, restore_elsewhere, deploy_afresh] {
        let mut s = cut_off(running(uncopied()));
        has(&s.refused(remove_node(false)), "pass --force");
        replace(&mut s);
        assert_blocked(&s, "quorate node rm --force n0");
        has(&s.refused(remove_node(false)), "pass --force");
        s.run(remove_node(true), 20);
        assert_eq!(s.nodes().len(), 1);
    }
}

#[test]
fn a_successor_waits_until_the_returned_node_has_had_time_to_stop_the_task() {
    let mut s = cut_off(running(uncopied()));
    restore_elsewhere(&mut s);
    s.refused(Action::ReleaseStranded("default/web/0".into()));
    s.cluster.judge(NodeId(0), NodeStatus::Ready);
    s.wait(10);
    assert_blocked(&s, "to stop on n0");
    s.wait(60);
    assert_eq!(s.nodes(), [2]);
}

#[test]
fn a_successor_on_the_same_data_starts_when_the_node_returns() {
    let mut s = cut_off(running(uncopied()));
    purge(&mut s);
    s.job = s.cluster.submit(uncopied());
    s.cluster.judge(NodeId(0), NodeStatus::Ready);
    s.wait(10);
    assert_eq!(s.nodes(), [0]);
}

#[test]
fn only_a_complete_copy_ends_the_confirmations_and_lets_a_successor_start() {
    let mut s = running(with_standby(true));
    lead(&mut s, 1);
    assert_eq!(places(&s), "Standby@n1 web.data.0@n0");
    assert!(fencing::incomplete_sources(state(&s)).is_empty(), "no node is down");
    let mut s = cut_off(s);
    assert_eq!(fencing::incomplete_sources(state(&s)), BTreeMap::from([(NodeId(1), BTreeSet::from([0]))]));
    restore_elsewhere(&mut s);
    assert_blocked(&s, "may only be cut off");

    let mut s = running(with_standby(true));
    lead(&mut s, 5);
    let mut s = cut_off(s);
    assert!(fencing::incomplete_sources(state(&s)).is_empty());
    restore_elsewhere(&mut s);
    assert_eq!(s.nodes(), [2]);
}

#[test]
fn promoting_the_standby_copy_unblocks_the_slot() {
    let mut s = running(with_standby(true));
    lead(&mut s, 5);
    // Confirmations travel through the overlay.
    let mut settings = state(&s).network_settings().clone();
    settings.mode = "overlay".into();
    s.cluster.lab.done(pb::network_operation::Action::Configure(settings).into()).unwrap();
    (0..3).for_each(|node| announce(&mut s, node, &[]));
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    let mut s = cut_off(s);
    purge(&mut s);
    assert_eq!(state(&s).list::<pb::StrandedTask>("").count(), 1);
    s.cluster.judge(NodeId(1), NodeStatus::Ready);
    s.run(promote(false), 0);
    s.job = s.cluster.submit(with_standby(true));
    s.wait(20);
    assert_eq!(s.nodes(), [1]);
}
