//! Slow leaders, slow disks and large clusters.

use quorate_base::Timestamp;
use quorate_wire::agent::session_response::Body;
use quorate_wire::agent::{Assignment, Heard};
use quorate_wire::common::duration;

use super::fencing::single;
use super::*;
use crate::support::manager::Conn;

/// An agent whose timers fire only when the test advances the clock.
async fn with_manual_clock(manager: &Manager) -> (Agent, Clock) {
    let clock = Clock::manual(Timestamp::EPOCH);
    let config = config(Storage::Memory, &FakeStore::new(), &[&manager.address]);
    (Agent::start(config, clock.clone(), group()).await.unwrap(), clock)
}

async fn has_task_running(agent: &Agent, task: u64) {
    let is_it =
        |(id, status): &(quorate_model::TaskId, quorate_model::TaskStatus)| id.0 == task && status.is_up();
    until("the task to run", || agent.status().tasks.iter().any(is_it).then_some(())).await;
}

/// The tasks of the next batch.
async fn batch(conn: &mut Conn) -> Vec<u64> {
    loop {
        if let session_request::Body::Status(batch) = conn.next().await.unwrap() {
            return batch.statuses.iter().map(|status| status.task_id).collect();
        }
    }
}

#[tokio::test]
async fn a_leader_that_acknowledges_nothing_is_kept_and_gets_each_status_once() {
    let manager = Manager::start().await;
    let (agent, clock) = with_manual_clock(&manager).await;
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![fake_task(1, &[])]).await;
    has_task_running(&agent, 1).await;
    clock.advance(Duration::from_secs(1));
    conn.status(1, |status| status.running_since.is_some()).await;
    // Ten leases, with the complete set twice in each.
    for _ in 0..20 {
        conn.complete(vec![fake_task(1, &[])]).await;
        clock.advance(Duration::from_secs(60));
        let next = conn.next().await;
        assert!(matches!(next, Some(session_request::Body::Heartbeat(_))), "{next:?}");
    }
    assert_eq!(agent.status().unacknowledged, 1);
}

#[tokio::test]
async fn routine_statuses_wait_for_a_slow_leader_and_an_urgent_one_does_not() {
    let manager = Manager::start().await;
    let (agent, _clock) = with_manual_clock(&manager).await;
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(Vec::new()).await;
    for task in [1, 2] {
        conn.increment(vec![fake_task(task, &[])], Vec::new()).await;
        batch(&mut conn).await;
    }
    conn.increment(vec![fake_task(3, &[])], Vec::new()).await;
    has_task_running(&agent, 3).await;
    conn.increment(vec![Assignment { urgent: true, ..fake_task(4, &[]) }], Vec::new()).await;
    let next = batch(&mut conn).await;
    assert!(next[0] == 4 && next.contains(&3), "{next:?}");
}

#[tokio::test]
async fn assignments_that_wait_for_a_slow_disk_survive_their_session() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let store = FakeStore::new();
    let (agent, _) = start(config(in_dir(dir.path()), &store, &[&manager.address])).await;
    // The ledger's next write blocks until this pipe is read.
    let pipe = dir.path().join("ledger.tmp");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.increment(vec![fake_task(2, &[]), fake_task(3, &[])], Vec::new()).await;
    conn.increment(Vec::new(), vec![3]).await;
    conn.end().await;

    let mut conn = manager.accept_as_leader(2).await;
    assert!(conn.hello.holds_set && store.starts().is_empty());
    conn.check(&[1, 2]).await;
    assert_eq!(conn.heartbeat(|_| true).await.applied_sequence, 0);
    std::fs::read(&pipe).unwrap();
    conn.applied(1).await;
    has_task_running(&agent, 1).await;
    has_task_running(&agent, 2).await;
    assert_eq!(agent.status().tasks.len(), 2);
}

#[tokio::test]
async fn heartbeats_are_stretched_unless_a_task_needs_the_lease() {
    let manager = Manager::start().await;
    let (agent, clock) = with_manual_clock(&manager).await;
    let mut conn = manager.accept().await;
    conn.welcome_with(|welcome| welcome.heartbeat = Some(duration(Duration::from_secs(1)))).await;
    conn.send(Body::Heard(Heard { stretch: 3, ..Heard::default() })).await;
    conn.complete(Vec::new()).await;
    soon("readiness", agent.wait_ready()).await;
    clock.advance(Duration::from_secs(1));
    conn.heartbeat(|_| true).await;
    clock.advance(Duration::from_secs(2));
    // Without the stretch, a heartbeat that asks for no lease would come first.
    conn.increment(vec![single(1)], Vec::new()).await;
    assert_eq!(conn.heartbeat(|_| true).await.lease_request, 3_001);
    clock.advance(Duration::from_secs(1));
    assert_eq!(conn.heartbeat(|_| true).await.lease_request, 4_001);
}
