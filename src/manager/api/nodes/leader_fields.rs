//! The fields of a node that only the leader tracks. A follower fetches them, so that a node's warnings do not depend on
//! which manager a load balancer picks.

use std::{collections::BTreeMap, time::Duration};

use quorate_wire::{
    api::{self as pb, MAX_PAGE, node_service_client::NodeServiceClient},
    common::{Consistency, ReadOptions},
};
use tonic::{Request, Status};

use super::NodeApi;
use crate::request::MAX_RESPONSE_BYTES;

/// How long a read waits for the leader before it responds without these fields.
const LEADER_WAIT: Duration = Duration::from_secs(2);

impl NodeApi {
    /// On a follower, completes `nodes`. Stale and bounded reads stay local.
    pub(super) async fn add_leader_fields(&self, read: Option<&ReadOptions>, nodes: &mut [pb::Node]) {
        let is_local_read =
            read.is_some_and(|read| matches!(read.consistency(), Consistency::Stale | Consistency::Bounded));
        let leadership = self.core.node.leadership().borrow().clone();
        let Some(leader) = leadership.leader.filter(|_| !leadership.me && !is_local_read) else { return };
        // Half, so that the response still reaches a caller with a short deadline.
        let wait = self.core.at_most(LEADER_WAIT * 2) / 2;
        let fetched = tokio::time::timeout(wait, self.fetch(&leader.name, nodes)).await;
        let Ok(Ok(fetched)) = fetched else { return };
        let mut fetched: BTreeMap<_, _> = fetched.into_iter().map(|node| (node.name.clone(), node)).collect();
        for node in nodes {
            if let Some(tracked) = fetched.remove(&node.name) {
                node.last_heard = tracked.last_heard;
                node.orphans = tracked.orphans;
                node.warnings = tracked.warnings;
            }
        }
    }

    /// The leader's records of at least `nodes`.
    async fn fetch(&self, leader: &str, nodes: &[pb::Node]) -> Result<Vec<pb::Node>, Status> {
        // The caller's read was already confirmed, and a stale one is never forwarded again.
        let read = Some(ReadOptions { consistency: Consistency::Stale.into(), ..ReadOptions::default() });
        let client = |channel| NodeServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let last = match nodes {
            [] => return Ok(Vec::new()),
            [only] => {
                let request = Request::new(pb::GetNodeRequest { name: only.name.clone(), read });
                let get = |channel, request| async move { client(channel).get_node(request).await };
                let response = self.router.forward_to(leader, request, get).await?;
                return Ok(Vec::from_iter(response.into_inner().node));
            }
            [.., last] => &last.name,
        };
        let mut fetched: Vec<pb::Node> = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = pb::ListNodesRequest {
                page_size: MAX_PAGE,
                page_token,
                read: read.clone(),
                ..Default::default()
            };
            let list = |channel, request| async move { client(channel).list_nodes(request).await };
            let page = self.router.forward_to(leader, Request::new(request), list).await?.into_inner();
            // Every manager lists nodes in the same order.
            let has_last = page.nodes.iter().any(|node| node.name == *last);
            fetched.extend(page.nodes);
            page_token = page.next_page_token;
            if has_last || page_token.is_empty() {
                return Ok(fetched);
            }
        }
    }
}
