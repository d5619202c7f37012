//! Consistency checks between replicas.
//!
//! On applying a `MarkState` entry, each manager computes the digest of its state on a separate thread and
//! sends it to the others. Digests of the same revision are compared as they arrive, so no manager waits for
//! another.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use quorate_base::sync::lock;
use quorate_model::{RaftId, Revision};
use quorate_state::State;
use quorate_storage::blocking;
use quorate_wire::raft as pb;
use quorate_wire::store::{DIGEST_FORMAT, digest};
use tokio::sync::{Notify, watch};
use tonic::Request;

use crate::Node;
use crate::core::Core;
use crate::status::leader_info;

/// Maximum queued checks. More occur only during log replay and are skipped.
const WAITING: usize = 2;
/// Digests kept per manager, which bounds how far apart two can be and still be compared.
const KEPT: usize = 16;

/// The digest of the state at a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateDigest {
    /// The revision.
    pub revision: Revision,
    /// The digest.
    pub digest: u64,
    /// How long it took.
    pub took: Duration,
}

/// A manager whose state differed at the same revision, which indicates a bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Divergence {
    /// The other manager.
    pub id: RaftId,
    /// Its name.
    pub name: String,
    /// The revision compared.
    pub revision: Revision,
    /// This manager's digest.
    pub ours: u64,
    /// The other's.
    pub theirs: u64,
}

/// Results of the consistency checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateCheck {
    /// This manager's newest digests, by revision.
    pub digests: Vec<StateDigest>,
    /// The newest revision at which this manager and another one had the same state.
    pub agreed: Option<Revision>,
    /// The managers whose state differed when it was last compared.
    pub diverged: Vec<Divergence>,
}

/// Views queued for a digest.
#[derive(Debug, Default)]
pub(crate) struct PendingChecks {
    waiting: Mutex<VecDeque<State>>,
    added: Notify,
}

impl PendingChecks {
    /// Queues a view unless the queue is full; O(1).
    pub(crate) fn add(&self, state: &State) {
        let mut waiting = lock(&self.waiting);
        if waiting.len() < WAITING {
            waiting.push_back(state.clone());
            self.added.notify_one();
        }
    }

    async fn next(&self) -> State {
        loop {
            if let Some(state) = lock(&self.waiting).pop_front() {
                return state;
            }
            self.added.notified().await;
        }
    }
}

/// Known digests and comparison results.
#[derive(Debug)]
pub(crate) struct Digests {
    table: Mutex<DigestTable>,
    /// The newest revision of which this manager has taken the digest.
    taken: watch::Sender<Revision>,
}

impl Default for Digests {
    fn default() -> Self {
        Self { table: Mutex::default(), taken: watch::Sender::new(Revision(0)) }
    }
}

#[derive(Debug, Default)]
struct DigestTable {
    ours: BTreeMap<Revision, StateDigest>,
    /// Digests reported by peers, by Raft id.
    theirs: BTreeMap<u64, BTreeMap<Revision, u64>>,
    /// The last revision compared with each peer, and both digests if they differed.
    verdicts: BTreeMap<u64, (Revision, Option<(u64, u64)>)>,
}

/// Forgets the oldest beyond [`KEPT`].
fn bound<T>(map: &mut BTreeMap<Revision, T>) {
    while map.len() > KEPT {
        map.pop_first();
    }
}

impl DigestTable {
    /// Records a digest from `peer`.
    fn record_peer_digest(&mut self, peer: u64, revision: Revision, digest: u64) -> Option<(u64, u64)> {
        let theirs = self.theirs.entry(peer).or_default();
        theirs.insert(revision, digest);
        bound(theirs);
        self.compare(peer, revision)
    }

    /// Compares the digests at `revision` if both are known. Returns them on a new mismatch.
    fn compare(&mut self, peer: u64, revision: Revision) -> Option<(u64, u64)> {
        let theirs = *self.theirs.get(&peer)?.get(&revision)?;
        let ours = self.ours.get(&revision)?.digest;
        let found = (ours != theirs).then_some((ours, theirs));
        // Reports can arrive out of order or twice; only a newer revision counts.
        if self.verdicts.get(&peer).is_some_and(|(last, _)| *last >= revision) {
            return None;
        }
        self.verdicts.insert(peer, (revision, found));
        found
    }
}

/// Computes, sends and compares digests, one at a time.
pub(crate) async fn run(core: Arc<Core>) -> Result<(), Infallible> {
    loop {
        let state = core.published.pending_checks.next().await;
        let revision = state.applied().index;
        let started = core.clock.monotonic();
        // Drop the view on that thread too: it may hold the last reference to many objects.
        let digest = match blocking("quorate-digest", move || Ok(digest(&state))).await {
            Ok(digest) => digest,
            Err(error) => {
                tracing::warn!(%error, revision = revision.0, "failed to compute the state digest");
                continue;
            }
        };
        let took = core.clock.monotonic().since(started);
        tracing::debug!(revision = revision.0, digest = hex(digest), ?took, "computed the state digest");
        core.took(StateDigest { revision, digest, took });
        core.broadcast_digest(revision, digest).await;
    }
}

fn hex(digest: u64) -> String {
    format!("{digest:016x}")
}

impl Core {
    /// Records the local digest and compares it with those already received.
    fn took(&self, one: StateDigest) {
        let differ: Vec<(u64, (u64, u64))> = {
            let table = &mut *lock(&self.digests.table);
            table.ours.insert(one.revision, one);
            bound(&mut table.ours);
            let peers: Vec<u64> = table.theirs.keys().copied().collect();
            peers.into_iter().filter_map(|peer| Some((peer, table.compare(peer, one.revision)?))).collect()
        };
        for (peer, digests) in differ {
            self.alarm(peer, one.revision, digests);
        }
        self.digests.taken.send_if_modified(|taken| {
            let newer = *taken < one.revision;
            *taken = one.revision.max(*taken);
            newer
        });
    }

