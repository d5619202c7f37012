//! The writer thread: combines queued requests into one batch and one flush, then runs their callbacks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::Clock;
use quorate_base::sync::lock;
use quorate_base::time::Mono;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::StorageError;
use crate::backend::{Backend, Batch, Reader, Watermark, named};
use crate::log::{Durable, LogOptions, OnDurable, Shared};
use crate::record::pack;
use crate::recover::{COMMITTED, PURGED, Recovered, Sweep, VOTE, counted, seal, truncation};

/// How old a commit note may grow before it rides along with the next group.
/// It only shortens recovery, so it is not worth an operation per group.
const COMMITTED_EVERY: Duration = Duration::from_secs(1);
/// How often the store is asked for its size: sled adds it up again each time.
const SIZE_EVERY: Duration = Duration::from_secs(1);
/// Retry interval for a checkpoint that is due while the previous one is still running.
const CHECKPOINT_RETRY: Duration = Duration::from_millis(100);

/// What callers ask of the writer, in order.
pub(crate) enum Request {
    Append { first: u64, entries: Vec<Bytes>, epoch: u64, done: OnDurable, budget: OwnedSemaphorePermit },
    Truncate { from: u64, done: OnDurable },
    Purge { start: u64, marker: Option<Bytes>, trash: VecDeque<Bytes>, done: OnDurable },
    Vote { vote: Bytes, done: OnDurable },
    NotedVote { vote: Bytes },
    Committed { committed: Bytes },
    Close { done: oneshot::Sender<()> },
}

/// A pending group commit.
#[derive(Default)]
struct Group {
    batch: Batch,
    entries: Vec<Bytes>,
    first: u64,
    count: usize,
    bytes: usize,
    /// One past the last index, in the tail's epoch.
    end: Option<(u64, u64)>,
    vote: Option<Bytes>,
    done: Vec<OnDurable>,
    budget: Vec<OwnedSemaphorePermit>,
    trash: Vec<VecDeque<Bytes>>,
}

pub(crate) struct Writer {
    backend: Box<dyn Backend>,
    reader: Box<dyn Reader>,
    requests: mpsc::Receiver<Request>,
    shared: Arc<Shared>,
    options: LogOptions,
    /// One past the last durable index, in queue order.
    durable_end: u64,
    /// Votes taken from the queue since the store was made.
    votes: u64,
    /// A vote to write with the next group.
    noted_vote: Option<Bytes>,
    sweep: Sweep,
    committed: Option<Bytes>,
    committed_at: Mono,
    sized_at: Mono,
    /// When the next checkpoint is due; `None` while there is nothing to checkpoint.
    checkpoint_at: Option<Mono>,
    clock: Clock,
}

impl Writer {
    pub(crate) fn new(
        backend: Box<dyn Backend>,
        requests: mpsc::Receiver<Request>,
        shared: Arc<Shared>,
        recovered: &Recovered,
        options: LogOptions,
    ) -> Writer {
        let clock = Clock::system();
        Writer {
            reader: backend.reader(),
            backend,
            requests,
            shared,
            options,
            durable_end: recovered.end,
            votes: recovered.votes,
            noted_vote: None,
            sweep: Sweep::new(recovered.start),
            committed: None,
            committed_at: clock.monotonic(),
            sized_at: clock.monotonic(),
            checkpoint_at: None,
            clock,
        }
    }

    /// Serves requests until the channel closes, a close is asked for, or the
    /// store fails; after a failure every later request fails with its cause.
    pub(crate) async fn run(mut self) {
        loop {
            let request = match self.next().await {
                Ok(Some(request)) => request,
                Ok(None) => return,
                Err(e) => return self.fail(Vec::new(), e).await,
            };
            let mut group = Group::default();
            let close = match self.collect(&mut group, request) {
                Ok(close) => close,
                Err(e) => return self.fail(group.done, e).await,
            };
            let done = match self.commit(group).await {
                Ok(()) => close,
                Err((done, e)) => return self.fail(done, e).await,
            };
            if let Some(done) = done {
                // A failure loses nothing: the journal has all the data.
                let _ = self.backend.checkpoint_all();
                drop((self.backend, self.reader));
                // Nobody waits if the closer has given up; the store is shut all the same.
                let _ = done.send(());
                return;
            }
        }
    }

