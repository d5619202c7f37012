//! Screens of healthy, fragile and broken clusters.

use super::*;
use quorate_client::Try;
use quorate_wire::api::{ManagerNotice, NoticeTopic, RaftStatus, StateDivergence};
use quorate_wire::common::duration;

fn managers() -> Vec<Manager> {
    (1..=3)
        .map(|n| Manager {
            name: format!("m{n}"),
            api_address: format!("127.0.0.1:742{n}"),
            binary_version: "0.1.0".into(),
            role: ManagerRole::Voter.into(),
            ..Manager::default()
        })
        .collect()
}

fn response(n: u64, leader: &str, term: u64, applied: u64) -> ManagerAnswer {
    let leads = leader == format!("m{n}");
    let state = if leads { ManagerState::Leader } else { ManagerState::Follower };
    let meta = ResponseMeta {
        cluster_id: "01JD0".into(),
        manager: format!("m{n}"),
        leader: leader.into(),
        term,
        applied_revision: applied,
        last_contact: Some(duration(Duration::from_millis(38))),
        ..ResponseMeta::default()
    };
    let raft = RaftStatus {
        state: state.into(),
        term,
        last_flush: Some(duration(Duration::from_micros(2_100))),
        store_bytes: 84 << 20,
        ..RaftStatus::default()
    };
    let response = GetClusterStatusResponse {
        meta: Some(meta),
        raft: Some(raft),
        managers: managers(),
        quorum: 2,
        nodes_ready: 3,
        nodes_total: 3,
        tasks_running: 6,
        jobs: 1,
        ..GetClusterStatusResponse::default()
    };
    ManagerAnswer { endpoint: format!("127.0.0.1:742{n}"), answer: Ok(response) }
}

fn silent(n: u64) -> ManagerAnswer {
    let endpoint = format!("127.0.0.1:742{n}");
    let failed = Try { endpoint: endpoint.clone(), times: 1, failure: "cannot connect: refused".into() };
    ManagerAnswer { endpoint, answer: Err(failed) }
}

#[test]
fn a_healthy_cluster() {
    let responses =
        [response(2, "m1", 7, 48_213), response(1, "m1", 7, 48_213), response(3, "m1", 7, 48_120)];
    let view = View::new(&responses);
    assert_eq!(view.health(), Health::Good);
    assert_eq!(
        view.to_text(&Layout::plain()).unwrap(),
        "\
cluster 01JD0 · quorum 2 of 3 · tolerates 1 failure · leader m1 (term 7) · revision 48213
   NAME  ADDRESS         ROLE   STATE     TERM  APPLIED  LAG  CONTACT  FLUSH  STORE  VERSION
*  m1    127.0.0.1:7421  voter  leader       7    48213    0  –        2.1ms  84MiB  0.1.0
   m2    127.0.0.1:7422  voter  follower     7    48213    0  38ms     2.1ms  84MiB  0.1.0
   m3    127.0.0.1:7423  voter  follower     7    48120   93  38ms     2.1ms  84MiB  0.1.0
1 job · 6 tasks running, 0 pending · 3 of 3 nodes ready"
    );
}

#[test]
fn managers_that_were_not_asked_are_no_outage() {
    let follower = [response(2, "m1", 7, 100)];
    let view = View::new(&follower);
    assert_eq!(view.health(), Health::PartlyKnown);
    assert!(view.headline(&Layout::plain()).contains("leader m1") && view.notes().is_empty());
    assert_eq!(View::new(&[response(2, "", 7, 100)]).health(), Health::NoLeader);

    let health_through_leader = |silences: [u64; 3]| {
        let mut leader = [response(1, "m1", 7, 100)];
        for (manager, seconds) in leader[0].answer.as_mut().unwrap().managers.iter_mut().zip(silences) {
            manager.last_answer = Some(duration(Duration::from_secs(seconds)));
        }
        View::new(&leader).health()
    };
    assert_eq!(health_through_leader([0, 0, 0]), Health::Good);
    assert_eq!(health_through_leader([0, 0, 60]), Health::Fragile);
}

#[test]
fn a_leader_that_only_the_client_cannot_reach_is_no_outage() {
    let health =
        |leader| View::new(&[silent(1), response(2, leader, 7, 100), response(3, leader, 7, 100)]).health();
    assert_eq!(health("m1"), Health::PartlyKnown);
    assert_eq!(health(""), Health::NoLeader);
}

#[test]
fn no_line_is_wider_than_the_terminal() {
    let mut responses = [response(1, "m1", 7, 48_213), silent(2), response(3, "m2", 6, 48_120)];
    for one in &mut responses {
        if let Ok(response) = &mut one.answer {
            response.meta.as_mut().unwrap().cluster_id = "01KBBX2Q4ZJ7M0V3Y8N5T6R9WC".into();
        }
    }
    let view = View::new(&responses);
    for width in [60, 80, 120] {
        let text = view.to_text(&Layout { width: Some(width), ..Layout::plain() }).unwrap();
        assert!(text.lines().all(|line| line.chars().count() <= width), "{text}");
        assert!(text.contains("silent") && text.contains("is unreachable"), "{text}");
    }
}

