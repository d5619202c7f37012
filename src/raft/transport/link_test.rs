//! Tests whether the links to the other voters carry large messages. Heartbeats do not show that.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_wire::raft as pb;

use crate::core::Core;
use crate::node::Node;
use crate::read::confirm::is_quorum;
use crate::transport::peers::Lane;

/// How long a write may occupy the log, during which no other write commits.
pub const MAX_TRANSFER: Duration = Duration::from_secs(6);
/// A write is tested with this fraction of its size and of that time.
const SAMPLE_DIVISOR: u32 = 4;
/// What a test needs on a link of any width, to open a connection and bring it up to speed.
const ROUND_TRIPS: u32 = 6;
/// A successor is tested with a message that is larger than a jumbo frame, within this time.
const SUCCESSOR_BYTES: usize = 16 << 10;
pub(crate) const SUCCESSOR_LIMIT: Duration = Duration::from_secs(2);

impl Core {
    /// The voters, apart from `leader`, that this one could replicate to as its successor.
    pub(crate) async fn test_links_without(&self, leader: u64) -> BTreeSet<u64> {
        self.reach_quorum(SUCCESSOR_BYTES, SUCCESSOR_LIMIT, leader).await
    }

    /// Sends `bytes` to all voters but `except` at once, until a quorum has them or `limit` is over. Returns those that do.
    async fn reach_quorum(&self, bytes: usize, limit: Duration, except: u64) -> BTreeSet<u64> {
        let membership = self.membership();
        let padding = Bytes::from(vec![0; bytes]);
        let others = membership.voter_ids().filter(|id| ![self.id, except].contains(id));
        let addresses =
            others.filter_map(|id| Some((id, self.peers.locate(id, &membership.get_node(&id)?.addr))));
        let mut sending: FuturesUnordered<_> =
            addresses.map(|(id, addr)| self.send_padding(id, addr, &padding)).collect();
        let mut reached = BTreeSet::from([self.id]);
        let collect = async {
            while !is_quorum(membership.get_joint_config(), &reached) {
                let Some(id) = sending.next().await else { return };
                reached.insert(id);
            }
        };
        let limit = limit + self.unloaded_round_trip() * ROUND_TRIPS;
        let _too_slow = tokio::time::timeout(limit, collect).await;
        reached
    }

    /// Returns `id` once it has responded.
    async fn send_padding(&self, id: u64, addr: String, padding: &Bytes) -> u64 {
        loop {
            let request = pb::IdentifyRequest { name: self.peer.name.clone(), padding: padding.clone() };
            if let Ok(mut client) = self.peers.client(id, &addr, Lane::Bulk)
                && client.identify(request).await.is_ok_and(|response| response.get_ref().raft_id == id)
            {
                return id;
            }
            tokio::time::sleep(self.config.timers.heartbeat).await;
        }
    }
}

impl Node {
    /// Whether this leader's links are too narrow to bring `bytes` to a quorum within [`MAX_TRANSFER`].
    pub async fn is_too_slow_for(&self, bytes: usize) -> bool {
        let core = &self.core;
        let mut leadership = self.leadership();
        let test = core.reach_quorum(bytes / SAMPLE_DIVISOR as usize, MAX_TRANSFER / SAMPLE_DIVISOR, core.id);
        tokio::select! {
            biased;
            // The write then fails for that reason, and may be retried.
            _ = leadership.wait_for(|now| !now.me) => false,
            reached = test => !is_quorum(core.membership().get_joint_config(), &reached),
        }
    }
}
