//! Leadership confirmation for linearizable reads (ReadIndex, §6.4 of Ongaro's thesis).
//!
//! A leader may serve a read once a majority has confirmed, after the read arrived, that it has not voted in
//! a later term. openraft's check is not used: it counts responses to heartbeats, and ours are pipelined, so
//! a delayed response could confirm a deposed leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use quorate_base::sync::lock;
use quorate_wire::raft as pb;
use tonic::Request;

use crate::core::Core;
use crate::types::{Peer, StoredMembership};

/// The result of a confirmation round.
pub(crate) type Confirmed = Result<Confirmation, Unconfirmed>;

/// A leadership that a quorum has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Confirmation {
    /// The leader's term.
    pub(crate) term: u64,
    /// The log index that a linearizable read has to see.
    pub(crate) index: u64,
}

/// Maximum age of the confirmation under which a leader sends assignments. A burst to many agents shares one
/// round.
pub const ORDERS_WITHIN: Duration = Duration::from_millis(10);

/// Why a node is not known to lead.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unconfirmed {
    /// This node is not the leader. Holds the leader, if known.
    #[error("this manager is not the leader")]
    NotLeader(Option<Box<(u64, Peer)>>),
    /// Too few members answered.
    #[error("timed out waiting for a quorum")]
    NoQuorum,
    /// Raft has stopped.
    #[error("Raft has stopped")]
    Stopped,
}

/// Maximum outstanding probes per member, so that a frozen member builds no backlog.
const MAX_OUTSTANDING: usize = 8;

/// Round, member id, and the term of its vote (`None` if the call failed).
type ProbeResult = (u64, u64, Option<u64>);

/// Outstanding probes. Late responses are drained in later rounds, which is cheaper than cancelling the
/// calls.
#[derive(Default)]
pub(crate) struct Probes {
    round: u64,
    open: FuturesUnordered<BoxFuture<'static, ProbeResult>>,
    to: BTreeMap<u64, usize>,
}

impl Probes {
    fn ask(&mut self, member: u64, probe: impl Future<Output = Option<u64>> + Send + 'static) {
        let round = self.round;
        *self.to.entry(member).or_default() += 1;
        self.open.push(Box::pin(async move { (round, member, probe.await) }));
    }

    fn may_ask(&self, member: u64) -> bool {
        self.to.get(&member).is_none_or(|open| *open < MAX_OUTSTANDING)
    }

    async fn response(&mut self) -> Option<ProbeResult> {
        let response = self.open.next().await?;
        if let Some(open) = self.to.get_mut(&response.1) {
            *open -= 1;
        }
        Some(response)
    }
}

/// Whether `members` form a majority of every configuration.
pub(crate) fn is_quorum(configs: &[BTreeSet<u64>], members: &BTreeSet<u64>) -> bool {
    configs.iter().all(|config| config.intersection(members).count() * 2 > config.len())
}

impl Core {
    /// Runs one confirmation round.
    pub(crate) async fn ask_quorum(&self) -> Confirmed {
        let begun = self.clock.monotonic();
        let led = self.led().await?;
        // The Raft core published this before it responded.
        let membership = self.membership();
        let mut probes = std::mem::take(&mut *lock(&self.probes));
        probes.round += 1;
        let asked = self.confirm(&mut probes, led.term, &membership);
        let confirmed = tokio::time::timeout(self.read_timeout(), asked).await;
        *lock(&self.probes) = probes;
        confirmed.unwrap_or(Err(Unconfirmed::NoQuorum))?;
        *lock(&self.led_at) = Some((begun, led.term));
        Ok(led)
    }

    /// Whether a quorum confirmed this node as leader of `term` within [`ORDERS_WITHIN`]. A deposed leader
    /// finds out before it sends anything. Waits if the quorum is only slow.
    pub(crate) async fn still_leads(&self, term: u64) -> bool {
        let now = self.clock.monotonic();
        let last = *lock(&self.led_at);
        if last.is_some_and(|(begun, led)| led == term && now.since(begun) < ORDERS_WITHIN) {
            return true;
        }
        loop {
            match self.confirm_leadership().await {
                Ok(led) => return led.term == term,
                Err(Unconfirmed::NoQuorum) if self.leadership.borrow().me => {}
                Err(_) => return false,
            }
        }
    }