#[test]
fn one_manager_is_dead_and_another_follows_an_old_leader() {
    let responses = [response(1, "m1", 7, 100), silent(2), response(3, "m2", 6, 90)];
    let view = View::new(&responses);
    assert_eq!(view.health(), Health::Fragile);
    assert_eq!(
        view.to_text(&Layout::plain()).unwrap(),
        "\
cluster 01JD0 · quorum 2 of 3 · tolerates no failure · leader m1 (term 7) · revision 100
   NAME  ADDRESS         ROLE   STATE     TERM  APPLIED  LAG  CONTACT  FLUSH  STORE  VERSION
*  m1    127.0.0.1:7421  voter  leader       7      100    0  –        2.1ms  84MiB  0.1.0
   m2    127.0.0.1:7422  voter  silent       –        –    –  –            –      –  0.1.0
   m3    127.0.0.1:7423  voter  follower     6       90   10  38ms     2.1ms  84MiB  0.1.0
1 job · 6 tasks running, 0 pending · 3 of 3 nodes ready
! 127.0.0.1:7422 is unreachable: cannot connect: refused
! m3 reports leader m2 (term 6), m1 reports m1 (term 7)"
    );
}

#[test]
fn lost_quorum_is_explained() {
    let responses = [silent(1), silent(2), response(3, "", 8, 90)];
    let view = View::new(&responses);
    assert_eq!(view.health(), Health::NoQuorum);
    assert_eq!(
        view.headline(&Layout::plain()),
        "cluster 01JD0 · quorum 2 of 3 · no leader (term 8) · revision 90"
    );
    assert_eq!(
        view.notes(),
        [
            "no quorum: 1 of 3 managers is reachable, 2 are needed; writes are blocked",
            "127.0.0.1:7421 is unreachable: cannot connect: refused",
            "127.0.0.1:7422 is unreachable: cannot connect: refused",
        ]
    );
}

#[test]
fn a_leader_whose_majority_is_silent_is_no_quorum() {
    let responses = [response(1, "m1", 7, 100), silent(2), silent(3)];
    assert_eq!(View::new(&responses).health(), Health::NoQuorum);
}

#[test]
fn a_leaderless_cluster_reports_its_term() {
    let responses = [response(3, "", 8, 90), response(1, "", 8, 91), response(2, "", 7, 91)];
    let view = View::new(&responses);
    assert_eq!(view.health(), Health::NoLeader);
    assert_eq!(
        view.notes(),
        [
            "no leader: 3 of 3 managers are reachable, but none has been elected since term 8; writes are blocked"
        ]
    );
}

#[test]
fn bootstrap_lists_the_missing_managers() {
    let joining = |n| {
        let mut one = response(n, "", 0, 0);
        if let Ok(response) = &mut one.answer {
            response.managers.clear();
            response.meta.as_mut().unwrap().cluster_id.clear();
            response.raft.as_mut().unwrap().state = ManagerState::Joining.into();
        }
        one
    };
    let responses = [joining(2), silent(3), joining(1)];
    let view = View::new(&responses);
    assert_eq!(view.health(), Health::NotFormed);
    assert_eq!(
        view.headline(&Layout::plain()),
        "cluster not formed yet: m1, m2 are waiting for 127.0.0.1:7423"
    );
    assert_eq!(view.notes(), ["127.0.0.1:7423 is unreachable: cannot connect: refused"]);
    assert_eq!(View::new(&[joining(1)]).headline(&Layout::plain()), "cluster not formed yet: m1 is joining");
    // A manager joining an existing cluster is not expected to know the leader.
    let responses = [response(1, "m1", 7, 9), response(2, "m1", 7, 9), joining(3)];
    assert!(View::new(&responses).notes().is_empty());
}

#[test]
fn a_wiped_manager_does_not_count_until_it_rejoins() {
    let changed = |change: fn(&mut GetClusterStatusResponse)| {
        let mut one = response(3, "m1", 7, 9);
        change(one.answer.as_mut().unwrap());
        let responses = [response(1, "m1", 7, 9), response(2, "m1", 7, 9), one];
        View::new(&responses).health()
    };
    assert_eq!(changed(|_| {}), Health::Good);
    assert_eq!(changed(|m3| m3.raft.as_mut().unwrap().state = ManagerState::Joining.into()), Health::Fragile);
    assert_eq!(changed(|m3| m3.meta.as_mut().unwrap().cluster_id = "another".into()), Health::Fragile);
}

#[test]
fn unreachable_endpoints_are_listed() {
    let responses = [silent(1)];
    let view = View::new(&responses);
    assert_eq!(view.health(), Health::Silent);
    let text = view.to_text(&Layout::plain()).unwrap();
    assert!(text.starts_with("no manager is reachable\n"), "{text}");
    assert!(text.contains("?     127.0.0.1:7421  –     silent"), "{text}");
}

