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
