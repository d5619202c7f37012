//! Unresponsive leaders: slow ones are kept, deposed ones are abandoned.

use std::time::Duration;

use quorate_agent::config::Storage;
use quorate_agent::{Agent, SessionState};
use quorate_base::test_util::step_time;
use quorate_runtime::fake::FakeStore;
use quorate_wire::agent::{Heard, session_request, session_response};
use quorate_wire::common::duration;

use super::{config, in_dir, start};
use crate::support::manager::{Conn, Manager};
use crate::support::{soon, until};

/// A welcome with a short lease, and the empty set.
async fn lead(conn: &mut Conn, lease: Duration, managers: &[&str]) {
    conn.welcome_with(|welcome| {
        welcome.lease = Some(duration(lease));
        welcome.managers = managers.iter().map(|m| (*m).to_owned()).collect();
    })
    .await;
    conn.complete(Vec::new()).await;
    conn.applied(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_slow_to_welcome_is_not_left_for_a_follower_that_names_it() {
    step_time();
    let follower = Manager::start().await;
    let leader = Manager::start().await;
    let (agent, _) = start(config(Storage::Memory, &FakeStore::new(), &[&follower.address])).await;
    follower.accept().await.redirect(&leader.address, &[]).await;
    let mut conn = leader.accept().await;
    // The follower is dialled in parallel and redirects again.
    follower.accept().await.redirect(&leader.address, &[]).await;
    follower.accept().await.redirect(&leader.address, &[]).await;
    conn.welcome(&[]).await;
    conn.complete(Vec::new()).await;
    conn.applied(1).await;
    soon("readiness", agent.wait_ready()).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_falls_silent_is_left_for_the_one_that_the_others_name() {
    step_time();
    let old = Manager::start().await;
    let follower = Manager::start().await;
    let new = Manager::start().await;
    let (agent, _) = start(config(Storage::Memory, &FakeStore::new(), &[&old.address])).await;
    let mut conn = old.accept().await;
    lead(&mut conn, Duration::from_secs(2), &[&old.address, &follower.address]).await;
    follower.accept().await.redirect(&new.address, &[]).await;
    let mut next = new.accept().await;
    lead(&mut next, Duration::from_secs(30), &[]).await;
    until("the new session", || match agent.status().session {
        SessionState::Connected { address, .. } => (address == new.address).then_some(()),
        _ => None,
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_leader_that_the_others_name_is_kept() {
    step_time();
    let leader = Manager::start().await;
    let follower = Manager::start().await;
    let (_agent, _) = start(config(Storage::Memory, &FakeStore::new(), &[&leader.address])).await;
    let mut conn = leader.accept().await;
    lead(&mut conn, Duration::from_secs(2), &[&leader.address, &follower.address]).await;
    follower.accept().await.redirect(&leader.address, &[]).await;
    conn.complete(Vec::new()).await;
    conn.applied(2).await;
}

/// Keeps the leader silent for a lease. Returns the agent and both of its sessions.
async fn dialled_twice(leader: &Manager) -> (Agent, Conn, Conn) {
    let (agent, _) = start(config(Storage::Memory, &FakeStore::new(), &[&leader.address])).await;
    let mut conn = leader.accept().await;
    lead(&mut conn, Duration::from_secs(2), &[]).await;
    let second = leader.accept().await;
    (agent, conn, second)
}

#[tokio::test(start_paused = true)]
async fn heartbeats_continue_until_the_second_session_is_established() {
    step_time();
    let leader = Manager::start().await;
    let (_agent, mut conn, mut second) = dialled_twice(&leader).await;
    for _ in 0..50 {
        assert!(matches!(conn.next().await, Some(session_request::Body::Heartbeat(_))));
    }
    second.welcome(&[]).await;
    second.complete(Vec::new()).await;
    second.applied(1).await;
    conn.ended().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_may_end_the_first_session_before_it_welcomes_the_second() {
    step_time();
    let leader = Manager::start().await;
    let (_agent, conn, mut second) = dialled_twice(&leader).await;
    conn.end().await;
    second.welcome(&[]).await;
    second.complete(Vec::new()).await;
    second.applied(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_leader_that_takes_no_second_session_is_left() {
    step_time();
    let leader = Manager::start().await;
    let (_agent, mut conn, second) = dialled_twice(&leader).await;
    // One refusal is not enough, since the leader may only be overloaded.
    drop(second);
    drop(leader.accept().await);
    let refuse = async {
        loop {
            drop(leader.accept().await);
        }
    };
    // Do not check the agent's reason: the next refusal replaces it within a millisecond.
    tokio::select! {
        () = soon("the end of the session", conn.ended()) => {}
        () = refuse => {}
    }
}

#[tokio::test]
async fn managers_that_came_during_a_session_are_dialled_when_its_leader_is_gone() {
    let old = Manager::start().await;
    let new = Manager::start().await;
    let (_agent, _) = start(config(Storage::Memory, &FakeStore::new(), &[&old.address])).await;
    let mut conn = old.accept().await;
    lead(&mut conn, Duration::from_secs(30), &[&old.address]).await;
    let managers = vec![old.address.clone(), new.address.clone()];
    conn.send(session_response::Body::Heard(Heard { managers, ..Heard::default() })).await;
    // Messages are ordered, so applying this set proves that the list arrived.
    conn.complete(Vec::new()).await;
    conn.applied(2).await;
    old.kill().await;
    drop(conn);
    new.accept().await;
}

#[tokio::test]
async fn a_slow_disk_delays_assignments_but_not_heartbeats() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let store = FakeStore::new();
    let (_agent, _) = start(config(in_dir(dir.path()), &store, &[&manager.address])).await;
    // The ledger's next write blocks until this pipe is read.
    let pipe = dir.path().join("ledger.tmp");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let mut conn = manager.accept().await;
    conn.welcome(&[]).await;
    conn.complete(Vec::new()).await;
    for _ in 0..3 {
        assert_eq!(conn.heartbeat(|_| true).await.applied_sequence, 0);
    }
    std::fs::read(&pipe).unwrap();
    conn.applied(1).await;
}
