//! Implements openraft's log storage on [`LogStore`].

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::Stream;
use openraft::entry::{EntryPayload, RaftEntry};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use prost::Message;
use quorate_base::Clock;
use quorate_base::sync::lock;
use quorate_base::time::Mono;
use quorate_storage::{LogStore, Recovered};
use quorate_wire::raft as pb;

use crate::codec::{decode_entry, encode_entry, get_log_id, get_vote, put_log_id, put_vote};
use crate::election::timer::ElectionTimer;
use crate::rollback::witness::Witness;
use crate::types::{Commands, Entry, LogId, TypeConfig, Vote};

/// Entries that openraft reads ahead of the state machine, whatever their size. A longer range is read whole.
const READ_AHEAD_ENTRIES: u64 = 1024;
/// Maximum bytes of commands in the entries that are read ahead.
const READ_AHEAD_BYTES: u64 = 16 << 20;

/// The log, vote and metadata. Clones share the log and serve as readers.
#[derive(Debug, Clone)]
pub(crate) struct Log {
    store: LogStore,
    purged: Arc<Mutex<Option<LogId>>>,
    committed: Option<LogId>,
    /// The vote that was saved last.
    voted: Option<Vote>,
    /// Maximum bytes of entries in one message to a follower, and in one read of entries to apply.
    batch_bytes: usize,
    /// The election timer, which must know of a vote while it is being flushed, and its clock.
    election: Option<(Arc<Mutex<ElectionTimer>>, Clock)>,
    witness: Option<Arc<Witness>>,
}

impl Log {
    /// The log over a store that was just opened.
    pub(crate) fn new(store: LogStore, recovered: &Recovered, batch_bytes: usize) -> io::Result<Log> {
        let id = |bytes: &Bytes| pb::LogId::decode(bytes.clone()).map(get_log_id).map_err(io::Error::other);
        let marker = recovered.purged.as_ref().filter(|marker| !marker.is_empty());
        let purged = Arc::new(Mutex::new(marker.map(id).transpose()?));
        let committed = recovered.committed.as_ref().map(id).transpose()?;
        Ok(Log { store, purged, committed, voted: None, batch_bytes, election: None, witness: None })
    }

    /// Reports votes to `timer`.
    pub(crate) fn reporting_to(self, timer: Arc<Mutex<ElectionTimer>>, clock: Clock) -> Log {
        Log { election: Some((timer, clock)), ..self }
    }

    /// Reports flushed entries to `witness`.
    pub(crate) fn witnessed_by(self, witness: Arc<Witness>) -> Log {
        Log { witness: Some(witness), ..self }
    }

    fn report(&self, event: impl FnOnce(&mut ElectionTimer, Mono)) {
        if let Some((timer, clock)) = &self.election {
            event(&mut lock(timer), clock.monotonic());
        }
    }

    async fn read(&self, start: u64, end: u64, limit: usize) -> io::Result<Vec<Entry>> {
        let (_, entries) = self.store.read(start..end, limit).await?;
        entries.into_iter().map(|e| decode_entry(e).map_err(io::Error::from)).collect()
    }

    /// Reads the entry `id` again, with the commands that `entries_stream` deferred.
    pub(super) async fn reload(&self, id: LogId) -> io::Result<Entry> {
        let mut entries = self.read(id.index, id.index + 1, usize::MAX).await?;
        let entry = entries.pop().filter(|entry| entry.log_id == id);
        entry.ok_or_else(|| io::Error::other(format!("committed entry {} is not in the log", id.index)))
    }

    /// Moves the start of an empty log to `first`. Opening the store verifies that a snapshot covers the gap.
    async fn begin_at(&self, first: u64) -> io::Result<()> {
        let bounds = self.store.bounds();
        if bounds.start == bounds.end && first > bounds.end {
            let _proof = self.store.purge(first, Bytes::new()).await?;
        }
        Ok(())
    }

    /// The last entry's id; that of the purge marker if there is no entry.
    async fn last(&self) -> io::Result<Option<LogId>> {
        let bounds = self.store.bounds();
        if bounds.start >= bounds.end {
            return Ok(*lock(&self.purged));
        }
        let entries = self.read(bounds.end - 1, bounds.end, usize::MAX).await?;
        Ok(entries.last().map(RaftEntry::log_id))
    }
}

