//! Nodes that fall silent together.

use std::time::Duration;

use quorate_wire::api::{self as pb, NodeStatus};

use crate::{
    agents::{Agent, hello},
    cluster::{Cluster, PATIENCE, SHORT_LEASE, until},
};

/// Starts a manager whose two nodes register and then say nothing.
async fn with_silent_nodes(suspect_for: Duration) -> Cluster {
    let cluster = Cluster::start_with(1, |config| {
        config.settings.node_lease = SHORT_LEASE;
        config.suspect_for = Some(suspect_for);
    })
    .await;
    let register = async |name| Agent::dial(&cluster, 0, hello(name, name)).await.opened().await;
    tokio::join!(register("n1"), register("n2"));
    // A registration waits for a write, so those two can be far apart. A known node needs none.
    tokio::join!(register("n1"), register("n2"));
    cluster
}

async fn nodes(cluster: &Cluster) -> Vec<pb::Node> {
    cluster.nodes(0).list_nodes(pb::ListNodesRequest::default()).await.unwrap().into_inner().nodes
}

async fn hold_notice(cluster: &Cluster) -> Option<String> {
    let status = cluster.cluster(0).get_cluster_status(pb::GetClusterStatusRequest {}).await.unwrap();
    status
        .into_inner()
        .notices
        .into_iter()
        .map(|notice| notice.words)
        .find(|words| words.contains("fell silent"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_waits_for_them_and_says_so() {
    let cluster = with_silent_nodes(PATIENCE * 2).await;
    until("a notice about both", async || {
        hold_notice(&cluster).await.filter(|words| words.contains("2 of 2"))
    })
    .await;
    for node in nodes(&cluster).await {
        assert_eq!(node.status(), NodeStatus::Ready);
        assert_eq!(node.warnings, ["suspected: its lease has expired"]);
    }
    until("a notice about the other", async || {
        Agent::dial(&cluster, 0, hello("n1", "n1")).await.opened().await;
        hold_notice(&cluster)
            .await
            .filter(|words| words.contains("1 of 2") && words.contains("(suspected: n2)"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_are_marked_down_when_the_wait_is_over() {
    let cluster = with_silent_nodes(Duration::from_secs(1)).await;
    until("two down nodes and no notice", async || {
        let down = nodes(&cluster).await.iter().filter(|node| node.status() == NodeStatus::Down).count();
        (down == 2 && hold_notice(&cluster).await.is_none()).then_some(())
    })
    .await;
}
