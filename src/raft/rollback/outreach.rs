//! Tells the members that do not respond that a quorum has confirmed the leader, so that its word about their disks decides.
//!
//! The leader does not verify them. One that was rolled back to before a rotation of the CA has a certificate that the
//! others no longer accept, and would go on leading alone. It still accepts theirs, which the old root has cross-signed.

use std::time::Duration;

use futures::future::join_all;
use quorate_wire::raft as pb;
use tonic::Request;
use tonic::metadata::MetadataMap;

use crate::core::Core;
use crate::read::confirm::Confirmation;

const INTERVAL: Duration = Duration::from_secs(1);
/// Metadata: the leader's agent port, where the member can renew its certificate.
const AGENT_PORT: &str = "quorate-agent-port";

/// Runs until the node stops.
pub(super) async fn run(core: &Core) {
    loop {
        core.tick(INTERVAL).await;
        if !core.leadership.borrow().me {
            continue;
        }
        let mut silent = core.monitored_roster(core.silence()).members;
        silent.retain(|_, member| !member.answers);
        if silent.is_empty() {
            continue;
        }
        // An accused member refuses the leader's calls, so this quorum does not need it.
        let Ok(led) = core.confirm_leadership().await else { continue };
        join_all(silent.iter().map(|(id, member)| call(core, *id, &member.peer.addr, led))).await;
    }
}

/// Any call carries the evidence. Anyone may have responded, so that means nothing.
async fn call(core: &Core, id: u64, listed: &str, led: Confirmation) {
    let evidence = pb::Evidence { confirmed_log_end: led.index + 1, ..core.peers.witness.evidence(Some(id)) };
    if evidence.caller_now.is_none_or(|now| now.term != led.term) {
        return;
    }
    let Ok(mut client) = core.peers.unverified(id, &core.peers.locate(id, listed), evidence) else { return };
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
