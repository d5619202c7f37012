//! Standby copies through shutdowns, drains, lost nodes and vanished data.

use std::sync::Arc;

use quorate_model::{Constraint, JobSpec, Name, NodeCondition, NodeId, NodeStatus, TaskState, capability};
use quorate_orchestrator::volumes::standby::{LastChanges, last_changes, warnings};
use quorate_state::{
    Command,
    pb::{self, volume_operation::Action},
    volume::{VolumePolicy, VolumeTransferPhase as Phase, groups::Group, standby},
};
use quorate_wire::agent::VolumeStatus;

use crate::{
    alerts::{add_webhook, pass},
    conditions::{in_shop, summary},
    scenario::{Scenario, apply, drain},
    volume_copies::{
        DATA, Fault, at, cancel, last, lead, lead_once_with, lead_to, move_to, places, promote, running,
        state, with_log, with_standby,
    },
    volumes::{has, scenario},
};

const PROTECTED: &str = "Standby@n1 web.data.0@n0";

/// A single instance whose copy may go to any node.
pub(crate) fn automatic() -> JobSpec {
    with_node("")
}

fn with_node(node: &str) -> JobSpec {
    let mut spec = in_shop(with_standby(true));
    spec.job_options.standby.as_mut().unwrap().node = node.into();
    spec
}

/// The job on n0, a complete copy on n1, and an idle n2.
pub(crate) fn protected(spec: JobSpec) -> Scenario {
    let mut s = running(spec);
    add_webhook(&mut s.cluster);
    lead(&mut s, 5);
    assert_eq!(places(&s), PROTECTED);
    s
}

pub(crate) fn lead_with(s: &mut Scenario, seconds: u64, fault: Fault<'_>) {
    (0..seconds).for_each(|_| lead_once_with(s, fault));
}

/// Registers a node as after a boot, with a current agent.
pub(crate) fn boot(s: &mut Scenario, node: u32) {
    let node = state(s).node(NodeId(node)).unwrap().clone();
    let mut facts = node.facts.clone();
    facts.conditions.clear();
    facts.capabilities = capability::supported();
    let facts = Arc::new(facts);
    s.run(Command::RegisterNode { name: node.name.clone(), agent: node.agent.clone(), facts }, 0);
}

fn register(s: &mut Scenario, is_shutting_down: bool) {
    let node = state(s).node(NodeId(0)).unwrap().clone();
    let mut facts = node.facts.clone();
    facts.conditions.clear();
    facts.conditions.extend(is_shutting_down.then(|| (NodeCondition::ShuttingDown, "test".to_owned())));
    s.run(
        Command::RegisterNode { name: node.name.clone(), agent: node.agent.clone(), facts: Arc::new(facts) },
        0,
    );
}

fn stopped(incarnation: u64) -> Action {
    Action::ReportShutdown(pb::ShutdownReport { node: "n0".into(), incarnation })
}

fn changes(s: &Scenario) -> (usize, usize) {
    let LastChanges { pending, unsent } = last_changes(state(s), "n0", at(s));
    (pending, unsent)
}

/// Takes n0 through a shutdown, up to its exit.
pub(crate) fn shut_down(s: &mut Scenario) {
    register(s, true);
    s.run(stopped(1), 0);
    assert_eq!(changes(s), (1, 0));
    lead(s, 1);
    assert_eq!(changes(s), (0, 0));
}

pub(crate) fn sets(s: &Scenario) -> Vec<standby::Set<'_>> {
    standby::sets(state(s), &Group::containing(state(s), "default", DATA))
}

fn is_final(s: &Scenario) -> bool {
    let group = Group::containing(state(s), "default", DATA);
    sets(s).iter().any(|set| standby::shutdown::is_final(state(s), &group, set))
}

/// The notifications of promotions so far.
pub(crate) fn promotions(s: &Scenario) -> Vec<String> {
    let events = state(s).list::<pb::AlertEvent>("").filter(|event| !event.resolved);
    let alerts = events.filter_map(|event| event.alert.clone());
    alerts.filter(|alert| alert.kind == "volume-promoted").map(|alert| alert.message).collect()
}

fn alerts(s: &mut Scenario) -> String {
    pass(&mut s.cluster).join("\n")
}

