//! Reaching the leader through a follower.

use futures::{StreamExt as _, stream};
use quorate_pki::{LeaderPath, Security};
use quorate_wire::agent::{
    FindLeaderRequest, ProxyRequest, SessionRequest, agent_service_client::AgentServiceClient,
    proxy_service_client::ProxyServiceClient, session_request, session_response,
};
use tonic::{Code, Status};

use super::cluster::SecureCluster;
use crate::{agents::hello, cluster::until};

/// The second of two managers has no vote, so the first stays the leader.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;

#[tokio::test]
async fn a_follower_carries_connections_only_of_nodes_only_to_the_leader_and_under_their_own_identity() {
    let cluster = SecureCluster::grow(2, 2).await;
    let agent = cluster.agent("n1").await;
    let leader = cluster.members[LEADER].addresses.agents.to_string();
    let follower = cluster.members[FOLLOWER].addresses.agents.to_string();
    let found = until("the leader's address", async || {
        let mut client = ProxyServiceClient::new(cluster.agents(FOLLOWER, &agent));
        let response = client.find_leader(FindLeaderRequest::default()).await.ok()?.into_inner();
        (!response.leader_address.is_empty()).then_some(response)
    });
    let found = found.await;
    assert_eq!((&found.leader_address, found.is_leader), (&leader, false));

    let channel = agent.leader_dialer(&leader, &[LeaderPath::Proxy(follower)]).unwrap().connect_lazy();
    let large = FindLeaderRequest { padding: (0..=u8::MAX).cycle().take(1 << 20).collect() };
    let echo =
        ProxyServiceClient::new(channel.clone()).find_leader(large.clone()).await.unwrap().into_inner();
    assert!(echo.is_leader);
    assert_eq!(echo.padding, large.padding.slice(..16 << 10));

    let session = async |node: &str| {
        let first = SessionRequest { body: Some(session_request::Body::Hello(hello(node, "agent"))) };
        let requests = stream::iter([first]).chain(stream::pending());
        let mut responses = AgentServiceClient::new(channel.clone()).session(requests).await?.into_inner();
        Ok::<_, Status>(responses.message().await?.and_then(|message| message.body))
    };
    assert!(matches!(session("n1").await.unwrap(), Some(session_response::Body::Welcome(_))));
    assert_eq!(session("m2").await.unwrap_err().code(), Code::PermissionDenied);

    let refusal = async |security: &Security, leader_address: String| {
        let first = ProxyRequest { leader_address, ..ProxyRequest::default() };
        let mut client = ProxyServiceClient::new(cluster.agents(FOLLOWER, security));
        client.proxy(stream::iter([first])).await.unwrap_err().code()
    };
    let peer_port = cluster.members[LEADER].addresses.raft.to_string();
    assert_eq!(refusal(&agent, peer_port).await, Code::FailedPrecondition);
    assert_eq!(refusal(&cluster.anonymous(), leader).await, Code::Unauthenticated);
}
