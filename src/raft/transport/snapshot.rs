//! Snapshot transfer in checksummed chunks, with file IO off the async workers. An interrupted transfer resumes.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use quorate_storage::{SnapshotFile, SnapshotReceiver, SnapshotStore, StorageError, blocking};
use quorate_wire::raft::SnapshotChunk;
use quorate_wire::raft::snapshot_chunk::Head;
use tokio::sync::watch;
use tonic::{Status, Streaming};

use crate::transport::fragments::PIECE_BYTES;

/// Bytes of a snapshot in one read or write of its file.
const BLOCK: usize = 1 << 20;
/// The connection and the receiver notice when no bytes move. The sender sees progress only by whole buffers, and none
/// while the state is rebuilt, so it waits this many times longer.
const SENDER_STALLS: u32 = 24;
/// The thread that reads or writes one block.
const THREAD: &str = "quorate-snap";

/// Identifies a snapshot of the process `run`; see [`Head::file`].
pub(crate) fn file_id(snapshot: &SnapshotFile, run: u64) -> u64 {
    (run ^ snapshot.id().index ^ snapshot.file_len().rotate_left(32)).max(1)
}

/// Returns the stream of the chunks from `start` on, and a future that resolves if it stalls.
pub(crate) fn send(
    head: Head,
    snapshot: SnapshotFile,
    start: u64,
    stall: Duration,
) -> (impl Stream<Item = SnapshotChunk> + Send + 'static, impl Future<Output = ()> + Send) {
    let bytes = head.bytes;
    let progress = watch::Sender::new(());
    let mut seen = progress.subscribe();
    let first = SnapshotChunk { head: Some(head), ..SnapshotChunk::default() };
    let blocks = stream::unfold((start, snapshot), move |(offset, snapshot)| async move {
        if offset >= bytes {
            return None;
        }
        let read = move || snapshot.chunk(offset, BLOCK).map(|data| (data, snapshot));
        let read = blocking(THREAD, read).await;
        let (data, snapshot) =
            read.inspect_err(|error| tracing::warn!(%error, "a snapshot cannot be sent")).ok()?;
        let end = offset + data.len() as u64;
        Some((stream::iter(chunks_of(offset, data)), (end, snapshot)))
    });
    let chunks = blocks.flatten().inspect(move |_| progress.send_replace(()));
    let stalled = async move {
        let limit = stall * SENDER_STALLS;
        while let Ok(Ok(())) = tokio::time::timeout(limit, seen.changed()).await {}
        if seen.has_changed().is_err() {
            // All is sent: the other side checks and installs it.
            tokio::time::sleep(limit).await;
        }
    };
    (stream::iter([first]).chain(chunks), stalled)
}

fn chunks_of(offset: u64, block: Bytes) -> impl Iterator<Item = SnapshotChunk> {
    (0..block.len()).step_by(PIECE_BYTES).map(move |start| {
        let data = block.slice(start..block.len().min(start + PIECE_BYTES));
        SnapshotChunk { head: None, offset: offset + start as u64, crc: crc32fast::hash(&data), data }
    })
}

/// The part of a snapshot that has arrived. It outlives its call.
#[derive(Debug, Default)]
pub(crate) struct Download {
    /// See [`Head::file`].
    file: u64,
    receiver: Option<SnapshotReceiver>,
    unwritten: Vec<u8>,
}

impl Download {
    /// Where a transfer of `file` can resume.
    pub(crate) fn offset(&self, file: u64) -> u64 {
        if file != 0 && file == self.file { self.received() } else { 0 }
    }

    fn received(&self) -> u64 {
        self.receiver.as_ref().map_or(0, SnapshotReceiver::received) + self.unwritten.len() as u64
    }

    /// Receives the rest of a snapshot, checks it, and stores it as the newest one.
    pub(crate) async fn receive(
        &mut self,
        snapshots: &SnapshotStore,
        mut chunks: Streaming<SnapshotChunk>,
        stall: Duration,
    ) -> Result<(Head, SnapshotFile), Status> {
        let first = next(&mut chunks, stall).await?.and_then(|chunk| chunk.head);
        let Some(head) = first else {
            return Err(Status::invalid_argument("a snapshot must begin with its head"));
        };
        if self.offset(head.file) == 0 {
            *self = Download { file: head.file, ..Download::default() };
        }
        while let Some(chunk) = next(&mut chunks, stall).await? {
            self.add(&chunk, head.bytes)?;
            if self.unwritten.len() >= BLOCK {
                self.receiver = Some(self.write(snapshots).await?);
                self.file = head.file;
            }
        }
        let received = self.received();
        if received != head.bytes {
            return Err(Status::aborted(format!(
                "the snapshot ended after {received} of {} bytes",
                head.bytes
            )));
        }
        let receiver = self.write(snapshots).await?;
        let snapshot = blocking(THREAD, move || receiver.finish()).await.map_err(not_stored)?;
        Ok((head, snapshot))
    }

    fn add(&mut self, chunk: &SnapshotChunk, total: u64) -> Result<(), Status> {
        let received = self.received();
        let end = chunk.offset.saturating_add(chunk.data.len() as u64);
        let is_sound = end <= total && crc32fast::hash(&chunk.data) == chunk.crc;
        // More may have arrived since the sender asked for the offset.
        let Some(repeated) = received.checked_sub(chunk.offset).filter(|_| is_sound) else {
            let place = format!("the part at {} of {total} bytes", chunk.offset);
            return Err(Status::data_loss(format!(
                "{place} is out of place or damaged; {received} bytes are here"
            )));
        };
        self.unwritten.extend_from_slice(chunk.data.get(repeated as usize..).unwrap_or_default());
        Ok(())
    }

    /// Writes what is buffered. It leaves nothing behind, so that a failure or a cancellation starts the download over.
    async fn write(&mut self, snapshots: &SnapshotStore) -> Result<SnapshotReceiver, Status> {
        let Download { receiver, unwritten, .. } = std::mem::take(self);
        let snapshots = snapshots.clone();
        let write = move || {
            let mut receiver = receiver.map_or_else(|| snapshots.receive(), Ok)?;
            receiver.write(&unwritten).map(|()| receiver)
        };
        blocking(THREAD, write).await.map_err(not_stored)
    }
}

fn not_stored(error: StorageError) -> Status {
    if error.is_damage() {
        Status::data_loss(error.to_string())
    } else {
        Status::resource_exhausted(error.to_string())
    }
}

async fn next(
    chunks: &mut Streaming<SnapshotChunk>,
    stall: Duration,
) -> Result<Option<SnapshotChunk>, Status> {
    match tokio::time::timeout(stall, chunks.message()).await {
        Ok(chunk) => chunk,
        Err(_) => Err(Status::deadline_exceeded(format!("no snapshot chunk arrived for {stall:?}"))),
    }
}
