//! Leaders whose state was rolled back.

use quorate_wire::agent::{Assignment, Fence, StatePosition};

use super::fencing::runs;
use super::*;
use crate::support::manager::Conn;

const SEEN: StatePosition =
    StatePosition { epoch: 1, term: 5, revision: 50, leader_run: 1, membership_index: 0, sole_voter: true };

async fn lead(manager: &Manager, position: StatePosition) -> Conn {
    let mut conn = manager.accept().await;
    conn.fence = Fence { epoch: position.epoch, term: position.term };
    conn.welcome_with(|welcome| welcome.position = Some(position)).await;
    conn
}

#[tokio::test]
async fn a_restarted_agent_refuses_an_older_state_until_it_is_recovered() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let store = FakeStore::new();
    let config = config(in_dir(dir.path()), &store, &[&manager.address]);
    let agent = Agent::start(config.clone(), Clock::system(), group()).await.unwrap();
    let mut conn = lead(&manager, SEEN).await;
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.reaches(1, TaskState::Running).await;
    agent.shutdown().await;

    let agent = Agent::start(config, Clock::system(), group()).await.unwrap();
    let older = StatePosition { term: 6, revision: 49, leader_run: 2, ..SEEN };
    let conn = lead(&manager, older).await;
    assert_eq!(conn.hello.position, Some(SEEN));
    lost(&agent, "is older than revision 50").await;
    assert!(runs(&store, 1).await);

    let mut conn = lead(&manager, StatePosition { epoch: 2, ..older }).await;
    conn.complete(vec![fake_task(1, &[]), fake_task(2, &[])]).await;
    conn.reaches(2, TaskState::Running).await;
}

#[tokio::test]
async fn an_agent_of_a_rolled_back_first_manager_returns_to_the_grown_cluster() {
    let manager = Manager::start().await;
    let store = FakeStore::new();
    let config = config(Storage::Memory, &store, &[&manager.address]);
    let _agent = Agent::start(config, Clock::system(), group()).await.unwrap();
    let mut conn = lead(&manager, SEEN).await;
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.reaches(1, TaskState::Running).await;
    conn.complete(vec![fake_task(1, &[]), fake_task(2, &[])]).await;
    conn.reaches(2, TaskState::Running).await;
    conn.end().await;

    let grown = StatePosition { term: 2, revision: 30, membership_index: 20, sole_voter: false, ..SEEN };
    let mut conn = lead(&manager, grown).await;
    let other = Assignment { job: "other".to_owned(), ..fake_task(2, &[]) };
    conn.complete(vec![fake_task(1, &[]), other, fake_task(3, &[])]).await;
    conn.reaches(3, TaskState::Running).await;
    assert!(runs(&store, 1).await, "both histories have it");
    assert!(!runs(&store, 2).await, "its ID belongs to a task of another job");
}
