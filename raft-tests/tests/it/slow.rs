//! Disks and networks that are slower than the configured timers.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::TaskGroup;
use quorate_raft::{ChangeOptions, MemberChange, MembershipError, Node, RaftConfig};
use tokio::sync::watch;

use crate::cluster::{Cluster, config, eventually, put, written};
use crate::proxy::{self, Link};

/// Longer than the minimum election timeout of [`config`].
const SLOW: Duration = Duration::from_millis(500);
/// Longer than its maximum, which is also the lease.
const VERY_SLOW: Duration = Duration::from_millis(1500);

fn slowness(node: &Node) -> String {
    let notices = node.slowness().into_iter();
    notices.map(|notice| format!("{}: {}\n", notice.manager, notice.message)).collect()
}

/// Three managers behind proxies, not started yet.
async fn proxied(seed: u64, group: &TaskGroup) -> (Cluster, Vec<Arc<watch::Sender<Link>>>) {
    let mut cluster = Cluster::new(3, true, seed, config());
    let links = proxy::before_all(&mut cluster, group).await;
    (cluster, links)
}

#[tokio::test]
async fn a_leader_is_elected_although_a_vote_takes_longer_than_the_election_timeout() {
    let mut cluster = Cluster::three(61).await;
    cluster.write(0).await;
    (0..3).for_each(|n| cluster.memory(n).slow_flushes(SLOW));
    let old = cluster.leader().await;
    cluster.kill(old);
    let revision = cluster.write(1).await;
    assert_eq!(written(&cluster.converged(revision).await), (0..2).collect());
}

#[tokio::test]
async fn a_slow_disk_gets_leadership_only_by_name() {
    let cluster = Cluster::three(69).await;
    let slow = cluster.follower().await;
    let name = cluster.members[slow].name.clone();
    cluster.memory(slow).slow_flushes(VERY_SLOW);
    let is_known = |n| slowness(cluster.node(n)).contains(&format!("{name}: slow disk: flushes take"));
    cluster.write(0).await;
    eventually("all know of the slow disk", || (0..3).all(is_known).then_some(())).await;

    assert!(cluster.node(cluster.leader().await).hand_over().await);
    let old = cluster.leader().await;
    assert_ne!(old, slow);

    let moved = cluster.node(old).transfer_leadership(Some(&name), ChangeOptions::default()).await;
    assert!(matches!(moved, Err(MembershipError::NotLeader { .. })), "{moved:?}");
    assert_eq!(cluster.leader().await, slow);
}

#[tokio::test]
async fn a_leader_is_kept_when_the_disks_of_its_followers_turn_slow_and_they_are_named() {
    let cluster = Cluster::three(62).await;
    let revision = cluster.write(0).await;
    cluster.converged(revision).await;
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    let term = node.leadership().borrow().term;
    let followers = || (0..3).filter(|n| *n != leader);

    followers().for_each(|n| cluster.memory(n).slow_flushes(VERY_SLOW));
    for id in 1..3 {
        node.propose(vec![put(id)]).await.unwrap();
    }
    let is_named = |n: usize| slowness(node).contains(&format!("m{}: slow disk", n + 1));
    eventually("the slow disks are named", || followers().all(is_named).then_some(())).await;

    followers().for_each(|n| cluster.memory(n).slow_flushes(Duration::ZERO));
    node.propose(vec![put(3)]).await.unwrap();
    eventually("the notices end", || (!followers().any(is_named)).then_some(())).await;
    assert_eq!(node.leadership().borrow().term, term);
}

#[tokio::test]
async fn a_leader_keeps_sending_heartbeats_while_it_purges_its_log_on_a_slow_disk() {
    let config = RaftConfig { keep_logs: 1, stuck_after: Duration::from_secs(3600), ..config() };
    let cluster = Cluster::started(Cluster::new(3, true, 63, config)).await;
    cluster.write_all(0..10).await;
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    let term = node.leadership().borrow().term;
    node.build_snapshot().await.unwrap();
    eventually("it has a snapshot", || node.status().snapshot).await;
    cluster.memory(leader).hold_flushes();
    eventually("it purges", || node.status().purged).await;
    node.propose(vec![put(10)]).await.unwrap();
    assert_eq!(node.leadership().borrow().term, term);
    cluster.memory(leader).release_flushes();
}

#[tokio::test]
async fn timers_follow_a_slow_network_and_return_when_it_recovers() {
    let group = TaskGroup::new("proxies", |failure| eprintln!("{failure}"));
    let (cluster, links) = proxied(64, &group).await;
    links.iter().for_each(|link| link.send_modify(|link| link.round_trip = SLOW));
    let cluster = Cluster::started(cluster).await;
    cluster.write(0).await;
    let node = cluster.node(cluster.leader().await);
    let term = node.leadership().borrow().term;
    eventually("the timers grow", || (node.timers().election_min >= SLOW * 2).then_some(())).await;
    eventually("the network is named", || slowness(node).contains("slow network").then_some(())).await;
    node.propose(vec![put(1)]).await.unwrap();

    links.iter().for_each(|link| link.send_modify(|link| link.round_trip = Duration::ZERO));
    eventually("the timers return", || (node.timers() == config().timers).then_some(())).await;
    assert_eq!(node.leadership().borrow().term, term);
}

#[tokio::test]
async fn a_follower_that_hears_the_leader_serves_a_read_although_its_own_connection_broke() {
    let group = TaskGroup::new("proxies", |failure| eprintln!("{failure}"));
    let (cluster, links) = proxied(65, &group).await;
    let cluster = Cluster::started(cluster).await;
    let revision = cluster.write(0).await;
    cluster.converged(revision).await;
    let to_leader = &links[cluster.leader().await];
    let follower = cluster.node(cluster.follower().await);
    to_leader.send_modify(|link| link.broken = true);
    let heal = async {
        to_leader.subscribe().wait_for(|link| link.refused >= 4).await.unwrap();
        to_leader.send_modify(|link| link.broken = false);
    };
    let (read, ()) = tokio::join!(follower.read_index(), heal);
    assert_eq!(read.unwrap(), revision);
}

#[tokio::test]
async fn a_promotion_waits_for_the_first_response_of_a_manager_that_was_just_added() {
    let mut cluster = Cluster::new(2, true, 66, config());
    cluster.listed.remove("m2");
    cluster.members[1].join = vec![cluster.members[0].addr.to_string()];
    let cluster = Cluster::started(cluster).await;
    // It must store the cluster's id before it responds.
    cluster.memory(1).slow_flushes(SLOW / 2);
    let leader = cluster.node(0);
    let options = ChangeOptions { allow_even: true, ..ChangeOptions::default() };
    let name = leader.add_manager(&cluster.members[1].addr.to_string(), true, options).await.unwrap();
    leader.change_managers(MemberChange::Promote, &[name], options).await.unwrap();
    assert!(leader.status().members.iter().all(|member| member.voter));
}
