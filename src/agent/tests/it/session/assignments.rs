//! Assignment changes for running tasks, and the agent's reports.

use super::*;
use crate::support::manager::Conn;

#[tokio::test]
async fn a_restart_that_was_asked_for_is_done_once_also_over_restarts_of_the_agent() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let store = FakeStore::new();
    let config = config(in_dir(dir.path()), &store, &[&manager.address]);
    let (agent, _) = start(config.clone()).await;
    let mut conn = manager.accept_as_leader(1).await;
    let asked = |times| quorate_wire::agent::Assignment { restarts_asked: times, ..fake_task(1, &[]) };
    conn.complete(vec![asked(0)]).await;
    let before = conn.reaches(1, TaskState::Running).await;
    conn.increment(vec![asked(1)], Vec::new()).await;
    let down = conn.status(1, |status| status.running_since.is_none()).await;
    assert_eq!((down.state, down.reason.as_str()), (before.state, "restart requested"));
    let back = conn.status(1, |status| status.restarts == 1 && status.running_since.is_some()).await;
    assert_eq!((back.state, store.starts()[&unit(1)]), (before.state, 2));
    let kinds: Vec<u32> = back.events.iter().map(|event| event.kind).collect();
    assert_eq!(
        kinds,
        [1, 4, 5, 12, 8 + 1, 11, 5],
        "received, created, started, stopping, killed, restarting, started"
    );
    conn.increment(vec![asked(1)], Vec::new()).await;
    conn.applied(3).await;
    agent.shutdown().await;
    let (agent, _) = start(config.clone()).await;
    let mut conn = manager.accept_as_leader(2).await;
    conn.complete(vec![asked(1)]).await;
    conn.applied(1).await;
    agent.shutdown().await;
    // An agent that lost its ledger takes what was asked for before as done.
    std::fs::write(dir.path().join("ledger"), "torn").unwrap();
    let (agent, _) = start(config).await;
    let mut conn = manager.accept_as_leader(2).await;
    let mut known = asked(1);
    known.observed_state = back.state;
    known.observed_seq = back.seq;
    conn.complete(vec![known]).await;
    let adopted = conn.status(1, |status| status.running_since.is_some()).await;
    assert_eq!(adopted.events.last().map(|event| event.kind), Some(14), "adopted");
    assert_eq!(store.starts()[&unit(1)], 2);
    assert_eq!(agent.status().tasks.len(), 1);
}

#[tokio::test]
async fn heartbeats_carry_the_set_hash_and_a_resync_restarts_nothing() {
    let manager = Manager::start().await;
    let (_agent, store) = in_memory(&manager).await;
    let mut conn = manager.accept_as_leader(1).await;
    let hash = |tasks: &[u64]| {
        let wanted =
            quorate_wire::agent::Wanted { desired: TaskState::Running, restarts_asked: 0, control: 0 };
        quorate_wire::agent::set_hash(tasks.iter().map(|id| (quorate_model::TaskId(*id), wanted)))
    };
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.reaches(1, TaskState::Running).await;
    conn.increment(vec![fake_task(2, &[])], Vec::new()).await;
    conn.reaches(2, TaskState::Running).await;
    conn.complete(vec![fake_task(1, &[]), fake_task(2, &[])]).await;
    let beat = loop {
        match conn.next().await.unwrap() {
            session_request::Body::Heartbeat(beat) if beat.applied_sequence == 3 => break beat,
            _ => {}
        }
    };
    assert_eq!(beat.set_hash, hash(&[1, 2]));
    assert_eq!(store.starts().values().copied().collect::<Vec<_>>(), [1, 1]);
}

/// An agent whose managers begin a new epoch without its tasks, with or without its ledger.
async fn has_orphans(ledger: bool) {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let store = FakeStore::new();
    let clock = Clock::manual(quorate_base::Timestamp::from_millis(1_000_000));
    let patient = AgentConfig {
        orphan_grace: Duration::from_secs(60),
        standby_after: [Duration::ZERO, Duration::from_millis(100)],
        ..config(in_dir(dir.path()), &store, &[&manager.address])
    };
    let launch = || Agent::start_seeded(patient.clone(), clock.clone(), group(), Rng::seeded(1));
    let agent = launch().await.unwrap();
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![fake_task(1, &[]), fake_task(2, &[])]).await;
    conn.reaches(1, TaskState::Running).await;
    conn.reaches(2, TaskState::Running).await;
    agent.shutdown().await;
    if !ledger {
        std::fs::write(dir.path().join("ledger"), "torn").unwrap();
    }
    let agent = launch().await.unwrap();
    let mut conn = manager.accept().await;
    conn.fence = Fence { epoch: 2, term: 1 };
    conn.welcome(&[]).await;
    conn.complete(Vec::new()).await;
    soon("readiness", agent.wait_ready()).await;
    let mut names = Vec::new();
    while names.len() < 2 {
        clock.advance(Duration::from_millis(50));
        if let session_request::Body::Heartbeat(beat) = conn.next().await.unwrap() {
            names = beat.orphans.into_iter().map(|orphan| (orphan.task_id, orphan.runtime)).collect();
        }
    }
    assert_eq!(names, [(1, "fake".to_owned()), (2, "fake".to_owned())]);
    conn.increment(vec![fake_task(1, &[])], Vec::new()).await;
    let adopted = conn.reaches(1, TaskState::Running).await;
    assert_eq!(adopted.instance, "fake:t1:1", "under the name that it has");
    assert_eq!(store.starts().len(), 2, "never at once");
    clock.advance(Duration::from_secs(60));
    until("the removal of t2", || (store.starts().len() == 1).then_some(())).await;
    assert_eq!(store.starts()[&unit(1)], 1);
}

