//! Heartbeats and probes of a cluster in which nothing happens.

use std::time::Duration;

use quorate_base::{TaskGroup, TaskKind};
use quorate_raft::{MembershipError, RaftConfig, StepDownReason};
use tokio::net::TcpListener;

use crate::blocked_ports::accept_all;
use crate::cluster::{Cluster, PATIENT_TIMERS, config, eventually, reserved_addr, written};
use crate::members::USUAL;

fn patient(seed: u64) -> Cluster {
    Cluster::new(3, true, seed, RaftConfig { timers: PATIENT_TIMERS, ..config() })
}

/// Waits until `follower` has heard its leader `count` more times.
async fn heartbeats(cluster: &Cluster, follower: usize, count: usize) {
    let silence = || cluster.node(follower).status().last_leader_contact;
    for _ in 0..count {
        let mut before = Some(Duration::ZERO);
        let is_heard = || {
            let now = silence();
            (now < std::mem::replace(&mut before, now)).then_some(())
        };
        eventually("the leader makes contact", is_heard).await;
    }
}

/// Waits for several heartbeats in a row during which `follower` gets no call of `methods`.
async fn without_calls(cluster: &Cluster, follower: usize, methods: &[&str]) {
    let calls = || methods.iter().map(|method| cluster.members[follower].calls.of(method)).sum::<usize>();
    for _ in 0..20 {
        let before = calls();
        heartbeats(cluster, follower, 6).await;
        if calls() == before {
            return;
        }
    }
    panic!("the calls of {methods:?} never pause");
}

#[tokio::test]
async fn heartbeats_and_reports_need_no_calls_of_their_own_and_survive_a_restart() {
    let mut cluster = Cluster::started(patient(1)).await;
    let follower = cluster.follower().await;
    without_calls(&cluster, follower, &["Append", "Greet", "ExchangeProbes", "Repeat"]).await;
    cluster.kill(follower);
    cluster.start(follower).await;
    assert_eq!(written(&cluster.converged(cluster.write(1).await).await), [1].into());
    without_calls(&cluster, follower, &["Append", "Greet", "ExchangeProbes", "Repeat"]).await;
}

/// An idle cluster whose leader or follower has just had its API port closed. Returns that member too.
async fn with_newly_blocked_port(seed: u64, of_leader: bool) -> (Cluster, usize, Vec<TaskGroup>) {
    let mut cluster = patient(seed);
    let mut listeners = Vec::new();
    for member in &mut cluster.members {
        let address = reserved_addr();
        member.advertised.api_addr = address.to_string();
        let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
        group.spawn(TaskKind::critical("api"), accept_all(TcpListener::bind(address).await.unwrap()));
        listeners.push(group);
    }
    let cluster = Cluster::started(cluster).await;
    let follower = cluster.follower().await;
    without_calls(&cluster, follower, &["ExchangeProbes"]).await;
    let blocked = if of_leader { cluster.leader().await } else { follower };
    listeners[blocked].shutdown(Duration::ZERO).await;
    (cluster, blocked, listeners)
}

#[tokio::test]
async fn a_leaders_doubt_has_the_others_find_its_blocked_port() {
    let (cluster, blocked, _listeners) = with_newly_blocked_port(3, true).await;
    let leader = cluster.node(blocked);
    leader.doubt_ports();
    let step_down = eventually("it steps down", || *leader.step_down().borrow()).await;
    assert_eq!(step_down.reason, StepDownReason::Unreachable);
}

#[tokio::test]
async fn a_transfer_first_probes_its_target() {
    let (cluster, blocked, _listeners) = with_newly_blocked_port(4, false).await;
    let leader = cluster.node(cluster.leader().await);
    let refusal = leader.transfer_leadership(Some(&cluster.members[blocked].name), USUAL).await;
    assert!(matches!(refusal, Err(MembershipError::Unreachable { why: Some(_), .. })), "{refusal:?}");
}
