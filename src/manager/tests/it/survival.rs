//! What a survival report knows about the managers.

use quorate_wire::api::{self as pb, scheduling_service_client::SchedulingServiceClient};

use crate::{
    agents::{Agent, hello},
    cluster::{Cluster, channel, until},
};

/// How many machines would take the quorum with them, as the manager `at` reports it.
async fn critical_machines(cluster: &Cluster, at: usize) -> usize {
    let mut client = SchedulingServiceClient::new(channel(&cluster.members[at].addresses.api.to_string()));
    let response = client.check_cluster(pb::CheckClusterRequest::default()).await.unwrap();
    let scenarios = response.into_inner().report.unwrap().scenarios;
    scenarios.iter().filter(|scenario| scenario.quorum_lost).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reports_a_dead_manager_whose_node_is_still_ready() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let dead = (leader + 2) % 3;
    let mut agents = Vec::new();
    for name in ["m1", "m2", "m3"] {
        let mut agent = Agent::dial(&cluster, leader, hello(name, name)).await;
        agent.opened().await;
        agents.push(agent);
    }
    until("all respond", async || (critical_machines(&cluster, follower).await == 0).then_some(())).await;

    cluster.stop(dead).await;
    until("the leader knows", async || (critical_machines(&cluster, leader).await == 2).then_some(())).await;
    assert_eq!(critical_machines(&cluster, follower).await, 2);
}
