//! Sends log entries to one member on a pipelined stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::{Stream, StreamExt, stream};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::entry::RaftEntry;
use openraft::errors::{NetworkError, RPCError};
use openraft::network::RPCTypes;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use quorate_base::sync::lock;
use quorate_storage::LogStore;
use quorate_wire::raft as pb;
use tokio::sync::watch;

use super::{Link, RpcError, bad_response};
use crate::codec::{decode_entry, get_append_result, get_log_id, put_append};
use crate::rollback::witness;
use crate::transport::fragments::{self, PARTIAL};
use crate::transport::peers::Lane;
use crate::types::{LogId, TypeConfig, Vote};

/// Each voter's last log id at the time of its vote. It stays valid until this node sends entries, because
/// the voter rejects older leaders.
#[derive(Debug, Default)]
pub(crate) struct Voters {
    term: u64,
    ends: BTreeMap<u64, LogId>,
}

impl Voters {
    pub(super) fn note(&mut self, term: u64, member: u64, end: LogId) {
        if term > self.term {
            *self = Self { term, ends: BTreeMap::new() };
        }
        if term == self.term {
            self.ends.insert(member, end);
        }
    }

    /// Removes and returns the member's last log id at the start of `term`.
    fn take(&mut self, term: u64, member: u64) -> Option<LogId> {
        (term == self.term).then(|| self.ends.remove(&member)).flatten()
    }
}

/// Whether a request is empty because the next entries are purged. openraft would retry it forever.
fn is_behind(log: &LogStore, request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let next = request.prev_log_id.map_or(0, |prev| prev.index + 1);
    request.entries.is_empty() && next < log.bounds().start
}

/// The messages that carry `request`. For a large one, that depends on what the member has `kept`. It says so when the
/// stream opens; if the channel closes without that, it takes no fragments.
async fn in_messages(
    request: pb::AppendRequest,
    mut kept: watch::Receiver<Option<pb::PartialAppend>>,
    may_resume: bool,
) -> Vec<pb::AppendRequest> {
    if !fragments::is_large(&request) {
        return vec![request];
    }
    let kept = kept.wait_for(Option::is_some).await.ok().and_then(|kept| *kept);
    match kept {
        Some(kept) if may_resume => fragments::split(request, kept),
        Some(_) => fragments::split(request, pb::PartialAppend::default()),
        None => vec![request],
    }
}

type Pipelined<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>;

