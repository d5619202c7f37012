//! Fast failover when the leader's process exits.
//!
//! A follower whose replication stream breaks probes the leader's port. If it is closed, or the process there
//! no longer leads, the follower asks the other voters to probe too. If a majority agrees, the voter with the
//! longest log starts an election without waiting for the lease, as in a leadership transfer.
//!
//! Safety does not depend on this: the election is an ordinary one and reads use no lease. A silent leader or
//! dead host is left to the election timers, and an isolated follower gets no majority.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::ServerState;
use openraft::raft::TransferLeaderRequest;
use quorate_wire::raft as pb;
use tokio::sync::mpsc;
use tonic::Request;

use crate::codec::{get_log_id, put_log_id, put_transfer, put_vote};
use crate::core::Core;
use crate::error::FatalError;
use crate::read::confirm::is_quorum;
use crate::status::{self, Metrics};
use crate::types::{LogId, TypeConfig, Vote};

/// How long to probe on another follower's request, on a fast network; at least two heartbeats.
const PROBE_DURATION: Duration = Duration::from_millis(200);
/// Interval between probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// Consecutive refused connections after which the port counts as closed.
const REFUSALS: u32 = 2;
/// Timeout for another voter's probe, on a fast network; at least four heartbeats.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(400);

/// A possible successor. The greatest is chosen, so the order of the fields matters.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    last_log: Option<LogId>,
    /// As the candidate itself reports it, so that all followers choose the same one.
    can_serve: bool,
    id: u64,
}

/// Waits for streams that break, and acts if their leader is gone.
pub(crate) async fn watch(core: Arc<Core>, mut broken: mpsc::Receiver<u64>) -> Result<(), FatalError> {
    while let Some(from) = broken.recv().await {
        let metrics = core.metrics();
        if metrics.current_leader != Some(from) || from == core.id || !metrics.vote.committed {
            continue;
        }
        if let Some(best) = successor(&core, &metrics, from).await {
            let name = |id| status::leader_info(&metrics, id).map(|peer| peer.name);
            tracing::info!(leader = name(from), successor = name(best), "the leader is gone");
            core.forget_leader();
            promote(&core, &metrics, best).await;
        }
    }
    Ok(())
}

/// Whether leader `id` refuses connections or reports that it no longer leads. Probes for up to `limit`, and
/// stops if the leader makes contact.
async fn is_gone(core: &Core, metrics: &Metrics, id: u64, limit: Duration) -> bool {
    let Some(peer) = metrics.membership_config.get_node(&id) else { return false };
    let moved = core.peers.address(id);
    let addr = moved.as_deref().unwrap_or(&peer.addr);
    let begin = core.clock.monotonic();
    let mut refusals = 0;
    loop {
        match tokio::time::timeout(limit, quorate_pki::knock(addr)).await {
            Ok(Err(e)) if e.kind() == io::ErrorKind::ConnectionRefused => refusals += 1,
            Ok(Ok(())) if agrees(core, metrics, id).await.is_some() => return true,
            Ok(_) | Err(_) => refusals = 0,
        }
        if refusals == REFUSALS {
            return true;
        }
        let heard = core.leader_heard().is_some_and(|at| at > begin);
        if heard || core.clock.monotonic().since(begin) >= limit {
            return false;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

/// Who should lead next: the voter with the longest log among those that see
/// the leader gone, if they are a majority.
async fn successor(core: &Core, metrics: &Metrics, leader: u64) -> Option<u64> {
    if !is_gone(core, metrics, leader, core.timing.timers().election_max).await {
        return None;
    }
    let mine =
        Candidate { last_log: core.last_log().await?, can_serve: !core.defers_election(), id: core.id };
    let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
    let others = voters.iter().filter(|id| **id != core.id && **id != leader);
    let asked = join_all(others.map(|id| agrees(core, metrics, *id))).await;
    let mut agreed: Vec<Candidate> = asked.into_iter().flatten().collect();
    if voters.contains(&core.id) {
        agreed.push(mine);
    }
    let by: BTreeSet<u64> = agreed.iter().map(|candidate| candidate.id).collect();
    if !is_quorum(metrics.membership_config.get_joint_config(), &by) {
        return None;
    }
    agreed.into_iter().max().map(|candidate| candidate.id)
}

fn response_timeout(core: &Core) -> Duration {
    RESPONSE_TIMEOUT.max(core.config.timers.heartbeat * 4) + core.timing.delay() * (REFUSALS + 3)
}

async fn agrees(core: &Core, metrics: &Metrics, id: u64) -> Option<Candidate> {
    let peer = metrics.membership_config.get_node(&id)?;
    let mut client = core.peers.member(id, &peer.addr).ok()?;
    let call =
        client.leader_gone(Request::new(pb::LeaderGoneRequest { leader: Some(put_vote(&metrics.vote)) }));
    let response = tokio::time::timeout(response_timeout(core), call).await.ok()?.ok()?.into_inner();
    response.agreed.then(|| Candidate {
        last_log: response.last.map(get_log_id),
        can_serve: !response.defers,
        id,
    })
}

/// Asks the successor to start an election now.
pub(super) async fn promote(core: &Core, metrics: &Metrics, successor: u64) {
    let request = TransferLeaderRequest::<TypeConfig>::new(metrics.vote, successor, None);
    if successor == core.id {
        // An error means that the core has stopped, which others report.
        let _ = core.raft.handle_transfer_leader(request).await;
        return;
    }
    let Some(peer) = metrics.membership_config.get_node(&successor) else { return };
    let Ok(mut client) = core.peers.member(successor, &peer.addr) else { return };
    // On failure, the successor's own detection or the election timers take over.
    let _ =
        tokio::time::timeout(response_timeout(core), client.transfer_leader(put_transfer(&request))).await;
}

impl Core {
    /// Handles a follower's request to check whether the leader of `vote` is gone.
    pub(crate) async fn sees_gone(&self, vote: Vote) -> pb::LeaderGoneResponse {
        let metrics = self.metrics();
        let leader = vote.leader_id.voted_for;
        let same = metrics.vote == vote && vote.committed;
        let gone = if leader == self.id {
            !same || metrics.state != ServerState::Leader
        } else {
            let limit =
                PROBE_DURATION.max(self.config.timers.heartbeat * 2) + self.timing.delay() * (REFUSALS + 1);
            same && is_gone(self, &metrics, leader, limit).await
        };
        if !gone {
            return pb::LeaderGoneResponse::default();
        }
        let last = self.last_log().await.flatten();
        pb::LeaderGoneResponse {
            agreed: true,
            last: last.as_ref().map(put_log_id),
            defers: self.defers_election(),
        }
    }
}
