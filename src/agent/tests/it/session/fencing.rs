//! A slot runs once: single-instance leases, cloned agents and restored backups.

use quorate_base::Timestamp;
use quorate_runtime::fake::FakeRuntime;
use quorate_runtime::{Observed, Runtime as _};
use quorate_wire::agent::session_response::Body;
use quorate_wire::agent::{Assignment, Heard, Refusal};

use super::*;
use crate::support::manager::Conn;

pub(super) fn single(id: u64) -> Assignment {
    let mut task = fake_task(id, &[]);
    task.spec.as_mut().unwrap().single_instance = true;
    task
}

pub(super) async fn runs(store: &FakeStore, task: u64) -> bool {
    let seen = FakeRuntime::new(store.clone(), Clock::system()).inspect(&unit(task)).await;
    matches!(seen, Ok(Observed::Running { .. }))
}

async fn grant(conn: &Conn, lease_granted: u64) {
    conn.send(Body::Heard(Heard { lease_granted, ..Heard::default() })).await;
}

/// The mock's node lease is 120 s, so a grant lasts 360 s.
#[tokio::test]
async fn a_lease_counts_from_its_request_and_only_a_grant_extends_it() {
    let manager = Manager::start().await;
    let store = FakeStore::new();
    let clock = Clock::manual(Timestamp::EPOCH);
    let config = config(Storage::Memory, &store, &[&manager.address]);
    let _agent = Agent::start(config, clock.clone(), group()).await.unwrap();
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![single(1), fake_task(2, &[])]).await;
    let request = conn.heartbeat(|beat| beat.lease_request != 0).await.lease_request;
    conn.status(1, |status| status.reason.starts_with("waiting for the leader")).await;
    clock.advance(Duration::from_secs(50));
    grant(&conn, request).await;
    conn.reaches(1, TaskState::Running).await;
    conn.end().await;

    // A failover stops nothing, but neither a welcome nor a plain acknowledgement is a grant.
    let mut conn = manager.accept_as_leader(2).await;
    conn.check(&[1, 2]).await;
    conn.heartbeat(|beat| beat.lease_request != 0).await;
    clock.advance(Duration::from_secs(309));
    grant(&conn, 0).await;
    conn.heartbeat(|beat| beat.lease_request > 309_000).await;
    assert!(runs(&store, 1).await);
    clock.advance(Duration::from_secs(1));
    assert!(conn.reaches(1, TaskState::Failed).await.reason.contains("lease lapsed"));
    assert!(!runs(&store, 1).await && runs(&store, 2).await);
}

#[tokio::test]
async fn only_a_task_that_nothing_can_succeed_outlasts_its_grant_unconfirmed() {
    let manager = Manager::start().await;
    let store = FakeStore::new();
    let clock = Clock::manual(Timestamp::EPOCH);
    let config = config(Storage::Memory, &store, &[&manager.address]);
    let agent = Agent::start(config, clock.clone(), group()).await.unwrap();
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![single(1), single(2)]).await;
    let lease_granted = conn.heartbeat(|beat| beat.lease_request != 0).await.lease_request;
    let successors =
        [(1, vec![]), (2, vec![9])].map(|(task, nodes)| (task, quorate_wire::agent::Successors { nodes }));
    conn.send(Body::Heard(Heard { lease_granted, successors: successors.into(), ..Heard::default() })).await;
    let are = |wanted: [TaskState; 2]| {
        agent.status().tasks.iter().map(|(_, status)| status.state).eq(wanted).then_some(())
    };
    until("both to run", || are([TaskState::Running; 2])).await;
    clock.advance(Duration::from_secs(3_600));
    until("the second to end", || are([TaskState::Running, TaskState::Failed])).await;
    assert!(runs(&store, 1).await);
}

#[tokio::test]
async fn a_requested_grace_period_does_not_outlast_the_lease() {
    let manager = Manager::start().await;
    let store = FakeStore::new();
    let clock = Clock::manual(Timestamp::EPOCH);
    let config = config(Storage::Memory, &store, &[&manager.address]);
    let _agent = Agent::start(config, clock.clone(), group()).await.unwrap();
    let mut conn = manager.accept_as_leader(1).await;
    let mut task = fake_task(1, &[("FAKE_IGNORE_STOP", "1")]);
    let spec = task.spec.as_mut().unwrap();
    spec.single_instance = true;
    let grace = Some(quorate_wire::common::duration(Duration::ZERO));
    spec.containers.get_mut("main").unwrap().stop =
        Some(quorate_wire::common::StopPolicy { signal: "SIGTERM".to_owned(), grace });
    conn.complete(vec![task.clone()]).await;
    let request = conn.heartbeat(|beat| beat.lease_request != 0).await.lease_request;
    clock.advance(Duration::from_secs(50));
    grant(&conn, request).await;
    conn.reaches(1, TaskState::Running).await;
    conn.request(&mut task, "main", serde_json::json!({"restartGeneration": 1, "graceMs": 3_600_000})).await;
    conn.status(1, |status| status.reason == "restart requested").await;
    assert!(runs(&store, 1).await);
    clock.advance(Duration::from_secs(310));
    assert_eq!(conn.reaches(1, TaskState::Failed).await.exit_code, Some(137));
}