/// Drops the entry's commands if they exceed `max_bytes`.
fn defer_commands(mut entry: Entry, max_bytes: u64) -> Entry {
    if let EntryPayload::Normal(Commands(bytes)) = &mut entry.payload
        && bytes.len() as u64 > max_bytes
    {
        *bytes = Bytes::new();
    }
    entry
}

/// Whether the entry needs [`Log::reload`] before it is applied.
pub(super) fn is_deferred(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(Commands(bytes)) if bytes.is_empty())
}

/// A range of indexes as a half-open one.
fn half_open(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(i) => *i,
        Bound::Excluded(i) => i.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(i) => i.saturating_add(1),
        Bound::Excluded(i) => *i,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = half_open(&range);
        self.read(start, end, usize::MAX).await
    }

    /// Returns nothing if `start` is purged, because later entries would leave a hole in the follower's log.
    /// This is a safeguard: openraft postpones a purge while replication may read the entries.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.read(start, end, self.batch_bytes).await?;
        let begins = entries.first().is_none_or(|entry| entry.log_id.index == start);
        Ok(if begins { entries } else { Vec::new() })
    }

    /// Reads committed entries for the state machine. openraft keeps the whole range in memory, so large
    /// commands are left out, and the state machine reloads them one at a time.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        use futures::{StreamExt, stream};
        let (start, end) = half_open(&range);
        let count = end.min(self.store.bounds().end).saturating_sub(start);
        let max_bytes = READ_AHEAD_BYTES / count.max(READ_AHEAD_ENTRIES);
        let log = self.clone();
        let pieces = stream::unfold(Some(start), move |next| {
            let log = log.clone();
            async move {
                let start = next.filter(|start| *start < end)?;
                match log.read(start, end, log.batch_bytes).await {
                    Ok(entries) if entries.is_empty() => None,
                    Ok(entries) => {
                        let next = entries.last().map(|e| e.log_id.index + 1);
                        let entries = entries.into_iter().map(|entry| defer_commands(entry, max_bytes));
                        Some((entries.map(Ok).collect::<Vec<_>>(), next))
                    }
                    Err(e) => Some((vec![Err(e)], None)),
                }
            }
        });
        Box::pin(pieces.flat_map(stream::iter))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let Some(bytes) = self.store.vote() else { return Ok(None) };
        let vote = pb::Vote::decode(bytes).map_err(io::Error::other)?;
        let vote = get_vote(Some(vote))?;
        self.report(|timer, _| timer.loaded(vote));
        Ok(Some(vote))
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last_log_id = self.last().await?;
        Ok(LogState { last_purged_log_id: *lock(&self.purged), last_log_id })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    /// Durable on return, unless only the vote's `committed` flag changed. Losing that flag cannot cause a
    /// second vote in the term, so it is persisted with the next entry. This saves two flushes before a new
    /// leader's first commit.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = put_vote(vote).encode_to_vec().into();
        self.report(|timer, now| timer.saving(*vote, now));
        if vote.committed && self.voted.is_some_and(|voted| voted.leader_id == vote.leader_id) {
            self.store.note_vote(bytes).await?;
        } else {
            let _proof = self.store.save_vote(bytes).await?;
        }
        self.voted = Some(*vote);
        self.report(ElectionTimer::saved);
        Ok(())
    }

    /// A hint that shortens recovery: it is not durable when this returns.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(id) = &committed {
            self.store.note_committed(put_log_id(id).encode_to_vec().into()).await?;
        }
        self.committed = committed;
        Ok(())
    }

    /// The hint may be ahead of a log that lost its unflushed tail; then the whole remaining log is
    /// committed.
    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let last = self.last().await?;
        Ok(self.committed.min(last))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut first = None;
        let mut last = None;
        let mut encoded = Vec::new();
        for entry in entries {
            first.get_or_insert(entry.log_id.index);
            last = Some(entry.log_id);
            encoded.push(encode_entry(&entry));
        }
        let Some(first) = first else {
            flushed.io_completed(Ok(()));
            return Ok(());
        };
        self.begin_at(first).await?;
        let on_flush = self.witness.as_ref().zip(last).map(|(witness, last)| witness.on_flush(last));
        let done = Box::new(move |result: Result<quorate_storage::Durable, _>| {
            if let Some(report) = on_flush.filter(|_| result.is_ok()) {
                report();
            }
            flushed.io_completed(result.map(drop).map_err(io::Error::from));
        });
        Ok(self.store.append(first, encoded, done).await?)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |id| id.index + 1);
        let _proof = self.store.truncate(from.min(self.store.bounds().end)).await?;
        Ok(())
    }

    /// Does not wait for the flush, during which the Raft core could send no heartbeats. A purge that is lost in
    /// a crash only leaves entries that a durable snapshot covers.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let marker = put_log_id(&upto).encode_to_vec().into();
        // A failed flush fails the whole store, which stops the node.
        self.store.queue_purge(upto.index + 1, marker, Box::new(drop)).await?;
        let mut purged = lock(&self.purged);
        *purged = (*purged).max(Some(upto));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_base::Rng;
    use quorate_storage::{LogOptions, MemoryDisk, Storage};

    use super::*;
    use crate::types::log_id;

    #[tokio::test]
    async fn only_a_vote_that_may_not_be_forgotten_waits_for_the_disk() {
        let disk = MemoryDisk::new();
        let opened = Storage::open_memory(&disk, "m1", LogOptions::default(), &mut Rng::seeded(1)).unwrap();
        let mut log = Log::new(opened.storage.log.clone(), &opened.recovered, usize::MAX).unwrap();
        log.save_vote(&Vote::new(3, 7)).await.unwrap();
        disk.hold_flushes();
        log.save_vote(&Vote::new_committed(3, 7)).await.unwrap();
        for other in [Vote::new_committed(4, 7), Vote::new(5, 7)] {
            let saved = log.save_vote(&other);
            assert!(tokio::time::timeout(Duration::from_millis(1), saved).await.is_err(), "{other}");
        }
        disk.release_flushes();
        log.save_vote(&Vote::new(6, 8)).await.unwrap();
        assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(6, 8)));
    }

    #[tokio::test]
    async fn large_commands_are_not_read_ahead() {
        use futures::TryStreamExt as _;
        let disk = MemoryDisk::new();
        let opened = Storage::open_memory(&disk, "m1", LogOptions::default(), &mut Rng::seeded(1)).unwrap();
        let mut log = Log::new(opened.storage.log.clone(), &opened.recovered, usize::MAX).unwrap();
        let encoded = |index: u64, bytes: usize| {
            let commands = Commands(Bytes::from(vec![7_u8; bytes]));
            encode_entry(&Entry::new(log_id(1, index), EntryPayload::Normal(commands)))
        };
        log.store.append(0, vec![encoded(0, 100), encoded(1, 100_000)], Box::new(drop)).await.unwrap();
        let entries: Vec<Entry> = log.entries_stream(0..2).await.try_collect().await.unwrap();
        assert_eq!(entries.iter().map(is_deferred).collect::<Vec<_>>(), [false, true]);
        assert_eq!(encode_entry(&log.reload(log_id(1, 1)).await.unwrap()), encoded(1, 100_000));
        assert!(log.reload(log_id(2, 1)).await.is_err());
    }

    #[tokio::test]
    async fn what_follows_a_purged_entry_is_not_sent_in_its_place() {
        let opened =
            Storage::open_memory(&MemoryDisk::new(), "m1", LogOptions::default(), &mut Rng::seeded(1));
        let opened = opened.unwrap();
        let mut log = Log::new(opened.storage.log.clone(), &opened.recovered, usize::MAX).unwrap();
        log.begin_at(1).await.unwrap();
        let entries = (1..10).map(|index| encode_entry(&Entry::new_blank(log_id(1, index)))).collect();
        log.store.append(1, entries, Box::new(|flushed| assert!(flushed.is_ok()))).await.unwrap();
        log.purge(log_id(1, 5)).await.unwrap();
        let mut sent = async |start| {
            let entries = log.limited_get_log_entries(start, 9).await.unwrap();
            entries.iter().map(|entry| entry.log_id.index).collect::<Vec<_>>()
        };
        assert_eq!(sent(2).await, [0_u64; 0]);
        assert_eq!(sent(6).await, [6, 7, 8]);
    }
}