    /// Waits for the next request. Meanwhile deletes purged records and starts checkpoints.
    async fn next(&mut self) -> Result<Option<Request>, StorageError> {
        while !self.sweep.is_done() {
            self.checkpoint_if_due()?;
            match self.requests.try_recv() {
                Ok(request) => return Ok(Some(request)),
                Err(mpsc::error::TryRecvError::Disconnected) => return Ok(None),
                Err(mpsc::error::TryRecvError::Empty) => {}
            }
            let swept = self.sweep.step(&*self.reader, self.options.purge_step);
            // After a failure nothing that is queued may be acknowledged.
            let log = swept?;
            self.backend.apply(Batch { meta: Vec::new(), log }).map_err(named("purging the log"))?;
        }
        loop {
            self.checkpoint_if_due()?;
            let Some(due) = self.checkpoint_at else { return Ok(self.requests.recv().await) };
            if let Ok(request) = tokio::time::timeout_at(due.instant(), self.requests.recv()).await {
                return Ok(request);
            }
        }
    }

    /// Schedules a checkpoint after the first new change, and starts it when due. Called between groups.
    fn checkpoint_if_due(&mut self) -> Result<(), StorageError> {
        if !self.backend.needs_checkpoint() {
            self.checkpoint_at = None;
            return Ok(());
        }
        let now = self.clock.monotonic();
        if now >= *self.checkpoint_at.get_or_insert(now.saturating_add(self.options.checkpoint_delay)) {
            self.backend.try_checkpoint().map_err(named("checkpointing the journal"))?;
            self.checkpoint_at =
                self.backend.needs_checkpoint().then(|| now.saturating_add(CHECKPOINT_RETRY));
        }
        Ok(())
    }

    /// Adds queued requests to the group. Returns the reply channel of a close request, if any.
    fn collect(
        &mut self,
        group: &mut Group,
        first: Request,
    ) -> Result<Option<oneshot::Sender<()>>, StorageError> {
        let mut next = Some(first);
        while let Some(request) = next {
            if let Request::Close { done } = request {
                return Ok(Some(done));
            }
            self.take(group, request)?;
            let full = group.count >= self.options.group_entries || group.bytes >= self.options.group_bytes;
            next = if full { None } else { self.requests.try_recv().ok() };
        }
        Ok(None)
    }

    fn take(&mut self, group: &mut Group, request: Request) -> Result<(), StorageError> {
        match request {
            Request::Append { first, entries, epoch, done, budget } => {
                if group.first + group.entries.len() as u64 != first {
                    // A purge past the end came between.
                    self.seal(group);
                    group.first = first;
                }
                group.count += entries.len();
                group.bytes += entries.iter().map(Bytes::len).sum::<usize>();
                group.end = Some((first + entries.len() as u64, epoch));
                group.entries.extend(entries);
                group.done.push(done);
                group.budget.push(budget);
            }
            Request::Truncate { from, done } => {
                // Kept until the group commits, also if the cut itself fails.
                group.done.push(done);
                self.seal(group);
                self.backend.apply(std::mem::take(&mut group.batch)).map_err(named("writing the log"))?;
                self.lower_watermark(from)?;
                let cut = truncation(&*self.reader, from)?;
                self.backend.apply(cut).map_err(named("truncating the log"))?;
                self.durable_end = self.durable_end.min(from);
                group.end = None;
            }
            Request::Purge { start, marker, trash, done } => {
                self.seal(group);
                if let Some(marker) = marker {
                    group.batch.meta.push((PURGED.to_vec(), Some(counted(start, &marker))));
                }
                self.durable_end = self.durable_end.max(start);
                self.sweep.raise(start);
                group.trash.push(trash);
                group.done.push(done);
            }
            Request::Vote { vote, done } => {
                self.noted_vote = None;
                self.put_vote(group, vote);
                group.done.push(done);
            }
            Request::NotedVote { vote } => self.noted_vote = Some(vote),
            Request::Committed { committed } => self.committed = Some(committed),
            Request::Close { .. } => {}
        }
        Ok(())
    }

    fn put_vote(&mut self, group: &mut Group, vote: Bytes) {
        self.votes += 1;
        group.batch.meta.push((VOTE.to_vec(), Some(counted(self.votes, &vote))));
        group.vote = Some(vote);
    }

