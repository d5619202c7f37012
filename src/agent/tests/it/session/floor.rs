//! Clusters whose version is below the floor.

use quorate_model::{BelowFloor, ClusterVersion};
use quorate_wire::common::duration;

use super::fencing::runs;
use super::*;

/// Welcomes the next session at `version`, and waits until the agent has left it.
async fn welcome_at(manager: &Manager, version: ClusterVersion, lease: Duration) {
    let mut conn = manager.accept().await;
    conn.welcome_with(|welcome| {
        welcome.cluster_version = version.0;
        welcome.lease = Some(duration(lease));
    })
    .await;
    assert_eq!(conn.next().await, None, "the agent sends nothing after its hello");
}

const LONG_LEASE: Duration = Duration::from_secs(600);

#[tokio::test]
async fn an_older_leader_gets_one_hello_and_the_tasks_run_on_until_it_is_upgraded() {
    let manager = Manager::start_as(Kind::BeforeFloor).await;
    let (agent, store) = in_memory(&manager).await;
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.reaches(1, TaskState::Running).await;
    conn.end().await;

    welcome_at(&manager, ClusterVersion::V4, LONG_LEASE).await;
    lost(&agent, &BelowFloor::Cluster.to_string()).await;
    assert!(!manager.has_hello().await, "another hello would make the node ready");
    assert!(runs(&store, 1).await);

    let address = manager.address.parse().unwrap();
    manager.kill().await;
    let upgraded = Manager::start_at(address, Kind::Plain).await;
    let mut conn = upgraded.accept_as_leader(2).await;
    conn.complete(vec![fake_task(1, &[]), fake_task(2, &[])]).await;
    conn.reaches(2, TaskState::Running).await;
    assert_eq!(store.starts()[&unit(1)], 1);
}

#[tokio::test]
async fn a_new_cluster_is_joined_as_soon_as_it_has_raised_its_version() {
    let manager = Manager::start().await;
    let (agent, _) = in_memory(&manager).await;
    welcome_at(&manager, ClusterVersion::V1, LONG_LEASE).await;
    let mut conn = manager.accept().await;
    let SessionState::Lost { reason } = agent.status().session else { panic!("the session is not lost") };
    assert!(reason.ends_with("waiting for the leader to raise the cluster version"), "{reason}");
    assert_eq!(conn.hello.cluster_id, "", "nothing of the welcome is stored");
    conn.welcome_with(|welcome| welcome.cluster_version = ClusterVersion::FLOOR.0).await;
    conn.complete(Vec::new()).await;
    soon("readiness", agent.wait_ready()).await;
}

#[tokio::test]
async fn a_cluster_that_does_not_raise_its_version_is_refused() {
    let manager = Manager::start().await;
    let (agent, _) = in_memory(&manager).await;
    let refusal = BelowFloor::Cluster.to_string();
    let lead = async {
        loop {
            welcome_at(&manager, ClusterVersion::V4, Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = lead => {}
        reason = lost(&agent, &refusal) => assert_eq!(reason, format!("{}: {refusal}", manager.address)),
    }
    assert_eq!(&*agent.status().cluster, "");
}