#[test]
fn former_data_whose_first_update_fails_stays_until_another_copy_is_complete() {
    let fill_disk: fn(&mut Scenario) = |s| {
        let failure = pb::StandbyReport {
            namespace: "default".into(),
            copies: sets(s)[0].names(),
            error: "node n0: the disk is full".into(),
            is_receiver_error: true,
            ..Default::default()
        };
        (0..2).for_each(|_| s.run(Action::StandbyReport(failure.clone()), 0));
    };
    let cut_power: fn(&mut Scenario) = |s| {
        s.cluster.judge(NodeId(0), NodeStatus::Down);
        s.wait(15);
    };
    for fault in [fill_disk, cut_power] {
        let mut s = protected(automatic());
        (0..3).for_each(|node| boot(&mut s, node));
        shut_down(&mut s);
        s.cluster.judge(NodeId(0), NodeStatus::Down);
        lead(&mut s, 45);
        boot(&mut s, 0);
        lead(&mut s, 1);
        assert!(sets(&s)[0].has_former_data());
        fault(&mut s);
        lead(&mut s, 1);
        assert_eq!(places(&s), "Standby@n0 Standby@n2 web.data.0@n1");
        lead(&mut s, 5);
        assert_eq!(places(&s), "Standby@n2 web.data.0@n1");
    }
}

#[test]
fn a_final_copy_is_promoted_without_a_fence_however_old_it_is() {
    let mut s = protected(automatic());
    shut_down(&mut s);
    s.wait(120);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    lead(&mut s, 2);
    assert_eq!(s.nodes(), [1]);
    let kept = &state(&s).volume("default", DATA).unwrap().promotion.as_ref().unwrap().kept;
    has(&promotions(&s)[0], &format!("no write was lost; the old data is kept as volume {kept} on n0"));
}

#[test]
fn a_copy_stops_being_final_when_a_task_could_write_again() {
    let mut s = protected(automatic());
    s.refused(stopped(1));
    shut_down(&mut s);
    s.run(stopped(1), 0);
    assert!(is_final(&s), "the agent repeats its report");
    s.run(stopped(2), 0);
    assert!(!is_final(&s), "the agent has run again in between");
    lead(&mut s, 1);
    assert!(is_final(&s));
    register(&mut s, false);
    register(&mut s, true);
    assert!(!is_final(&s), "the tasks have run between the two shutdowns");
}

#[test]
fn a_final_copy_promises_less_if_its_task_restarts_without_the_leader() {
    let mut s = protected(with_standby(false));
    shut_down(&mut s);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.run(promote(false), 0);
    has(&promotions(&s)[0], "unless n0 has started its tasks again");
}

#[test]
fn a_node_that_could_not_send_its_last_changes_gets_time_to_return() {
    let mut s = protected(automatic());
    register(&mut s, true);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    lead(&mut s, 170);
    assert_eq!(places(&s), PROTECTED);
    lead(&mut s, 20);
    assert_eq!(s.nodes(), [1]);
    has(&promotions(&s)[0], "because node n0 is down; the writes of the ");
}

#[test]
fn a_shutdown_does_not_wait_for_a_copy_that_cannot_be_updated() {
    let mut s = protected(with_node("n1"));
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    register(&mut s, true);
    s.run(stopped(1), 0);
    assert_eq!(changes(&s), (0, 1));

    s.cluster.judge(NodeId(1), NodeStatus::Ready);
    let shutdown_revision = standby::shutdown::of_node(state(&s), "n0").unwrap().revision;
    let failure = pb::StandbyReport {
        namespace: "default".into(),
        copies: sets(&s)[0].names(),
        error: "unreachable".into(),
        shutdown_revision,
        ..Default::default()
    };
    for _ in 0..5 {
        assert_eq!(changes(&s), (1, 0));
        s.run(Action::StandbyReport(failure.clone()), 0);
    }
    assert_eq!(changes(&s), (0, 1));
}