    /// Sends a digest to the other members. Those without one yet send theirs later.
    async fn broadcast_digest(&self, revision: Revision, digest: u64) {
        let metrics = self.metrics();
        let others = metrics.membership_config.nodes().filter(|(id, _)| **id != self.id);
        let request = pb::CompareStateRequest { revision: revision.0, digest, format: DIGEST_FORMAT };
        let asked = others.map(|(id, peer)| async move {
            let mut client = self.peers.member(*id, &peer.addr).ok()?;
            let call = client.compare_state(Request::new(request));
            let response = tokio::time::timeout(self.read_timeout(), call).await.ok()?.ok()?.into_inner();
            self.record_peer_digest(
                *id,
                revision,
                response.digest.filter(|_| response.format == DIGEST_FORMAT)?,
            );
            Some(())
        });
        join_all(asked).await;
    }

    /// Handles a peer's digest and returns ours.
    pub(crate) fn compare_state(
        &self,
        from: u64,
        request: &pb::CompareStateRequest,
    ) -> pb::CompareStateResponse {
        let revision = Revision(request.revision);
        if request.format == DIGEST_FORMAT {
            self.record_peer_digest(from, revision, request.digest);
        }
        let ours = lock(&self.digests.table).ours.get(&revision).map(|one| one.digest);
        pb::CompareStateResponse { digest: ours, format: DIGEST_FORMAT }
    }

    fn record_peer_digest(&self, from: u64, revision: Revision, digest: u64) {
        // Ignore non-members.
        if self.metrics().membership_config.get_node(&from).is_none() {
            return;
        }
        let differ = lock(&self.digests.table).record_peer_digest(from, revision, digest);
        if let Some(digests) = differ {
            self.alarm(from, revision, digests);
        }
    }

    fn alarm(&self, peer: u64, revision: Revision, (ours, theirs): (u64, u64)) {
        let name = leader_info(&self.metrics(), peer).map(|peer| peer.name);
        tracing::error!(
            revision = revision.0,
            ours = hex(ours),
            theirs = hex(theirs),
            manager = name,
            "state diverged from another manager at the same revision; run `quorate raft verify` to find \
             the faulty replica"
        );
    }
}

impl Node {
    /// The results of comparing this manager's state with its peers'.
    pub fn state_check(&self) -> StateCheck {
        let metrics = self.core.metrics();
        let mut table = lock(&self.core.digests.table);
        // Forget former members.
        let members: BTreeMap<u64, String> =
            metrics.membership_config.nodes().map(|(id, peer)| (*id, peer.name.clone())).collect();
        table.theirs.retain(|id, _| members.contains_key(id));
        table.verdicts.retain(|id, _| members.contains_key(id));
        let diverged = table.verdicts.iter().filter_map(|(id, (revision, found))| {
            let (ours, theirs) = (*found)?;
            let name = members.get(id)?.clone();
            Some(Divergence { id: RaftId(*id), name, revision: *revision, ours, theirs })
        });
        let agreed = table.verdicts.values().filter(|(_, found)| found.is_none()).map(|(at, _)| *at).max();
        StateCheck { digests: table.ours.values().copied().collect(), agreed, diverged: diverged.collect() }
    }

    /// Schedules a digest of the current state unless it has one. Works without a leader.
    pub fn mark_state(&self) -> Revision {
        let state = self.view();
        let revision = state.applied().index;
        if !lock(&self.core.digests.table).ours.contains_key(&revision) {
            self.core.published.pending_checks.add(&state);
        }
        revision
    }

    /// Waits until this manager has taken the digest of the state at `revision`, or of a later one.
    pub async fn digest_taken(&self, revision: Revision) {
        let mut taken = self.core.digests.taken.subscribe();
        // The sender lives in `core`, which we hold.
        let _ = taken.wait_for(|taken| *taken >= revision).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ours(table: &mut DigestTable, revision: u64, digest: u64) {
        let revision = Revision(revision);
        table.ours.insert(revision, StateDigest { revision, digest, took: Duration::ZERO });
    }

    #[test]
    fn only_digests_of_one_revision_are_compared_and_the_newest_counts() {
        let mut table = DigestTable::default();
        ours(&mut table, 10, 1);
        assert_eq!(table.record_peer_digest(2, Revision(9), 7), None, "another revision says nothing");
        assert_eq!(table.record_peer_digest(2, Revision(10), 7), Some((1, 7)));
        assert_eq!(table.record_peer_digest(2, Revision(10), 7), None, "that is known");
        assert_eq!(table.record_peer_digest(3, Revision(20), 5), None, "this manager is not there yet");
        ours(&mut table, 20, 5);
        assert_eq!(table.compare(3, Revision(20)), None);
        assert_eq!(table.verdicts[&3], (Revision(20), None));
        assert_eq!(table.record_peer_digest(2, Revision(20), 5), None);
        assert_eq!(table.verdicts[&2], (Revision(20), None), "the divergence was fixed");
        ours(&mut table, 15, 4);
        assert_eq!(table.record_peer_digest(2, Revision(15), 9), None, "a late word changes nothing");
        assert_eq!(table.verdicts[&2], (Revision(20), None));
    }

    #[test]
    fn the_digest_table_is_bounded() {
        let mut table = DigestTable::default();
        for revision in 0..1000 {
            table.record_peer_digest(2, Revision(revision), 0);
        }
        assert_eq!(table.theirs[&2].len(), KEPT);
        assert_eq!(*table.theirs[&2].first_key_value().unwrap().0, Revision(1000 - KEPT as u64));
    }
}
