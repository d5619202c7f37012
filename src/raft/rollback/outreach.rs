//! Reaches a member that was rolled back to before a rotation of the CA.
//!
//! The others no longer accept its certificate, so their calls never arrive, and it would go on leading alone. It still accepts
//! theirs, which the old root has cross-signed. The leader therefore calls its silent members without verifying them.

use std::time::Duration;

use futures::future::join_all;
use quorate_wire::raft as pb;
use tonic::Request;
use tonic::metadata::MetadataMap;

use crate::core::Core;

const INTERVAL: Duration = Duration::from_secs(1);
/// Metadata: the leader's agent port, where the member can renew its certificate.
const AGENT_PORT: &str = "quorate-agent-port";

/// Runs until the node stops.
pub(super) async fn run(core: &Core) {
    while core.peers.uses_tls() {
        tokio::time::sleep(INTERVAL).await;
        if !core.leadership.borrow().me {
            continue;
        }
        let membership = core.metrics().membership_config;
        let heard = core.reachability().reports;
        let silent = membership.nodes().filter(|(id, _)| !heard.contains_key(id));
        join_all(silent.map(|(id, peer)| call(core, *id, &peer.addr))).await;
    }
}

/// Any call carries the evidence. Anyone may have responded, so that means nothing.
async fn call(core: &Core, id: u64, addr: &str) {
    let Ok(mut client) = core.peers.unverified(id, addr) else { return };
    let mut request = Request::new(pb::LastTermRequest {});
    if let Ok(agent_port) = core.peer.agent_addr.parse() {
        request.metadata_mut().insert(AGENT_PORT, agent_port);
    }
    let _ignored = tokio::time::timeout(core.read_timeout(), client.last_term(request)).await;
}

/// The agent port of the leader behind such a call.
pub(super) fn agent_port(metadata: &MetadataMap) -> Option<&str> {
    metadata.get(AGENT_PORT)?.to_str().ok()
}