impl Link {
    /// Replicates, resolving log probes locally where possible.
    ///
    /// A new leader binary-searches a lagging follower's log, which can delay commits. The follower's vote or
    /// first response gives its last log id. If the leader has that entry, all earlier ones match too (Log
    /// Matching), so those probes need no RPC. Entries of the leader's own term, which alone advance the
    /// commit index, are never acknowledged this way.
    pub(super) fn pipeline<'s, S>(
        &'s mut self,
        mut input: S,
    ) -> BoxFuture<'s, Result<Pipelined<'s>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            // The first request decides whether a stream is needed.
            let Some(first) = input.next().await else {
                return Ok(Box::pin(stream::empty()) as Pipelined<'s>);
            };
            let voted = lock(&self.network.voters).take(first.vote.leader_id.term, self.target);
            if let Some(end) = voted {
                self.compare(end, &first.vote).await;
            }
            let last = first.entries.last().map(RaftEntry::log_id);
            if last.is_none() || last > *lock(&self.shared) {
                return self.stream(first, input).await;
            }
            let rest = async move {
                let rest = self.pipeline(input).await;
                rest.unwrap_or_else(|error| Box::pin(stream::iter([Err(error)])))
            };
            Ok(Box::pin(stream::iter([Ok(Ok(last))]).chain(stream::once(rest).flatten())) as Pipelined<'s>)
        })
    }

    /// Records `end` as shared if the local log contains it and its term precedes `vote`.
    async fn compare(&self, end: LogId, vote: &Vote) {
        if end.leader_id.term >= vote.leader_id.term {
            return;
        }
        let own = self.network.log.read(end.index..end.index.saturating_add(1), 1).await;
        let own = own.ok().and_then(|(_, entries)| decode_entry(entries.into_iter().next()?).ok());
        if own.is_some_and(|own| own.log_id() == end) {
            *lock(&self.shared) = Some(end);
        }
    }

    /// Pipelines replication over a bidirectional stream. Fails if the member reports no progress for too long.
    async fn stream<'s, S>(
        &'s mut self,
        first: AppendEntriesRequest<TypeConfig>,
        input: S,
    ) -> Result<Pipelined<'s>, RpcError>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let log = self.network.log.clone();
        if is_behind(&log, &first) {
            // Only an error makes openraft re-examine the peer and switch to a snapshot.
            let purged = std::io::Error::other("the entries that come next are purged");
            return Err(NetworkError::new(&purged).into());
        }
        let vote = first.vote;
        let input = stream::iter([first]).chain(input);
        let input = input.take_while(move |request| std::future::ready(!is_behind(&log, request)));
        let mut client = self.client(Lane::Append)?;
        let open = Arc::new(AtomicUsize::new(0));
        let sent = open.clone();
        let requests = input.map(move |request| {
            sent.fetch_add(1, Ordering::Relaxed);
            put_append(request)
        });
        let (opened, kept) = watch::channel(None);
        let mut has_sent_entries = false;
        let requests = requests.then(move |request| {
            // Any earlier entries replace what the member has kept.
            let may_resume = !has_sent_entries;
            has_sent_entries |= !request.entries.is_empty();
            in_messages(request, kept.clone(), may_resume)
        });
        let requests = requests.flat_map(stream::iter);
        let stall = self.network.stall();
        let timeout = move |link: &Link| RPCError::Timeout(link.timeout(RPCTypes::AppendEntries, stall));
        let responses = match tokio::time::timeout(stall, client.stream_append(requests)).await {
            Ok(Ok(response)) => response,
            Ok(Err(status)) => return Err(self.failed(self.rpc_error(&status))),
            Err(_) => return Err(self.failed(timeout(self))),
        };
        let promise = self.network.peers.witness.record_response(self.target, &responses);
        if let Some(kept) = witness::get(responses.metadata(), PARTIAL) {
            opened.send_replace(Some(kept));
        }
        drop(opened);
        let responses = responses.into_inner();
        let link: &Link = self;
        let results = stream::unfold(Some(responses), move |responses| {
            let open = open.clone();
            async move {
                let mut responses = responses?;
                loop {
                    let waiting = open.load(Ordering::Relaxed) > 0;
                    let Ok(message) = tokio::time::timeout(stall, responses.message()).await else {
                        if waiting {
                            return Some((Err(link.failed(timeout(link))), None));
                        }
                        continue;
                    };
                    if matches!(message, Ok(Some(pb::AppendResponse { receiving: true, .. }))) {
                        link.network.peers.record_receiving(link.target, link.network.clock.monotonic());
                        continue;
                    }
                    open.fetch_sub(1, Ordering::Relaxed);
                    return match message {
                        Ok(None) => None,
                        Ok(Some(response)) => {
                            if let Some(end) = response.end {
                                link.compare(get_log_id(end), &vote).await;
                            }
                            match get_append_result(response) {
                                Ok(result) => {
                                    if let Ok(last) = &result {
                                        link.acknowledged(promise, &vote, *last);
                                    }
                                    Some((Ok(result), Some(responses)))
                                }
                                Err(e) => Some((Err(bad_response(e)), None)),
                            }
                        }
                        Err(status) => Some((Err(link.failed(link.rpc_error(&status))), None)),
                    };
                }
            }
        });
        Ok(Box::pin(results))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::EntryPayload;
    use openraft::network::RaftNetworkFactory as _;
    use quorate_base::test_util::ReservedPort;
    use quorate_base::{Clock, Rng};
    use quorate_pki::Security;
    use quorate_storage::{LogOptions, MemoryDisk, Storage};

    use super::*;
    use crate::codec::encode_entry;
    use crate::rollback::witness::Witness;
    use crate::timing::Timing;
    use crate::transport::network::Network;
    use crate::transport::peers::Peers;
    use crate::types::{Entry, Peer, log_id};

    /// The network of a manager with an empty log.
    fn network() -> Network {
        let disk = MemoryDisk::new();
        let options = LogOptions::default();
        let storage = Storage::open_memory(&disk, "m1", options, &mut Rng::seeded(1)).unwrap().storage;
        let witness = Arc::new(Witness::new(&storage, 1));
        let peers = Arc::new(Peers::new(Security::PlaintextLoopback, storage.header, String::new(), witness));
        let stall = Duration::from_secs(5);
        let voters = Arc::default();
        let timing = Arc::new(Timing::new(&crate::RaftConfig::default()));
        Network {
            peers,
            me: 1,
            stall,
            timing,
            log: storage.log,
            voters,
            clock: Clock::system(),
            peer_clocks: Arc::default(),
        }
    }

    #[tokio::test]
    async fn a_stream_to_a_dead_peer_fails_as_unreachable() {
        let closed = ReservedPort::new().unwrap().leak();
        let mut network = network();
        let peer = Peer { name: "m2".to_owned(), addr: closed.to_string(), ..Peer::default() };
        let mut link = network.new_client(2, &peer).await;
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let input = stream::iter([request]);
        let failed = link.pipeline(input).await.err();
        assert!(matches!(failed, Some(RPCError::Unreachable(_))), "{failed:?}");
    }

    /// A link from a manager whose log has entries 0 to 9 of term 2.
    async fn linked() -> Link {
        let mut network = network();
        let entries = (0..10).map(|index| encode_entry(&blank(2, index))).collect();
        network.log.append(0, entries, Box::new(drop)).await.unwrap();
        network
            .new_client(2, &Peer { addr: ReservedPort::new().unwrap().leak().to_string(), ..Peer::default() })
            .await
    }

    fn blank(term: u64, index: u64) -> Entry {
        Entry::new(log_id(term, index), EntryPayload::Blank)
    }

    fn probe(index: u64) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(3, 1),
            prev_log_id: Some(log_id(2, index - 1)),
            entries: vec![blank(2, index)],
            leader_commit: None,
        }
    }

    #[tokio::test]
    async fn only_an_entry_that_both_logs_have_is_shared() {
        let link = linked().await;
        let vote = Vote::new_committed(3, 1);
        for (other, why) in [
            (log_id(1, 5), "another leader's entry"),
            (log_id(2, 12), "an entry that this log lacks"),
            (log_id(3, 5), "one of the leader's own term"),
        ] {
            link.compare(other, &vote).await;
            assert_eq!(*lock(&link.shared), None, "{why}");
        }
        link.compare(log_id(2, 7), &vote).await;
        assert_eq!(*lock(&link.shared), Some(log_id(2, 7)));
    }

    #[tokio::test]
    async fn the_other_is_not_asked_for_entries_that_it_is_known_to_have() {
        let mut asked = linked().await;
        let mut voted = linked().await;
        asked.compare(log_id(2, 7), &Vote::new_committed(3, 1)).await;
        lock(&voted.network.voters).note(3, 2, log_id(2, 7));
        for link in [&mut asked, &mut voted] {
            // The port refuses connections, so any real RPC fails.
            let mut answers = link.pipeline(stream::iter([5, 7, 8].map(probe))).await.unwrap();
            for known in [5, 7] {
                assert_eq!(answers.next().await.unwrap().unwrap().unwrap(), Some(log_id(2, known)));
            }
            assert!(matches!(answers.next().await, Some(Err(RPCError::Unreachable(_)))));
        }
    }

    #[test]
    fn a_voters_log_end_is_used_once_and_only_in_its_term() {
        let mut voters = Voters::default();
        voters.note(3, 2, log_id(2, 7));
        voters.note(2, 5, log_id(1, 1));
        assert_eq!([(2, 2), (2, 5), (3, 5)].map(|(term, id)| voters.take(term, id)), [None; 3]);
        assert_eq!([3, 3].map(|term| voters.take(term, 2)), [Some(log_id(2, 7)), None]);
        voters.note(3, 2, log_id(2, 7));
        voters.note(4, 5, log_id(2, 8));
        assert_eq!(
            [(3, 2), (4, 2), (4, 5)].map(|(t, id)| voters.take(t, id)),
            [None, None, Some(log_id(2, 8))]
        );
    }

    #[tokio::test]
    async fn a_stream_whose_next_entries_are_purged_ends_with_an_error() {
        let mut network = network();
        let _proof = network.log.purge(6, "5".into()).await.unwrap();
        let mut link = network.new_client(2, &Peer::default()).await;
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let failed = link.pipeline(stream::iter([request])).await.err();
        assert!(matches!(failed, Some(RPCError::Network(_))), "{failed:?}");
    }
}