#[tokio::test]
async fn an_orphan_is_reported_and_adopted_if_assigned() {
    has_orphans(false).await;
}

#[tokio::test]
async fn tasks_get_a_grace_period_after_a_restore() {
    has_orphans(true).await;
}

#[tokio::test]
async fn a_stable_session_reconnects_immediately() {
    let first = Manager::start().await;
    let second = Manager::start().await;
    // Timers fire only when the test advances this clock.
    let clock = Clock::manual(quorate_base::Timestamp::from_millis(1_000_000));
    let config = config(Storage::Memory, &FakeStore::new(), &[&first.address]);
    let agent = Agent::start_seeded(config, clock.clone(), group(), Rng::seeded(1)).await.unwrap();
    let mut conn = first.accept().await;
    conn.welcome(&[&first.address, &second.address]).await;
    conn.complete(Vec::new()).await;
    soon("readiness", agent.wait_ready()).await;
    clock.advance(Duration::from_secs(2));
    drop(conn);
    second.accept().await;
}

/// Reads until the agent asks for the leader's set. Returns the tasks that it says it holds.
async fn asked(conn: &mut Conn) -> Option<Vec<u64>> {
    loop {
        if let session_request::Body::SetWanted(wanted) = conn.next().await.unwrap() {
            return wanted.held.map(|held| held.tasks.iter().map(|task| task.task_id).collect());
        }
    }
}

#[tokio::test]
async fn a_set_that_differs_is_resumed_with_the_differences() {
    let manager = Manager::start().await;
    let (agent, store) = in_memory(&manager).await;
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![fake_task(1, &[]), fake_task(2, &[])]).await;
    conn.reaches(2, TaskState::Running).await;
    conn.end().await;

    let mut conn = manager.accept_as_leader(2).await;
    conn.check(&[2, 3]).await;
    conn.increment(vec![fake_task(4, &[])], Vec::new()).await;
    assert_eq!(asked(&mut conn).await, Some(vec![1, 2]));
    conn.resume(vec![fake_task(3, &[]), fake_task(4, &[])], vec![1]).await;
    conn.increment(vec![fake_task(5, &[])], Vec::new()).await;
    conn.applied(4).await;
    soon("readiness", agent.wait_ready()).await;
    let expected = [2, 3, 4, 5].map(|task| (unit(task), 1)).into();
    until("one start of each task of the new set", || (store.starts() == expected).then_some(())).await;
}

#[tokio::test]
async fn the_next_leader_need_not_send_the_set_that_the_agent_holds() {
    let manager = Manager::start().await;
    let (agent, store) = in_memory(&manager).await;
    let mut conn = manager.accept_as_leader(1).await;
    assert!(!conn.hello.holds_set, "a new agent holds none");
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.increment(vec![fake_task(2, &[])], Vec::new()).await;
    conn.reaches(2, TaskState::Running).await;
    conn.end().await;

    let mut conn = manager.accept_as_leader(2).await;
    assert!(conn.hello.holds_set);
    conn.check(&[1, 2]).await;
    conn.applied(1).await;
    conn.increment(vec![fake_task(3, &[])], vec![1]).await;
    conn.reaches(3, TaskState::Running).await;
    conn.end().await;

    // This leader has a different set and sends an increment before it learns that.
    let mut conn = manager.accept_as_leader(3).await;
    conn.check(&[2]).await;
    conn.increment(vec![fake_task(4, &[])], Vec::new()).await;
    asked(&mut conn).await;
    conn.complete(vec![fake_task(2, &[]), fake_task(4, &[])]).await;
    conn.reaches(4, TaskState::Running).await;
    until("the end of task 3", || (agent.status().tasks.len() == 2).then_some(())).await;
    assert_eq!(store.starts()[&unit(2)], 1);
    conn.end().await;

    // After a recovery, managers may not know any more what was acknowledged.
    let mut conn = manager.accept().await;
    conn.fence = Fence { epoch: 2, term: 1 };
    conn.welcome(&[]).await;
    conn.check(&[2, 4]).await;
    assert_eq!(asked(&mut conn).await, None);
}