#[test]
fn a_plain_drain_moves_the_volume_onto_its_standby_copy() {
    let mut s = protected(automatic());
    s.run(drain("n0", None), 0);
    lead(&mut s, 1);
    assert_eq!((last(&s).node.as_str(), places(&s).as_str()), ("n1", PROTECTED));
    lead(&mut s, 40);
    assert_eq!((s.nodes(), places(&s).as_str()), (vec![1], "Standby@n2 web.data.0@n1"));
    assert!(state(&s).node(NodeId(0)).unwrap().drain.as_ref().unwrap().completed_at.is_some());
}

#[test]
fn a_service_that_a_forced_drain_has_stopped_follows_its_standby_copy() {
    let mut s = protected(automatic());
    s.run(drain("n0", Some(0)), 10);
    lead(&mut s, 40);
    assert_eq!(s.nodes(), [1]);
}

#[test]
fn a_cancelled_move_leaves_the_standby_copy_that_it_has_borrowed() {
    let mut s = protected(automatic());
    s.run(move_to("n1"), 0);
    lead_to(&mut s, Phase::Finishing);
    s.run(cancel(), 20);
    assert_eq!((s.nodes(), places(&s).as_str()), (vec![0], PROTECTED));
}

#[test]
fn two_nodes_are_lost_one_after_the_other_without_a_command() {
    let mut s = protected(automatic());
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    has(&alerts(&mut s), "+standby-failed volume web.data.0: it has no usable standby copy");
    lead(&mut s, 11);
    assert_eq!(places(&s), "Standby@n1 Standby@n2 web.data.0@n0", "the old copy stays meanwhile");
    lead(&mut s, 3);
    assert_eq!(places(&s), "Standby@n2 web.data.0@n0");
    has(&alerts(&mut s), "-standby-failed volume web.data.0");
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    lead(&mut s, 60);
    assert_eq!(s.nodes(), [2]);
}

#[test]
fn a_copy_whose_node_returns_first_is_used_again() {
    let mut s = protected(automatic());
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    lead(&mut s, 11);
    s.cluster.judge(NodeId(1), NodeStatus::Ready);
    lead(&mut s, 3);
    assert_eq!(places(&s), PROTECTED);
}

fn vanish(status: &mut VolumeStatus) {
    status.lost = true;
    status.error = "its directory is missing".into();
}

#[test]
fn a_copy_that_has_vanished_is_made_again_even_on_the_only_other_node() {
    let mut s = protected(with_node("n1"));
    let old = sets(&s)[0].names();
    lead_with(&mut s, 5, &|_, status| {
        if old.contains(&status.volume.as_ref().unwrap().name) {
            vanish(status);
        }
    });
    assert_eq!(places(&s), PROTECTED);
    assert!(sets(&s)[0].names() != old && sets(&s)[0].copied_ms().is_some());
}

#[test]
fn nodes_that_cannot_create_a_copy_are_tried_in_turn_and_then_left_alone() {
    let mut s = running(automatic());
    let broken = |node: u32, status: &mut VolumeStatus| {
        if node > 0 {
            status.created = false;
            status.error = "read-only file system".into();
        }
    };
    lead_with(&mut s, 5, &broken);
    let tried = sets(&s)[0].names();
    lead_with(&mut s, 60, &broken);
    assert_eq!((sets(&s)[0].names(), places(&s).as_str()), (tried, "Standby@n2 web.data.0@n0"));
    assert_eq!(summary(&s.cluster), "Degraded standby/missing");
}

#[test]
fn a_copy_whose_node_keeps_failing_its_updates_is_replaced() {
    let mut s = protected(automatic());
    let failure = pb::StandbyReport {
        namespace: "default".into(),
        copies: sets(&s)[0].names(),
        error: "node n1: the disk is full".into(),
        is_receiver_error: true,
        ..Default::default()
    };
    s.run(Action::StandbyReport(failure.clone()), 0);
    s.run(Action::StandbyReport(failure), 0);
    lead(&mut s, 5);
    assert_eq!(places(&s), "Standby@n2 web.data.0@n0");
}

fn lose_n0(node: u32, status: &mut VolumeStatus) {
    if node == 0 {
        vanish(status);
    }
}

#[test]
fn a_volume_whose_data_has_vanished_fails_over() {
    let mut s = protected(automatic());
    lead_with(&mut s, 5, &lose_n0);
    assert_eq!(s.nodes(), [1]);
    has(&promotions(&s)[0], "because data has vanished on node n0");
}