    /// The term and read index according to local state, unconfirmed.
    async fn led(&self) -> Result<Confirmation, Unconfirmed> {
        let me = self.id;
        let seen = self.raft.with_raft_state(move |state| {
            let vote = *state.vote_ref();
            let leads =
                vote.committed && vote.leader_id.voted_for == me && state.server_state == ServerState::Leader;
            // Until an entry of this term commits, use the last index: it covers all that earlier leaders
            // acknowledged.
            let own = state.cluster_committed().filter(|id| id.leader_id.term == vote.leader_id.term);
            (leads, vote, own.or(state.log_ids.last()).map_or(0, |id| id.index))
        });
        let (leads, vote, index) = seen.await.map_err(|_| Unconfirmed::Stopped)?;
        if leads {
            return Ok(Confirmation { term: vote.leader_id.term, index });
        }
        let leader = vote.leader_id.voted_for;
        let metrics = self.raft.server_metrics();
        let peer = metrics.borrow_watched().membership_config.get_node(&leader).cloned();
        Err(Unconfirmed::NotLeader(
            peer.filter(|_| vote.committed && leader != me).map(|peer| Box::new((leader, peer))),
        ))
    }

    /// Probes the voters until a majority confirms that it has not voted in a later term.
    async fn confirm(
        &self,
        probes: &mut Probes,
        term: u64,
        membership: &Arc<StoredMembership>,
    ) -> Result<(), Unconfirmed> {
        let configs = membership.get_joint_config();
        let mut agreed = BTreeSet::from([self.id]);
        let mut unasked: Vec<u64> = membership.voter_ids().filter(|id| *id != self.id).collect();
        while !is_quorum(configs, &agreed) {
            unasked.retain(|id| {
                let asks = probes.may_ask(*id);
                if asks && let Some(peer) = membership.get_node(id) {
                    probes.ask(*id, self.term_of(*id, peer, Duration::ZERO));
                }
                !asks
            });
            match probes.response().await {
                Some((round, ..)) if round != probes.round => {}
                Some((_, _, Some(theirs))) if theirs > term => return Err(Unconfirmed::NotLeader(None)),
                Some((_, id, Some(_))) => drop(agreed.insert(id)),
                Some((_, id, None)) => {
                    if let Some(peer) = membership.get_node(&id) {
                        probes.ask(id, self.term_of(id, peer, self.config.timers.heartbeat));
                    }
                }
                None => return Err(Unconfirmed::NoQuorum),
            }
        }
        Ok(())
    }

    /// Requests the term of a member's last vote, after `pause`.
    fn term_of(
        &self,
        id: u64,
        peer: &Peer,
        pause: Duration,
    ) -> impl Future<Output = Option<u64>> + Send + 'static + use<> {
        let client = self.peers.member(id, &peer.addr);
        let limit = self.read_timeout();
        let clock = self.clock.clone();
        async move {
            if !pause.is_zero() {
                clock.sleep(pause).await;
            }
            let mut client = client.ok()?;
            let call = client.last_term(Request::new(pb::LastTermRequest {}));
            Some(tokio::time::timeout(limit, call).await.ok()?.ok()?.into_inner().term)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn while_the_members_change_each_configuration_has_to_agree() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<_>>();
        let old = set(&[1, 2, 3]);
        let new = set(&[3, 4, 5]);
        for (configs, agreed, is) in [
            (vec![set(&[1])], set(&[1]), true),
            (vec![old.clone()], set(&[1]), false),
            (vec![old.clone()], set(&[1, 3]), true),
            (vec![old.clone()], set(&[1, 4, 5]), false),
            (vec![set(&[1, 2, 3, 4])], set(&[1, 2]), false),
            (vec![old.clone(), new.clone()], set(&[1, 2, 4]), false),
            (vec![old, new], set(&[1, 3, 4]), true),
        ] {
            assert_eq!(is_quorum(&configs, &agreed), is, "{agreed:?} of {configs:?}");
        }
    }

    #[tokio::test]
    async fn outstanding_probes_are_bounded_per_member() {
        let mut probes = Probes::default();
        let (sender, reported) = tokio::sync::watch::channel(None);
        while probes.may_ask(2) {
            probes.round += 1;
            let mut reported = reported.clone();
            probes
                .ask(2, async move { reported.wait_for(Option::is_some).await.ok().and_then(|term| *term) });
        }
        assert_eq!(probes.round, MAX_OUTSTANDING as u64);
        sender.send_replace(Some(7));
        let (_, member, term) = probes.response().await.unwrap();
        assert_eq!((member, term, probes.may_ask(2)), (2, Some(7), true));
    }
}
