//! Membership changes under write load.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use quorate_raft::{ChangeOptions, MemberChange, MembershipError, Node, RaftConfig};

use crate::cluster::{Acknowledged, Cluster, config, eventually, put, reserved_addr, written};

pub(crate) const USUAL: ChangeOptions = ChangeOptions { allow_even: false, dry_run: false };

/// `formed` managers have a cluster; `others` are configured to join but not started.
async fn growing(formed: usize, others: usize, seed: u64) -> Cluster {
    growing_with(formed, others, seed, config()).await
}

async fn growing_with(formed: usize, others: usize, seed: u64, config: RaftConfig) -> Cluster {
    let mut cluster = Cluster::new(formed + others, true, seed, config);
    let first = cluster.members[0].addr.to_string();
    for n in formed..formed + others {
        cluster.listed.remove(&cluster.members[n].name);
        cluster.members[n].join = vec![first.clone()];
    }
    for n in 0..formed {
        cluster.start(n).await;
    }
    cluster.leader().await;
    cluster
}

fn addr(cluster: &Cluster, n: usize) -> String {
    cluster.members[n].addr.to_string()
}

/// Calls the current leader, retrying across transfers and slow voters.
pub(crate) async fn ask<T>(
    cluster: &Cluster,
    what: impl AsyncFn(&Node) -> Result<T, MembershipError>,
) -> Result<T, MembershipError> {
    loop {
        match what(cluster.node(cluster.leader().await)).await {
            Err(MembershipError::NotLeader { .. } | MembershipError::NoTransferTarget) => {
                tokio::time::sleep(Duration::from_millis(5)).await
            }
            answer => return answer,
        }
    }
}

async fn change(cluster: &Cluster, change: MemberChange, names: &[&str]) -> Result<(), MembershipError> {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    ask(cluster, async |node| node.change_managers(change, &names, USUAL).await).await
}

/// The members as the leader has them, with a star for those that vote.
async fn members(cluster: &Cluster) -> String {
    let status = cluster.node(cluster.leader().await).status();
    let word = |m: &quorate_raft::MemberStatus| format!("{}{}", m.name, if m.voter { "*" } else { "" });
    let mut message: Vec<String> = status.members.iter().map(word).collect();
    message.sort();
    message.join(" ") + if status.changing { " changing" } else { "" }
}