#[tokio::test]
async fn a_restarted_agent_enforces_the_lease_without_a_manager() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let store = FakeStore::new();
    let config = config(in_dir(dir.path()), &store, &[&manager.address]);
    let clock = Clock::manual(Timestamp::EPOCH);
    let agent = Agent::start(config.clone(), clock.clone(), group()).await.unwrap();
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![single(1)]).await;
    let request = conn.heartbeat(|beat| beat.lease_request != 0).await.lease_request;
    clock.advance(Duration::from_secs(50));
    grant(&conn, request).await;
    conn.reaches(1, TaskState::Running).await;
    agent.shutdown().await;
    manager.kill().await;
    let agent = Agent::start(config, clock.clone(), group()).await.unwrap();
    lost(&agent, "").await;
    assert!(runs(&store, 1).await);
    clock.advance(Duration::from_secs(311));
    until("its end", || (agent.status().tasks[0].1.state == TaskState::Failed).then_some(())).await;
    assert!(!runs(&store, 1).await);
}

#[tokio::test]
async fn a_refused_clone_stops_its_copies_but_not_the_originals_containers() {
    for same_machine in [false, true] {
        let manager = Manager::start().await;
        let dir = tempfile::tempdir().unwrap();
        let store = FakeStore::new();
        let config = config(in_dir(dir.path()), &store, &[&manager.address]);
        let agent = Agent::start(config.clone(), Clock::manual(Timestamp::EPOCH), group()).await.unwrap();
        let mut conn = manager.accept_as_leader(1).await;
        conn.complete(vec![fake_task(1, &[]), fake_task(2, &[])]).await;
        conn.reaches(1, TaskState::Running).await;
        conn.reaches(2, TaskState::Running).await;
        agent.shutdown().await;
        // The clone adopts the first task and starts the second.
        store.crash(&unit(2), 255);
        let (clone, _) = start(config).await;
        until("the copy", || (store.starts()[&unit(2)] == 2).then_some(())).await;
        let refusal =
            Refusal { message: "duplicate".to_owned(), duplicate: true, same_machine, ..Refusal::default() };
        let conn = manager.accept().await;
        conn.send(Body::Refusal(refusal)).await;
        lost(&clone, "stays out of the cluster").await;
        assert_eq!((runs(&store, 1).await, runs(&store, 2).await), (same_machine, false));
        assert_eq!((clone.status().tasks.len(), clone.status().unacknowledged), (0, 0));
    }
}

#[tokio::test]
async fn a_refused_clone_stays_out_after_a_restart_until_its_marker_is_deleted() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let marker = dir.path().join("clone");
    let config = config(in_dir(dir.path()), &FakeStore::new(), &[&manager.address]);
    let (clone, _) = start(config.clone()).await;
    let conn = manager.accept().await;
    conn.send(Body::Refusal(Refusal { duplicate: true, ..Refusal::default() })).await;
    lost(&clone, "stays out of the cluster").await;
    clone.shutdown().await;

    let (clone, _) = start(config.clone()).await;
    lost(&clone, &format!("delete {}", marker.display())).await;
    clone.shutdown().await;

    std::fs::remove_file(marker).unwrap();
    let (replacement, _) = start(config).await;
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.reaches(1, TaskState::Running).await;
    replacement.shutdown().await;
}

#[tokio::test]
async fn after_a_restore_an_orphan_gives_way_to_the_task_of_its_slot() {
    let manager = Manager::start().await;
    let store = FakeStore::new();
    let config = config(Storage::Memory, &store, &[&manager.address]);
    let _agent = start(AgentConfig { orphan_grace: Duration::from_secs(3600), ..config }).await;
    let mut conn = manager.accept_as_leader(1).await;
    let slow = fake_task(2, &[("FAKE_IGNORE_STOP", "1")]);
    conn.complete(vec![slow, Assignment { slot: 1, ..fake_task(3, &[]) }]).await;
    conn.reaches(2, TaskState::Running).await;
    conn.reaches(3, TaskState::Running).await;
    conn.end().await;
    let mut conn = manager.accept().await;
    conn.fence = Fence { epoch: 2, term: 1 };
    conn.welcome(&[]).await;
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.status(1, |status| status.reason == "waiting for orphaned task t2 of this slot to stop").await;
    store.crash(&unit(2), 0);
    conn.reaches(1, TaskState::Running).await;
    let tasks = || store.starts().keys().map(|unit| unit.task.0).collect::<Vec<_>>();
    assert_eq!(tasks(), [3, 1]);
    // The other slot's task is on another node, which only the leader knows.
    let orphan = conn.heartbeat(|beat| beat.orphans.len() == 1).await.orphans.remove(0);
    assert_eq!((orphan.job.as_str(), orphan.slot), ("web", 1));
    conn.send(Body::Heard(Heard { replaced_orphans: vec![orphan.name], ..Heard::default() })).await;
    until("its removal", || (tasks() == [1]).then_some(())).await;
}
