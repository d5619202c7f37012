//! The node that had the data becomes the standby, after a reboot, a drain or a power cut.

use quorate_model::{JobSpec, NodeId, NodeStatus, Volume, VolumeOptions};
use quorate_orchestrator::volumes::standby::due_meanwhile;
use quorate_state::{
    pb::{self, rollout_operation::Kind, volume_operation::Action},
    volume::{CopyRole, groups::Group, locations::name_of, orders},
};
use quorate_wire::agent::{FormerData, VolumeStatus};

use crate::{
    cluster::service,
    paths::{mount, named, writing},
    scenario::{Scenario, apply, drain},
    standby::{automatic, boot, lead_with, promotions, protected, sets, shut_down},
    volume_copies::{DATA, at, lead, move_to, obey, places, promote, running, state},
    volumes::{delete, has},
};

/// The job on n0 and its copy on n1. Also returns the ID of the data.
fn current(spec: JobSpec) -> (Scenario, String) {
    let mut s = protected(spec);
    (0..3).for_each(|node| boot(&mut s, node));
    let id = data(&s).spec().id.clone();
    (s, id)
}

fn data(s: &Scenario) -> &pb::VolumeRecord {
    state(s).volume("default", DATA).unwrap()
}

fn power_off(s: &mut Scenario) {
    shut_down(s);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
}

fn cut_power(s: &mut Scenario) {
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    lead(s, 50);
    assert_eq!(places(s), "Kept@n0 Standby@n2 web.data.0@n1");
}

fn reports(id: &str, former: FormerData) -> impl Fn(u32, &mut VolumeStatus) {
    move |_, status| {
        if status.volume.as_ref().unwrap().id == id {
            status.set_former(former);
        }
    }
}

#[test]
fn after_a_reboot_the_old_data_is_the_standby_copy_and_nothing_is_kept() {
    let (mut s, id) = current(automatic());
    power_off(&mut s);
    lead(&mut s, 45);
    assert_eq!(places(&s), "Retired@n0 web.data.0@n1", "no full copy is made meanwhile");
    assert!(promotions(&s)[0].ends_with("no write was lost"));
    boot(&mut s, 0);
    lead(&mut s, 1);
    assert!(sets(&s)[0].has_former_data() && sets(&s)[0].copied_ms().is_none());
    lead(&mut s, 1);
    assert_eq!((places(&s).as_str(), sets(&s)[0].names()), ("Standby@n0 web.data.0@n1", vec![id]));
    assert!(!sets(&s)[0].has_former_data() && sets(&s)[0].copied_ms().is_some());
}

#[test]
fn a_node_that_stays_off_is_replaced_until_it_returns() {
    let (mut s, id) = current(automatic());
    power_off(&mut s);
    lead(&mut s, 70);
    assert_eq!(places(&s), "Retired@n0 Standby@n2 web.data.0@n1");
    boot(&mut s, 0);
    lead(&mut s, 1);
    s.wait(15);
    let group = Group::containing(state(&s), "default", DATA);
    let older = due_meanwhile(state(&s), "default", &group, at(&s));
    assert_eq!(older.map(|set| set.node()), Some("n2"), "the complete copy is updated meanwhile");
    lead(&mut s, 3);
    assert_eq!((places(&s).as_str(), sets(&s)[0].names()), ("Standby@n0 web.data.0@n1", vec![id]));
}

#[test]
fn data_that_was_changed_after_its_last_copy_is_kept() {
    for (found, expected) in [(FormerData::Modified, true), (FormerData::Foreign, false)] {
        let (mut s, id) = current(automatic());
        power_off(&mut s);
        lead(&mut s, 5);
        boot(&mut s, 0);
        lead(&mut s, 1);
        lead_with(&mut s, 20, &reports(&id, found));
        assert_eq!(state(&s).volume("default", &id).unwrap().spec().role(), Some(CopyRole::Kept));
        assert_eq!(sets(&s)[0].copies[0].spec().seed_id == id, expected, "{found:?}");
    }
}

#[test]
fn after_a_power_cut_the_kept_copy_seeds_the_standby_copy_and_stays_only_if_it_has_lost_writes() {
    for (found, kept) in [(FormerData::Unspecified, "Kept@n0 "), (FormerData::Redundant, "")] {
        let (mut s, id) = current(automatic());
        cut_power(&mut s);
        has(&promotions(&s)[0], ", unless it turns out to have no lost write");
        boot(&mut s, 0);
        lead(&mut s, 1);
        assert_eq!(sets(&s)[1].copies[0].spec().seed_id, id);
        lead_with(&mut s, 20, &reports(&id, found));
        assert_eq!(places(&s), format!("{kept}Standby@n0 web.data.0@n1"));
        if found == FormerData::Unspecified {
            let Action::Promote(forced) = promote(true) else { unreachable!() };
            s.run(Action::Promote(pb::VolumePromote { copy: id, ..forced }), 0);
            has(&places(&s), "web.data.0@n0");
        }
    }
}

