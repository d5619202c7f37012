//! Standby streams.

use std::time::Duration;

use quorate_agent::config::Storage;
use quorate_agent::{Agent, SessionState};
use quorate_base::{Clock, Rng, Timestamp};
use quorate_model::TaskState;
use quorate_runtime::fake::FakeStore;

use super::{config, start};
use crate::support::manager::{Conn, Manager, fake_task};
use crate::support::{group, soon, until};

async fn lead(conn: &mut Conn, term: u64, managers: &[&Manager]) {
    conn.fence.term = term;
    conn.welcome(&managers.iter().map(|manager| manager.address.as_str()).collect::<Vec<_>>()).await;
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.applied(1).await;
}

#[tokio::test]
async fn a_new_leader_uses_its_standby_stream() {
    let old = Manager::start().await;
    let next = Manager::start().await;
    let (agent, _) = start(config(Storage::Memory, &FakeStore::new(), &[&old.address])).await;
    let mut conn = old.accept().await;
    lead(&mut conn, 1, &[&old, &next]).await;
    until("the task to run", || {
        agent.status().tasks.iter().any(|(_, task)| task.state == TaskState::Running).then_some(())
    })
    .await;
    let mut entry = next.accept_standby().await;
    old.kill().await;
    lead(&mut entry, 2, &[&next]).await;
    until("the new session", || match agent.status().session {
        SessionState::Connected { address, .. } => (address == next.address).then_some(()),
        _ => None,
    })
    .await;
    assert_eq!(agent.status().tasks[0].1.restarts, 0, "what runs is not touched");
}

#[tokio::test]
async fn a_standby_stream_is_opened_anew_with_changed_facts() {
    let leader = Manager::start().await;
    let next = Manager::start().await;
    let (agent, _) = start(config(Storage::Memory, &FakeStore::new(), &[&leader.address])).await;
    let mut conn = leader.accept().await;
    lead(&mut conn, 1, &[&leader, &next]).await;
    let is_announced =
        |conn: &Conn| conn.hello.facts.as_ref().unwrap().conditions.contains_key("shutting-down");
    let mut outdated = next.accept_standby().await;
    assert!(!is_announced(&outdated));

    agent.withdraw().await;
    outdated.ended().await;
    assert!(is_announced(&next.accept_standby().await));
}

#[tokio::test]
async fn a_leader_that_does_not_know_of_its_successor_is_left_and_an_older_one_is_not_followed() {
    let first = Manager::start().await;
    let frozen = Manager::start().await;
    let next = Manager::start().await;
    let (_agent, _) = start(config(Storage::Memory, &FakeStore::new(), &[&first.address])).await;
    let mut conn = first.accept().await;
    lead(&mut conn, 5, &[&first, &frozen, &next]).await;
    let mut older = frozen.accept_standby().await;
    let mut newer = next.accept_standby().await;
    older.fence.term = 4;
    older.welcome(&[]).await;
    older.ended().await;
    // The session continues until a valid leader sends a welcome.
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.applied(2).await;
    lead(&mut newer, 6, &[&next]).await;
    conn.hears_until_ended().await;
}

#[tokio::test]
async fn a_session_that_breaks_although_its_manager_is_there_is_not_waited_for() {
    let leader = Manager::start().await;
    let other = Manager::start().await;
    // Timers fire only when the test advances this clock.
    let clock = Clock::manual(Timestamp::from_millis(1_000_000));
    let config = config(Storage::Memory, &FakeStore::new(), &[&leader.address]);
    let agent = Agent::start_seeded(config, clock.clone(), group(), Rng::seeded(1)).await.unwrap();
    let mut conn = leader.accept().await;
    conn.welcome(&[&leader.address, &other.address]).await;
    conn.complete(Vec::new()).await;
    soon("readiness", agent.wait_ready()).await;
    clock.advance(Duration::from_millis(100));
    let _held = other.accept_standby().await;
    // Long enough to count as a stable session.
    clock.advance(Duration::from_secs(2));
    conn.applied(1).await;
    drop(conn);
    other.accept().await;
}
