//! A place to open a store in, and what tests write to it.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_base::Rng;
use quorate_storage::{LogOptions, LogStore, MemoryDisk, OnDurable, Opened, Storage};
use tempfile::TempDir;
use tokio::sync::oneshot;

/// A place to open a store in, again and again.
pub(crate) enum Place {
    Sled(TempDir),
    Memory(MemoryDisk),
}

impl Place {
    pub(crate) fn both() -> [Place; 2] {
        [Place::Sled(tempfile::tempdir().unwrap()), Place::Memory(MemoryDisk::new())]
    }

    pub(crate) fn open(&self, options: LogOptions) -> Opened {
        let mut rng = Rng::seeded(1);
        match self {
            Place::Sled(dir) => Storage::open(dir.path(), "m1", options, &mut rng).unwrap(),
            Place::Memory(disk) => Storage::open_memory(disk, "m1", options, &mut rng).unwrap(),
        }
    }
}

/// Cuts the store in `dir` short, by all but a small part.
pub(crate) fn cut_short(dir: &Path) {
    let db = fs::OpenOptions::new().write(true).open(dir.join("log/db")).unwrap();
    db.set_len(db.metadata().unwrap().len() / 50).unwrap();
}

/// Empties the journal, as if later segments had overwritten it.
pub(crate) fn forget_journal(dir: &Path) {
    for file in ["log/journal.0", "log/journal.1"] {
        fs::write(dir.join(file), []).unwrap();
    }
}

/// An entry whose content tells its index and version.
pub(crate) fn entry(index: u64, version: u64, len: usize) -> Bytes {
    let mut bytes = format!("{index}/{version}/").into_bytes();
    bytes.resize(bytes.len().max(len), b'.');
    Bytes::from(bytes)
}

pub(crate) fn entries(range: std::ops::Range<u64>, version: u64) -> Vec<Bytes> {
    range.map(|i| entry(i, version, 40)).collect()
}

/// A callback and the future of its call.
pub(crate) fn ack() -> (OnDurable, oneshot::Receiver<Result<(), quorate_storage::StorageError>>) {
    let (tx, rx) = oneshot::channel();
    (Box::new(move |r| drop(tx.send(r.map(drop)))), rx)
}

pub(crate) async fn append(log: &LogStore, first: u64, entries: Vec<Bytes>) {
    let (done, acked) = ack();
    log.append(first, entries, done).await.unwrap();
    acked.await.unwrap().unwrap();
}

/// A different fixed seed on each call, so that every new store gets its own Raft id.
pub(crate) fn next_rng() -> Rng {
    static SEED: AtomicU64 = AtomicU64::new(1);
    Rng::seeded(SEED.fetch_add(1, Ordering::Relaxed))
}