async fn reaches(cluster: &Cluster, expected: &str) {
    let reached = async {
        while members(cluster).await != expected {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let reached = tokio::time::timeout(Duration::from_secs(60), reached).await;
    assert!(reached.is_ok(), "{expected} were expected, and there are {}", members(cluster).await);
}

/// Writes one after the other, through whoever leads, for as long as it is polled.
async fn write_on(nodes: &Mutex<Vec<Node>>, acknowledged: &Acknowledged) {
    for id in 0..u64::MAX {
        loop {
            let nodes = nodes.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let leader = nodes.into_iter().find(|node| node.leadership().borrow().me);
            if let Some(leader) = leader
                && leader.propose(vec![put(id)]).await.is_ok()
            {
                acknowledged.add(id);
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

#[tokio::test]
async fn one_manager_grows_to_seven_and_shrinks_to_five_while_others_write() {
    let mut cluster = growing(1, 6, 21).await;
    let nodes = Mutex::new(vec![cluster.node(0).clone()]);
    let acknowledged = Acknowledged::new();
    let script = async {
        for (pair, expected) in [
            ([1, 2], "m1* m2* m3*"),
            ([3, 4], "m1* m2* m3* m4* m5*"),
            ([5, 6], "m1* m2* m3* m4* m5* m6* m7*"),
        ] {
            for n in pair {
                cluster.start(n).await;
                nodes.lock().unwrap().push(cluster.node(n).clone());
                let addr = addr(&cluster, n);
                let name = ask(&cluster, async |node| node.add_manager(&addr, false, USUAL).await).await;
                assert_eq!(name.unwrap(), cluster.members[n].name);
            }
            reaches(&cluster, expected).await;
            acknowledged.more(20).await;
        }
        // The leader and another one leave.
        let leader = cluster.leader().await;
        let gone = [leader, (leader + 1) % 7];
        let names = gone.map(|n| cluster.members[n].name.clone());
        change(&cluster, MemberChange::Remove, &[&names[0], &names[1]]).await.unwrap();
        let stay: Vec<usize> = (0..7).filter(|n| !gone.contains(n)).collect();
        reaches(&cluster, &stay.iter().map(|n| format!("m{}*", n + 1)).collect::<Vec<_>>().join(" ")).await;
        let term = cluster.node(cluster.leader().await).leadership().borrow().term;
        for n in gone {
            eventually("it knows that it was removed", || cluster.node(n).is_removed().then_some(())).await;
        }
        acknowledged.more(20).await;
        assert_eq!(
            cluster.node(cluster.leader().await).leadership().borrow().term,
            term,
            "nobody disturbs it"
        );
        gone
    };
    let gone = tokio::select! {
        gone = script => gone,
        () = write_on(&nodes, &acknowledged) => unreachable!("it writes on"),
    };
    drop(nodes);
    gone.into_iter().for_each(|n| cluster.kill(n));
    let revision = cluster.write(1 << 40).await;
    let state = written(&cluster.converged(revision).await);
    let lost: Vec<u64> = acknowledged.all().difference(&state).copied().collect();
    assert!(lost.is_empty(), "acknowledged writes {lost:?} are lost");
}

#[tokio::test]
async fn a_second_manager_votes_only_with_a_third_or_by_order() {
    let mut cluster = growing(1, 2, 22).await;
    cluster.start(1).await;
    let second = addr(&cluster, 1);
    ask(&cluster, async |node| node.add_manager(&second, false, USUAL).await).await.unwrap();
    cluster.write_all(0..10).await;
    eventually("it has caught up", || {
        cluster.node(0).status().members.iter().any(|m| m.to_vote && m.last_answer.is_some()).then_some(())
    })
    .await;
    let refused = change(&cluster, MemberChange::Promote, &["m2"]).await.unwrap_err();
    assert!(matches!(refused, MembershipError::EvenVoters { before: 1, after: 2 }), "{refused}");
    reaches(&cluster, "m1* m2").await;
    cluster.start(2).await;
    let third = addr(&cluster, 2);
    ask(&cluster, async |node| node.add_manager(&third, true, USUAL).await).await.unwrap();
    reaches(&cluster, "m1* m2 m3").await;
    let names = ["m2".to_owned()];
    let even = ChangeOptions { allow_even: true, ..USUAL };
    ask(&cluster, async |node| node.change_managers(MemberChange::Promote, &names, even).await)
        .await
        .unwrap();
    reaches(&cluster, "m1* m2* m3").await;
    change(&cluster, MemberChange::Promote, &["m3"]).await.unwrap();
    reaches(&cluster, "m1* m2* m3*").await;
}

#[tokio::test]
async fn the_only_manager_makes_room_for_another_one() {
    let mut cluster = growing(1, 1, 23).await;
    cluster.write_all(0..5).await;
    cluster.start(1).await;
    let addr = addr(&cluster, 1);
    ask(&cluster, async |node| node.replace_manager("m1", &addr, USUAL).await).await.unwrap();
    eventually("the new one leads", || cluster.node(1).leadership().borrow().me.then_some(())).await;
    eventually("the old one knows it", || cluster.node(0).is_removed().then_some(())).await;
    cluster.kill(0);
    let revision = cluster.write(5).await;
    assert_eq!(written(&cluster.converged(revision).await), (0..6).collect());
    assert_eq!(members(&cluster).await, "m2*");
}

#[tokio::test]
async fn a_dead_manager_is_replaced_in_one_step_and_learns_of_it_when_it_returns() {
    let mut cluster = growing(3, 1, 23).await;
    cluster.write_all(0..20).await;
    let dead = cluster.follower().await;
    cluster.kill(dead);
    cluster.start(3).await;
    let old = cluster.members[dead].name.clone();
    let new = addr(&cluster, 3);
    ask(&cluster, async |node| node.replace_manager(&old, &new, USUAL).await).await.unwrap();
    let all = ["m1*", "m2*", "m3*", "m4*"];
    let expected: Vec<&str> = all.into_iter().filter(|one| !one.starts_with(&old)).collect();
    reaches(&cluster, &expected.join(" ")).await;
    let term = cluster.node(cluster.leader().await).leadership().borrow().term;
    cluster.start(dead).await;
    eventually("it learns that it was removed", || cluster.node(dead).is_removed().then_some(())).await;
    cluster.write_all(20..30).await;
    assert_eq!(cluster.node(cluster.leader().await).leadership().borrow().term, term, "nobody disturbs it");
    // With its data it may come back, when somebody lets it.
    let addr = addr(&cluster, dead);
    ask(&cluster, async |node| node.add_manager(&addr, true, USUAL).await).await.unwrap();
    let revision = cluster.write(30).await;
    assert_eq!(written(&cluster.converged(revision).await), (0..31).collect());
    eventually("it knows that it is back", || (!cluster.node(dead).is_removed()).then_some(())).await;
}

#[tokio::test]
async fn a_learner_that_was_removed_may_be_elected_once_it_is_let_in_again() {
    let mut cluster = growing(3, 1, 28).await;
    cluster.start(3).await;
    let addr = addr(&cluster, 3);
    // It would vote, but four voters are too many: it goes on asking.
    ask(&cluster, async |node| node.add_manager(&addr, false, USUAL).await).await.unwrap();
    let revision = cluster.write(0).await;
    cluster.converged(revision).await;
    change(&cluster, MemberChange::Remove, &["m4"]).await.unwrap();
    eventually("it learns that it was removed", || cluster.node(3).is_removed().then_some(())).await;
    ask(&cluster, async |node| node.add_manager(&addr, true, USUAL).await).await.unwrap();
    eventually("it knows that it is back", || (!cluster.node(3).is_removed()).then_some(())).await;
}

#[tokio::test]
async fn what_cannot_be_done_is_refused_by_name_and_changes_nothing() {
    let mut cluster = growing(3, 2, 24).await;
    cluster.write_all(0..5).await;
    // m4 has a cluster of its own, and m5 calls itself m2.
    let own = addr(&cluster, 3);
    let listed = std::mem::replace(&mut cluster.listed, [("m4".to_owned(), own.clone())].into());
    cluster.members[3].join.clear();
    cluster.start(3).await;
    eventually("m4 leads alone", || cluster.node(3).leadership().borrow().me.then_some(())).await;
    cluster.listed = listed;
    cluster.members[4].name = "m2".to_owned();
    cluster.start(4).await;
    let leader = (0..3).find(|n| cluster.node(*n).leadership().borrow().me).expect("one of the three leads");
    let node = cluster.node(leader);
    let before = node.members_revision();
    let add = async |addr: &str| node.add_manager(addr, false, USUAL).await.unwrap_err();
    let nobody = &reserved_addr().to_string();
    let refused = add(nobody).await;
    assert!(matches!(refused, MembershipError::Unreachable { .. }), "{refused}");
    let refused = add(&own).await;
    assert!(matches!(refused, MembershipError::OtherCluster { .. }), "{refused}");
    let refused = add(&addr(&cluster, 4)).await;
    assert!(matches!(refused, MembershipError::NameTaken { .. }), "{refused}");
    let names = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let remove = async |who: &str| node.change_managers(MemberChange::Remove, &names(who), USUAL).await;
    let refused = remove("m9").await.unwrap_err();
    assert_eq!(refused.to_string(), "there is no manager m9: the managers are m1, m2, m3");
    let refused = remove("m1 m2 m3").await.unwrap_err();
    assert!(matches!(refused, MembershipError::LastVoter { .. }), "{refused}");
    let refused = node.replace_manager("m1", nobody, USUAL).await.unwrap_err();
    assert!(matches!(refused, MembershipError::Unreachable { .. }), "{refused}");
    let alone = cluster.node(3).change_managers(MemberChange::Remove, &names("m4"), USUAL).await;
    assert!(matches!(alone, Err(MembershipError::LastVoter { .. })), "{alone:?}");
    assert_eq!(node.members_revision(), before, "nothing was changed");
}

#[tokio::test]
async fn leadership_goes_to_whom_the_operator_names_unless_that_one_lags_or_is_silent() {
    let mut cluster = Cluster::three(25).await;
    cluster.write_all(0..5).await;
    let old = cluster.leader().await;
    let [next, other]: [usize; 2] = (0..3).filter(|n| *n != old).collect::<Vec<_>>().try_into().unwrap();
    let name = cluster.members[next].name.clone();
    let dry = ChangeOptions { dry_run: true, ..USUAL };
    cluster.node(old).transfer_leadership(Some(&name), dry).await.unwrap();
    assert!(cluster.node(old).leadership().borrow().me);
    ask(&cluster, async |node| node.transfer_leadership(Some(&name), USUAL).await).await.unwrap();
    assert_eq!(cluster.leader().await, next);
    // One whose disk hangs answers, and stays behind.
    let lags = cluster.members[other].name.clone();
    cluster.memory(other).hold_flushes();
    let leader = cluster.node(next);
    let writes = join_all((0..1_200).map(|id| leader.propose(vec![put(id)]))).await;
    assert!(writes.iter().all(Result::is_ok));
    let refused = leader.transfer_leadership(Some(&lags), USUAL).await.unwrap_err();
    assert!(matches!(refused, MembershipError::Lagging { .. }), "{refused}");
    cluster.memory(other).release_flushes();
    cluster.kill(other);
    let silent = async || cluster.node(next).transfer_leadership(Some(&lags), dry).await;
    let refused = loop {
        match silent().await {
            Err(MembershipError::Unreachable { .. }) => break true,
            Ok(()) | Err(MembershipError::Lagging { .. }) => {
                tokio::time::sleep(Duration::from_millis(5)).await
            }
            Err(other) => panic!("{other}"),
        }
    };
    assert!(refused && cluster.node(next).leadership().borrow().me);
}

#[tokio::test]
async fn a_failed_transfer_is_not_reported_as_success() {
    let cluster = Cluster::three(28).await;
    cluster.write_all(0..5).await;
    let leader = cluster.leader().await;
    let named = cluster.follower().await;
    let name = cluster.members[named].name.clone();
    let ready = ChangeOptions { dry_run: true, ..USUAL };
    while cluster.node(leader).transfer_leadership(Some(&name), ready).await.is_err() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // It answers, and cannot vote for itself.
    cluster.memory(named).hold_flushes();
    let moved = cluster.node(leader).transfer_leadership(Some(&name), USUAL).await;
    assert!(
        matches!(moved, Err(MembershipError::NotLeader { .. } | MembershipError::NoTransferTarget)),
        "{moved:?}"
    );
    cluster.memory(named).release_flushes();
    cluster.write(5).await;
}

#[tokio::test]
async fn a_member_that_moves_is_followed_by_a_leader_that_goes_on() {
    let mut cluster = Cluster::three(26).await;
    cluster.write_all(0..5).await;
    let moves = cluster.follower().await;
    let leader = cluster.leader().await;
    let term = cluster.node(leader).leadership().borrow().term;
    cluster.kill(moves);
    cluster.members[moves].addr = reserved_addr();
    let name = cluster.members[moves].name.clone();
    let addr = addr(&cluster, moves);
    cluster.listed.insert(name, addr.clone());
    cluster.start(moves).await;
    let revision = cluster.write(5).await;
    assert_eq!(written(&cluster.converged(revision).await), (0..6).collect());
    assert_eq!(cluster.node(leader).leadership().borrow().term, term);
    eventually("the members have its new address", || {
        cluster.node(leader).status().members.iter().any(|m| m.addr == addr).then_some(())
    })
    .await;
}

/// The leader dies when these followers have the first entry of a change, and nothing of it is committed.
async fn leave_half_done(
    cluster: &mut Cluster,
    leader: usize,
    followers: &[usize],
    change: MemberChange,
    names: &[String],
) {
    // Nothing commits until the leader is gone.
    followers.iter().for_each(|n| cluster.memory(*n).hold_flushes());
    let half_done = eventually("the followers have the first half", || {
        followers.iter().all(|n| cluster.node(*n).status().changing).then_some(())
    });
    let even = ChangeOptions { allow_even: true, ..USUAL };
    tokio::select! {
        () = half_done => {}
        done = cluster.node(leader).change_managers(change, names, even) => panic!("{done:?}"),
    }
    cluster.kill(leader);
    followers.iter().for_each(|n| cluster.memory(*n).release_flushes());
}

#[tokio::test]
async fn a_change_that_a_dead_leader_left_half_done_is_finished() {
    let mut cluster = growing(3, 1, 27).await;
    cluster.write_all(0..5).await;
    cluster.start(3).await;
    let fourth = addr(&cluster, 3);
    ask(&cluster, async |node| node.add_manager(&fourth, true, USUAL).await).await.unwrap();
    reaches(&cluster, "m1* m2* m3* m4").await;
    let revision = cluster.write(5).await;
    cluster.converged(revision).await;
    let leader = cluster.leader().await;
    let followers: Vec<usize> = (0..3).filter(|n| *n != leader).collect();
    leave_half_done(&mut cluster, leader, &followers, MemberChange::Promote, &["m4".to_owned()]).await;
    reaches(&cluster, "m1* m2* m3* m4*").await;
}

#[tokio::test]
async fn retrying_an_interrupted_removal_succeeds() {
    let mut cluster = growing(5, 0, 28).await;
    cluster.write_all(0..5).await;
    let leader = cluster.leader().await;
    let followers: Vec<usize> = (0..5).filter(|n| *n != leader).collect();
    let names = [2, 3].map(|n| cluster.members[followers[n]].name.clone());
    leave_half_done(&mut cluster, leader, &followers, MemberChange::Remove, &names).await;
    // The client tries again, at the next leader.
    change(&cluster, MemberChange::Remove, &[&names[0], &names[1]]).await.unwrap();
    let unknown = change(&cluster, MemberChange::Remove, &["m9"]).await.unwrap_err();
    assert!(matches!(unknown, MembershipError::NotFound { .. }), "{unknown}");
}

#[tokio::test]
async fn retrying_an_interrupted_single_step_removal_succeeds() {
    let mut cluster = growing(5, 0, 74).await;
    cluster.write_all(0..5).await;
    let leader = cluster.leader().await;
    let followers: Vec<usize> = (0..5).filter(|n| *n != leader).collect();
    let names = [cluster.members[followers[3]].name.clone()];
    // The removed member is not sent the entry.
    leave_half_done(&mut cluster, leader, &followers[..3], MemberChange::Remove, &names).await;
    change(&cluster, MemberChange::Remove, &[&names[0]]).await.unwrap();
    assert!(!cluster.node(cluster.leader().await).status().changing);
}

async fn tolerates(cluster: &Cluster, expected: usize) {
    let states_it = |n: &usize| cluster.node(*n).failure_tolerance() == Some(expected);
    eventually("the leader states the tolerance", || cluster.running().into_iter().find(states_it)).await;
}

#[tokio::test]
async fn a_spare_replaces_a_dead_voter_which_returns_as_the_spare() {
    let mut cluster =
        growing_with(3, 1, 72, RaftConfig { replace_after: Duration::from_secs(2), ..config() }).await;
    cluster.start(3).await;
    let spare = addr(&cluster, 3);
    ask(&cluster, async |node| node.add_manager(&spare, false, USUAL).await).await.unwrap();
    reaches(&cluster, "m1* m2* m3* m4").await;

    cluster.kill(2);
    reaches(&cluster, "m1* m2* m3 m4*").await;
    tolerates(&cluster, 1).await;
    cluster.start(2).await;
    cluster.converged(cluster.write(1).await).await;
    assert_eq!(members(&cluster).await, "m1* m2* m3 m4*");

    cluster.kill(0);
    reaches(&cluster, "m1 m2* m3* m4*").await;
    assert_eq!(written(&cluster.converged(cluster.write(2).await).await), [1, 2].into());
}

#[tokio::test]
async fn a_voter_that_responds_but_stores_nothing_adds_no_tolerance() {
    // With this limit, it keeps responding to heartbeats while its disk hangs.
    let cluster =
        growing_with(3, 0, 73, RaftConfig { stuck_after: Duration::from_secs(600), ..config() }).await;
    tolerates(&cluster, 1).await;
    let disk = cluster.memory(cluster.follower().await);
    disk.hold_flushes();
    cluster.write(1).await;
    tolerates(&cluster, 0).await;
    disk.release_flushes();
    tolerates(&cluster, 1).await;
}
