//! The files with which a rolled-back disk is recognised and set aside.

use std::io;
use std::sync::{Arc, Mutex};

use quorate_base::sync::lock;

use crate::StorageError;
use crate::files::{Files, read, replace};

/// What the other members have promised, after a CRC-32.
const PROMISES: &str = "promises";
/// A Raft id in hexadecimal, a line break and a reason. It exists until the manager has rejoined.
const ROLLED_BACK: &str = "rolled-back";
/// In decimal, an epoch that a node has seen and that is later than the store's.
const LATER_EPOCH: &str = "later-epoch";

/// The finding that a store has forgotten what it once acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollback {
    /// The store's Raft id, which must never be used again.
    pub raft_id: u64,
    /// How it was found.
    pub reason: String,
}

/// The rollback files of a data directory. A cheap handle whose methods block.
#[derive(Debug, Clone)]
pub struct RollbackStore {
    /// The lock serializes writes, which share temporary files.
    files: Arc<Mutex<Arc<dyn Files>>>,
}

impl RollbackStore {
    pub(crate) fn new(files: Arc<dyn Files>) -> RollbackStore {
        RollbackStore { files: Arc::new(Mutex::new(files)) }
    }

    /// The saved promises. A damaged file counts as none, because the members repeat them.
    pub fn promises(&self) -> Option<Vec<u8>> {
        let bytes = self.access("reading", PROMISES, |files| read(files, PROMISES)).ok()??;
        let (checksum, body) = bytes.split_first_chunk::<4>()?;
        (*checksum == crc32fast::hash(body).to_le_bytes()).then(|| body.to_vec())
    }

    /// Replaces the saved promises.
    pub fn save_promises(&self, body: &[u8]) -> Result<(), StorageError> {
        let bytes = [&crc32fast::hash(body).to_le_bytes(), body].concat();
        self.access("writing", PROMISES, |files| replace(files, PROMISES, &bytes))
    }

    /// Records a rollback. The store is quarantined when it is next opened.
    pub fn record(&self, rollback: &Rollback) -> Result<(), StorageError> {
        let text = format!("{:016x}\n{}", rollback.raft_id, rollback.reason);
        self.access("writing", ROLLED_BACK, |files| replace(files, ROLLED_BACK, text.as_bytes()))
    }

    /// Forgets the recorded rollback, once the manager has rejoined.
    pub fn clear(&self) -> Result<(), StorageError> {
        self.access("removing", ROLLED_BACK, |files| files.remove(ROLLED_BACK))
    }

    /// Records an epoch that the next recovery must exceed.
    pub fn record_later_epoch(&self, epoch: u64) -> Result<(), StorageError> {
        let text = epoch.max(self.later_epoch()).to_string();
        self.access("writing", LATER_EPOCH, |files| replace(files, LATER_EPOCH, text.as_bytes()))
    }

    /// The greatest such epoch, or 0. A damaged file counts as none, because the nodes repeat it.
    pub(crate) fn later_epoch(&self) -> u64 {
        let bytes = self.access("reading", LATER_EPOCH, |files| read(files, LATER_EPOCH)).ok().flatten();
        bytes.and_then(|bytes| String::from_utf8(bytes).ok()?.parse().ok()).unwrap_or(0)
    }

    pub(crate) fn recorded(&self) -> Result<Option<Rollback>, StorageError> {
        let bytes = self.access("reading", ROLLED_BACK, |files| read(files, ROLLED_BACK))?;
        Ok(bytes.and_then(|bytes| {
            let text = String::from_utf8_lossy(&bytes);
            let (raft_id, reason) = text.split_once('\n')?;
            Some(Rollback { raft_id: u64::from_str_radix(raft_id, 16).ok()?, reason: reason.to_owned() })
        }))
    }

    fn access<T>(
        &self,
        what: &'static str,
        name: &str,
        action: impl FnOnce(&dyn Files) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        let files = lock(&self.files);
        action(&**files).map_err(|error| StorageError::io_at(what, files.path(name), error))
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::Rng;

    use super::*;
    use crate::{LogOptions, MemoryDisk, Storage};

    #[test]
    fn the_greatest_later_epoch_is_kept() {
        let opened =
            Storage::open_memory(&MemoryDisk::new(), "m1", LogOptions::default(), &mut Rng::seeded(1));
        let store = opened.unwrap().storage.rollback;
        assert_eq!(store.later_epoch(), 0);
        store.record_later_epoch(9).unwrap();
        store.record_later_epoch(7).unwrap();
        assert_eq!(store.later_epoch(), 9);
    }

    #[test]
    fn damaged_promises_accuse_nobody() {
        let disk = MemoryDisk::new();
        let opened = Storage::open_memory(&disk, "m1", LogOptions::default(), &mut Rng::seeded(1)).unwrap();
        let store = opened.storage.rollback;
        store.save_promises(b"promises").unwrap();
        assert_eq!(store.promises().unwrap(), b"promises");
        assert!(disk.damage_file(PROMISES));
        assert_eq!(store.promises(), None);
    }
}