    /// Packs the entries collected so far into records.
    fn seal(&self, group: &mut Group) {
        let entries = std::mem::take(&mut group.entries);
        for record in pack(group.first, self.durable_end, &entries) {
            group.batch.log.push((record.key().to_vec(), Some(record.encode())));
        }
        group.first += entries.len() as u64;
    }

    async fn commit(&mut self, mut group: Group) -> Result<(), (Vec<OnDurable>, StorageError)> {
        self.seal(&mut group);
        if group.done.is_empty() {
            return Ok(());
        }
        if let Some(vote) = self.noted_vote.take() {
            self.put_vote(&mut group, vote);
        }
        if let Err(e) = self.flush(&mut group).await.and_then(|()| self.raise_watermark(&group)) {
            return Err((group.done, e));
        }
        if let Some((end, epoch)) = group.end {
            lock(&self.shared.tail).durable(end, epoch);
        }
        if let Some(vote) = group.vote {
            *lock(&self.shared.vote) = Some(vote);
        }
        drop((group.budget, group.trash));
        for done in group.done {
            done(Ok(Durable::proven()));
        }
        Ok(())
    }

    async fn flush(&mut self, group: &mut Group) -> Result<(), StorageError> {
        let now = self.clock.monotonic();
        if now.since(self.committed_at) >= COMMITTED_EVERY
            && let Some(committed) = self.committed.take()
        {
            group.batch.meta.push((COMMITTED.to_vec(), Some(seal(&committed))));
            self.committed_at = now;
        }
        if !self.sweep.is_done() {
            group.batch.log.extend(self.sweep.step(&*self.reader, self.options.purge_step)?);
        }
        *lock(&self.shared.stats.flushing_since) = Some(now);
        let batch = std::mem::take(&mut group.batch);
        self.backend.apply(batch).map_err(named("writing the log"))?;
        self.wait_for_device().await;
        self.backend.sync().map_err(named("flushing the log"))?;
        let stats = &self.shared.stats;
        *lock(&stats.flushing_since) = None;
        let took = self.clock.monotonic().since(now);
        (self.options.on_flush)(took);
        stats.groups.fetch_add(1, Ordering::Relaxed);
        stats.entries.fetch_add(group.count as u64, Ordering::Relaxed);
        stats.bytes.fetch_add(group.bytes as u64, Ordering::Relaxed);
        stats.last_flush_micros.store(took.as_micros() as u64, Ordering::Relaxed);
        if now.since(self.sized_at) >= SIZE_EVERY {
            stats.disk_bytes.store(self.backend.size(), Ordering::Relaxed);
            self.sized_at = now;
        }
        Ok(())
    }

    /// In a simulation the device's time passes here; a real one takes its own while it syncs.
    async fn wait_for_device(&mut self) {
        let mut waited = Duration::ZERO;
        while let Some(more) = self.backend.busy_for(waited) {
            self.clock.sleep(more).await;
            waited += more;
        }
    }

    /// Lowers the watermark before a truncation at `from`.
    fn lower_watermark(&mut self, from: u64) -> Result<(), StorageError> {
        let lowered = self.backend.watermark().and_then(|watermark| {
            let end = watermark.end.min(from);
            self.backend.set_watermark(Watermark { end, ..watermark }, true)
        });
        lowered.map_err(named("writing the log's watermark"))
    }

    /// Raises the watermark without syncing it.
    fn raise_watermark(&mut self, group: &Group) -> Result<(), StorageError> {
        self.durable_end = self.durable_end.max(group.end.map_or(0, |(end, _)| end));
        let watermark = Watermark { end: self.durable_end, votes: self.votes };
        self.backend.set_watermark(watermark, false).map_err(named("writing the log's watermark"))
    }

    /// The store is in an unknown state: nothing is ever acknowledged again.
    async fn fail(mut self, done: Vec<OnDurable>, e: StorageError) {
        let cause = self.shared.fail(e);
        for done in done {
            done(Err(cause.clone()));
        }
        drop((self.backend, self.reader));
        while let Some(request) = self.requests.recv().await {
            match request {
                Request::Append { done, .. }
                | Request::Truncate { done, .. }
                | Request::Purge { done, .. }
                | Request::Vote { done, .. } => done(Err(cause.clone())),
                Request::NotedVote { .. } | Request::Committed { .. } => {}
                Request::Close { done } => {
                    let _ = done.send(());
                    return;
                }
            }
        }
    }
}