#[test]
fn of_two_that_claim_to_lead_the_higher_term_counts() {
    let responses = [response(1, "m1", 7, 100), response(2, "m2", 8, 101), response(3, "m2", 8, 101)];
    let view = View::new(&responses);
    assert!(view.headline(&Layout::plain()).contains("leader m2 (term 8)"));
    assert_eq!(view.notes(), ["m1 reports leader m1 (term 7), m2 reports m2 (term 8)"]);
}

#[test]
fn json_includes_responses_and_errors() {
    let responses = [response(1, "m1", 7, 100), silent(2)];
    let value = View::new(&responses).to_json();
    assert_eq!(value["leader"], "m1");
    assert_eq!(value["quorum"], 2);
    assert_eq!(value["managers"][0]["status"]["meta"]["manager"], "m1");
    assert_eq!(value["managers"][1]["error"], "cannot connect: refused");
}

#[test]
fn managers_with_different_states_are_an_alarm() {
    let mut responses = [response(1, "m1", 7, 100), response(2, "m1", 7, 100), response(3, "m1", 7, 100)];
    if let Ok(response) = &mut responses[1].answer {
        response.divergences = vec![StateDivergence {
            manager: "m1".into(),
            revision: 90,
            digest: "a".into(),
            other_digest: "b".into(),
        }];
    }
    let view = View::new(&responses);
    assert_eq!(view.health(), Health::Diverged);
    assert!(view.headline(&Layout::plain()).ends_with("revision 100 · manager states have diverged"));
    assert_eq!(
        view.notes(),
        ["m1 and m2 have diverged at revision 90: run quorate raft verify to find the one that differs"]
    );
}

#[test]
fn notices_are_deduplicated_and_do_not_affect_health() {
    let mut responses = [response(1, "m2", 8, 100), response(2, "m2", 8, 100), response(3, "m2", 8, 100)];
    for (at, one) in responses.iter_mut().enumerate() {
        let Ok(response) = &mut one.answer else { continue };
        let notice = |manager: &str, topic: NoticeTopic, words: &str, ago: Option<u64>| ManagerNotice {
            manager: manager.into(),
            topic: topic.into(),
            words: words.into(),
            ago: ago.map(|seconds| duration(Duration::from_secs(seconds))),
        };
        let words = "gave up its leadership in term 7: its disk does not finish a flush of the log";
        response.notices = vec![notice("m1", NoticeTopic::StepDown, words, Some(180 + at as u64))];
        if at > 0 {
            response
                .notices
                .insert(0, notice("m3", NoticeTopic::Clock, "its clock is 2h ahead of the others'", None));
        }
    }
    let view = View::new(&responses);
    assert_eq!(view.health(), Health::Good);
    assert_eq!(
        view.notes(),
        [
            "m1: gave up its leadership in term 7: its disk does not finish a flush of the log (3m ago)",
            "m3: its clock is 2h ahead of the others'",
        ]
    );
}

#[test]
fn the_zones_that_managers_report_for_themselves_are_combined() {
    let mut responses = [1, 2, 3].map(|n| response(n, "m1", 7, 10));
    for (index, zone) in ["a", "b", "b"].into_iter().enumerate() {
        responses[index].answer.as_mut().unwrap().managers[index].zone = Some(zone.into());
    }
    let view = View::new(&responses);
    assert_eq!(view.health(), Health::Good);
    assert!(view.notes()[0].starts_with("zone b holds a quorum of the 3 voters (m2, m3)"));
}

#[test]
fn the_tolerance_is_the_lower_of_the_leaders_and_what_the_responses_show() {
    for (reported, third, expected) in [
        (Some(1), response(3, "m1", 7, 100), 1),
        (None, response(3, "m1", 7, 100), 1),
        (Some(0), response(3, "m1", 7, 100), 0),
        (Some(1), silent(3), 0),
    ] {
        let mut responses = [response(1, "m1", 7, 100), response(2, "m1", 7, 100), third];
        responses[0].answer.as_mut().unwrap().failure_tolerance = reported;
        assert_eq!(View::new(&responses).tolerates(), expected, "{reported:?}");
    }
    assert_eq!(View::new(&[1, 2, 3].map(|n| response(n, "", 7, 100))).tolerates(), 0, "without a leader");
}

#[test]
fn a_responding_spare_is_offered_for_a_silent_voter() {
    for (silences, expected) in [([0, 0, 9, 0], Some(("m3", "m4"))), ([0, 0, 9, 9], None), ([0; 4], None)] {
        let mut responses = [response(1, "m1", 7, 100)];
        let managers = &mut responses[0].answer.as_mut().unwrap().managers;
        managers.push(Manager { name: "m4".into(), to_vote: true, ..Manager::default() });
        for (manager, seconds) in managers.iter_mut().zip(silences) {
            manager.last_answer = Some(duration(Duration::from_secs(seconds)));
        }
        assert_eq!(View::new(&responses).possible_swap(), expected, "{silences:?}");
    }
}