#[test]
fn a_kept_copy_that_was_in_use_when_it_was_found_redundant_stays() {
    let (mut s, id) = current(automatic());
    cut_power(&mut s);
    boot(&mut s, 0);
    let options = VolumeOptions { external: true, ..VolumeOptions::default() };
    let kept = Volume::Named { source: id.clone(), options };
    s.run(apply(mount(named("rescue", service(1)), kept, false)), 0);
    let redundant = reports(&id, FormerData::Redundant);
    lead_with(&mut s, 5, &redundant);
    s.cluster.delete("rescue", true);
    lead_with(&mut s, 5, &redundant);
    lead_with(&mut s, 5, &|node, status| {
        redundant(node, status);
        if status.former() == FormerData::Redundant {
            status.error = "any later change of its report".to_owned();
        }
    });
    has(&places(&s), "Kept@n0");
}

#[test]
fn a_seed_is_tried_again_after_an_interruption_but_not_after_a_failure() {
    let (mut s, id) = current(automatic());
    cut_power(&mut s);
    boot(&mut s, 0);
    lead(&mut s, 1);
    obey(&mut s);
    cut_power(&mut s);
    boot(&mut s, 0);
    lead(&mut s, 1);
    assert_eq!(sets(&s)[1].copies[0].spec().seed_id, id);

    let failure = pb::StandbyReport {
        namespace: "default".into(),
        copies: sets(&s)[1].names(),
        error: "node n0: the disk is full".into(),
        is_receiver_error: true,
        ..Default::default()
    };
    s.run(Action::StandbyReport(failure.clone()), 0);
    s.run(Action::StandbyReport(failure), 0);
    lead(&mut s, 30);
    assert_eq!(places(&s), "Kept@n0 Standby@n2 web.data.0@n1");
}

#[test]
fn data_that_a_user_has_replaced_stays_whole() {
    let (mut s, id) = current(automatic());
    s.run(promote(true), 0);
    lead(&mut s, 30);
    assert!(!state(&s).volume("default", &id).unwrap().reusable);
    assert_eq!(sets(&s)[0].copies[0].spec().seed_id, "");
}

#[test]
fn a_drained_node_has_the_copy_until_another_has_one_and_again_afterwards() {
    let (mut s, id) = current(automatic());
    s.run(drain("n0", None), 0);
    let mut seen = Vec::new();
    for _ in 0..50 {
        lead(&mut s, 1);
        seen.push(places(&s));
    }
    seen.dedup();
    let last = [
        "Standby@n0 web.data.0@n1",
        "Standby@n0 Standby@n2 web.data.0@n1",
        "Retired@n0 Standby@n2 web.data.0@n1",
    ];
    assert_eq!(seen[seen.len() - 3..], last);
    s.run(Kind::Undrain(pb::NodeUndrain { node: "n0".into() }), 0);
    lead(&mut s, 5);
    assert_eq!((places(&s).as_str(), sets(&s)[0].names()), ("Standby@n0 web.data.0@n1", vec![id]));
}

#[test]
fn the_source_of_a_move_becomes_the_standby_only_if_there_is_none() {
    for (node, expected) in [("n1", "Standby@n0 web.data.0@n1"), ("n2", "Standby@n1 web.data.0@n2")] {
        let (mut s, _) = current(automatic());
        s.run(move_to(node), 0);
        lead(&mut s, 40);
        assert_eq!(places(&s), expected);
    }
}

#[test]
fn retired_data_is_deleted_when_its_node_is_removed() {
    let (mut s, _) = current(automatic());
    power_off(&mut s);
    lead(&mut s, 70);
    s.run(Kind::RemoveNode(pb::NodeRemove { node: "n0".into(), force: true }), 0);
    lead(&mut s, 5);
    assert_eq!(places(&s), "Standby@n2 web.data.0@n1");
}

#[test]
fn deleting_a_kept_copy_frees_its_path_only_while_that_has_the_clusters_data() {
    let emptied: fn(&mut VolumeStatus) = |status| status.emptied = true;
    let foreign: fn(&mut VolumeStatus) = |status| status.set_former(FormerData::Foreign);
    for (has_current_agent, change, is_freed) in
        [(true, None, true), (false, None, false), (true, Some(emptied), false), (true, Some(foreign), false)]
    {
        let mut s = running(writing("/srv/data"));
        if has_current_agent {
            boot(&mut s, 0);
        }
        let name = name_of("/srv/data");
        let kept = state(&s).volume("default", &name).unwrap().spec().id.clone();
        let start = pb::MoveStart {
            namespace: "default".into(),
            name,
            node: "n1".into(),
            limit_rate: 0,
            conversion: None,
        };
        s.run(Action::StartMove(start), 0);
        lead(&mut s, 40);
        lead_with(&mut s, 1, &|node, status| {
            change.filter(|_| node == 0).map_or((), |change| change(status))
        });
        s.run(delete(&kept, false), 0);
        assert_eq!(orders(state(&s), "n0").delete[0].frees_location, is_freed);
    }
}
