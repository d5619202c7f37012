//! Snapshot transfer in checksummed chunks, with file IO off the async workers.

use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use quorate_storage::{SnapshotFile, SnapshotStore, StorageError, blocking};
use quorate_wire::raft::SnapshotChunk;
use quorate_wire::raft::snapshot_chunk::Head;
use tokio::sync::watch;
use tonic::{Status, Streaming};

/// Bytes of a snapshot in one message.
const CHUNK: usize = 1 << 20;
/// Rebuilding the state from a snapshot takes longer than one chunk may.
const INSTALL_STALLS: u32 = 24;
/// The thread that reads or writes one chunk.
const THREAD: &str = "quorate-snap";

/// Returns the chunk stream and a future that resolves if it stalls.
pub(crate) fn send(
    head: Head,
    snapshot: SnapshotFile,
    stall: Duration,
) -> (impl Stream<Item = SnapshotChunk> + Send + 'static, impl Future<Output = ()> + Send) {
    let bytes = head.bytes;
    let progress = watch::Sender::new(0_u64);
    let mut seen = progress.subscribe();
    let first = SnapshotChunk { head: Some(head), ..SnapshotChunk::default() };
    let chunks = stream::unfold((0, snapshot, progress), move |(offset, snapshot, progress)| async move {
        if offset >= bytes {
            return None;
        }
        let read = move || snapshot.chunk(offset, CHUNK).map(|data| (data, snapshot));
        let read = blocking(THREAD, read).await;
        let (data, snapshot) =
            read.inspect_err(|error| tracing::warn!(%error, "a snapshot cannot be sent")).ok()?;
        let crc = crc32fast::hash(&data);
        let end = offset + data.len() as u64;
        progress.send_replace(end);
        Some((SnapshotChunk { head: None, offset, data, crc }, (end, snapshot, progress)))
    });
    let stalled = async move {
        while let Ok(Ok(())) = tokio::time::timeout(stall, seen.changed()).await {}
        if seen.has_changed().is_err() {
            // All is sent: the other side checks and installs it.
            tokio::time::sleep(stall * INSTALL_STALLS).await;
        }
    };
    (stream::iter([first]).chain(chunks), stalled)
}

/// Receives a snapshot, checks it, and stores it as the newest one.
pub(crate) async fn receive(
    snapshots: SnapshotStore,
    mut chunks: Streaming<SnapshotChunk>,
    stall: Duration,
) -> Result<(Head, SnapshotFile), Status> {
    let first = next(&mut chunks, stall).await?.and_then(|chunk| chunk.head);
    let Some(head) = first else {
        return Err(Status::invalid_argument("a snapshot must begin with its head"));
    };
    let mut receiver = blocking(THREAD, move || snapshots.receive()).await.map_err(not_stored)?;
    while let Some(chunk) = next(&mut chunks, stall).await? {
        let received = receiver.received();
        let end = received + chunk.data.len() as u64;
        if chunk.offset != received || end > head.bytes || crc32fast::hash(&chunk.data) != chunk.crc {
            let place = format!("the part at {} of {} bytes", chunk.offset, head.bytes);
            return Err(Status::data_loss(format!(
                "{place} is out of place or damaged; {received} bytes are here"
            )));
        }
        let write = move || receiver.write(&chunk.data).map(|()| receiver);
        receiver = blocking(THREAD, write).await.map_err(not_stored)?;
    }
    let received = receiver.received();
    if received != head.bytes {
        return Err(Status::aborted(format!("the snapshot ended after {received} of {} bytes", head.bytes)));
    }
    let snapshot = blocking(THREAD, move || receiver.finish()).await.map_err(not_stored)?;
    Ok((head, snapshot))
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