#[test]
fn vanished_data_is_reported_and_accepting_it_keeps_the_good_copy() {
    let mut s = protected(in_shop(with_standby(false)));
    lead_with(&mut s, 30, &lose_n0);
    assert_eq!(places(&s), PROTECTED);
    has(&summary(&s.cluster), "data/lost");
    has(&alerts(&mut s), "+volume-lost volume web.data.0: its data has vanished on n0");
    let accept = Action::Accept(pb::VolumeAccept { namespace: "default".into(), name: DATA.into() });
    s.run(accept.clone(), 0);
    lead(&mut s, 5);
    assert_eq!(places(&s), "Kept@n1 Standby@n1 web.data.0@n0");
    has(&s.refused(accept), "nothing to accept");
}

fn empty_n0(node: u32, status: &mut VolumeStatus) {
    status.emptied = node == 0;
}

#[test]
fn the_copy_of_an_emptied_volume_is_set_aside_once() {
    let mut s = protected(with_node("n1"));
    let good = (sets(&s)[0].names().concat(), sets(&s)[0].copied_ms().unwrap());
    lead_with(&mut s, 30, &empty_n0);
    has(&alerts(&mut s), &format!("volume {} on n1 keeps the data from before", good.0));
    lead_with(&mut s, 200, &empty_n0);
    assert_eq!((s.nodes(), places(&s).as_str()), (vec![0], "Kept@n1 Standby@n1 web.data.0@n0"));
    assert_eq!(state(&s).volume("default", &good.0).unwrap().copied_ms, good.1);
}

#[test]
fn the_copy_of_an_emptied_volume_is_promoted_if_its_task_fails_soon() {
    for (seconds, node) in [(5, 1), (90, 1), (700, 0)] {
        let mut s = protected(with_node("n1"));
        let good = sets(&s)[0].names().concat();
        lead_with(&mut s, seconds, &empty_n0);
        let task = s.ids()[0];
        s.cluster.lab.report(task, TaskState::Failed).unwrap();
        lead_with(&mut s, 40, &empty_n0);
        let is_promoted = state(&s).volume("default", DATA).unwrap().spec().id == good;
        assert_eq!((s.nodes(), is_promoted), (vec![node], node == 1), "after {seconds} s");
    }
}

#[test]
fn an_intact_volume_does_not_go_back_because_another_was_emptied() {
    let mut spec = automatic();
    spec.volumes = with_log().volumes;
    let mut s = running(spec);
    lead(&mut s, 5);
    let empty_log =
        |_, status: &mut VolumeStatus| status.emptied = status.volume.as_ref().unwrap().name == "web.log.0";
    lead_with(&mut s, 5, &empty_log);
    let task = s.ids()[0];
    s.cluster.lab.report(task, TaskState::Failed).unwrap();
    lead_with(&mut s, 40, &empty_log);
    assert_eq!(s.nodes(), [0]);
}

#[test]
fn settings_that_cannot_act_are_reported_before_the_volume_exists() {
    let mut pinned = automatic();
    pinned.placement.constraints.push(Constraint::parse("c", "node.name == n0").unwrap());
    for (spec, why) in [(with_node("n9"), "there is no node n9"), (pinned, "there is only n0")] {
        let mut s = scenario(&[4, 4, 4]);
        add_webhook(&mut s.cluster);
        s.cluster.lab.done(apply(spec)).unwrap();
        has(&warnings::of_stack(state(&s), &Name::default_namespace(), "shop").concat(), why);
        has(&summary(&s.cluster), "standby/missing");
        has(&alerts(&mut s), why);
    }
}

#[test]
fn automatic_promotion_without_a_single_instance_is_reported() {
    let mut s = protected(with_standby(false));
    let standby = automatic().job_options.standby.map(|options| (*options).clone());
    let policy =
        VolumePolicy { namespace: "default".into(), volume: DATA.into(), standby, ..Default::default() };
    s.run(Action::SetPolicy(policy.clone()), 0);
    has(&warnings::of_policy(state(&s), &policy).concat(), "onNodeLoss.singleInstance");
    has(
        &alerts(&mut s),
        "+standby-failed volume web.data.0: its standby copy cannot be promoted automatically",
    );
}
