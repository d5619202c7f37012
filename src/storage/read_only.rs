//! Read-only access to a stopped manager's data directory.

use std::fmt;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;

use crate::backend::{Backend, Reader};
use crate::files::ReadOnlyDirectory;
use crate::header::{self, Header};
use crate::open::{LOCK, LOG, OpenError, SLED_CACHE_BYTES, SNAPSHOTS, claim, readable};
use crate::recover::{Recovered, has_owner, missing_owner, read, salvage};
use crate::reserve::Reserve;
use crate::snapshot::{DamagedSnapshot, SnapshotStore};
use crate::{RollbackStore, StorageError, journaled, sled_store, staged};

/// Bytes of entries read at once.
const PIECE: usize = 1 << 20;

/// A data directory opened read-only. Holds the directory lock.
#[derive(Debug)]
pub struct ReadOnlyStore {
    /// Its header.
    pub header: Header,
    /// Its snapshots.
    pub snapshots: SnapshotStore,
    /// Snapshots that cannot be used.
    pub damaged_snapshots: Vec<DamagedSnapshot>,
    /// Its log, or why nothing of it can be read.
    pub log: Result<ReadOnlyLog, StorageError>,
    /// The location of the store that this one replaced.
    pub replaced: Option<PathBuf>,
    /// The latest epoch that a node has shown to be newer than this store, or 0.
    pub later_epoch: u64,
    _lock: Option<File>,
}

impl ReadOnlyStore {
    /// Opens `path` without modifying it. The log is copied to `TMPDIR`, because opening sled writes to it.
    /// Blocks.
    ///
    /// # Errors
    /// `path` is not a data directory, is in use, or has an unreadable header.
    pub fn open(path: &Path) -> Result<ReadOnlyStore, OpenError> {
        let failed = |what| move |e| StorageError::io_at(what, path, e);
        fs::read_dir(path).map_err(failed("opening the data directory"))?;
        let lock = match File::open(path.join(LOCK)) {
            Ok(mut lock) => {
                claim(path, &mut lock)?;
                Some(lock)
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            Err(e) => return Err(failed("locking the data directory")(e).into()),
        };
        let stored = header::read(&ReadOnlyDirectory::new(path))
            .map_err(failed("reading the header of the data directory"))?
            .ok_or_else(|| match (path.to_owned(), path.join(staged::NEXT).exists()) {
                (path, true) => OpenError::Unfinished { path },
                (path, false) => OpenError::NotOurs { path },
            })?;
        let header = readable(path, &stored)?;
        let (snapshots, damaged_snapshots) =
            SnapshotStore::open(Arc::new(ReadOnlyDirectory::new(&path.join(SNAPSHOTS))))?;
        let needed = snapshots.newest().map_or(0, |snapshot| snapshot.id().index + 1);
        let log = match ReadOnlyLog::copy(&path.join(LOG), header.raft_id, needed) {
            Err(e) if !e.is_damage() => return Err(e.into()),
            log => log,
        };
        let replaced = Some(staged::place(path, &header)).filter(|old| old.exists());
        let later_epoch = RollbackStore::new(Arc::new(ReadOnlyDirectory::new(path))).later_epoch();
        Ok(ReadOnlyStore { header, snapshots, damaged_snapshots, log, replaced, later_epoch, _lock: lock })
    }
}

/// Which files of the copy to use.
#[derive(Debug, Clone, Copy)]
enum Source {
    All,
    /// All but sled's configuration, which it recreates.
    Data,
    /// Only the journal.
    Journal,
}

/// The log of a [`ReadOnlyStore`].
pub struct ReadOnlyLog {
    /// Its bounds, vote and metadata.
    pub recovered: Recovered,
    /// Set if damage hides later entries.
    pub damage: Option<StorageError>,
    reader: Box<dyn Reader>,
    // Dropped before its directory.
    _backend: Box<dyn Backend>,
    _copy: Scratch,
}

impl fmt::Debug for ReadOnlyLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadOnlyLog").field("recovered", &self.recovered).finish_non_exhaustive()
    }
}

impl ReadOnlyLog {
    /// Opens a copy of the log from index `needed`. If it is damaged, uses the strategy that salvages the
    /// most entries.
    fn copy(log: &Path, raft_id: u64, needed: u64) -> Result<ReadOnlyLog, StorageError> {
        let found = ReadOnlyLog::open(log, raft_id, needed, Source::All);
        let damage = match &found {
            Ok(ReadOnlyLog { damage: None, .. }) => return found,
            Ok(ReadOnlyLog { damage: Some(damage), .. }) => damage.clone(),
            Err(e) if e.is_damage() => e.clone(),
            Err(_) => return found,
        };
        let mut best = found;
        for left in [Source::Data, Source::Journal] {
            let other = ReadOnlyLog::open(log, raft_id, needed, left);
            let end = |found: &Result<ReadOnlyLog, _>| found.as_ref().map_or(0, |log| log.recovered.end);
            if end(&other) > end(&best) {
                best = other;
            }
        }
        best.map(|log| ReadOnlyLog { damage: Some(damage), ..log })
    }

    fn open(log: &Path, raft_id: u64, needed: u64, left: Source) -> Result<ReadOnlyLog, StorageError> {
        if !log.join("db").exists() {
            return Err(StorageError::damaged("the log store", "it is missing"));
        }
        let copy = Scratch::copy(log)
            .and_then(|copy| match left {
                Source::All => Ok(copy),
                Source::Data => sled_store::remove(&copy.0, false).map(|()| copy),
                Source::Journal => sled_store::remove(&copy.0, true).map(|()| copy),
            })
            .map_err(|e| StorageError::io_at("copying the log store to read it", log, e))?;
        let (mut backend, gap) = journaled::open_with(&copy.0, SLED_CACHE_BYTES, &Reserve::default(), true)?;
        let reader = backend.reader();
        let missing_owner = (!has_owner(&*reader, raft_id)?).then(missing_owner);
        let (recovered, cut) = salvage(&mut backend, needed)?;
        let damage = gap.or(cut).or(missing_owner);
        Ok(ReadOnlyLog { recovered, damage, reader, _backend: Box::new(backend), _copy: copy })
    }

    /// Whether nothing was ever written to it.
    pub fn is_new(&self) -> bool {
        self.recovered.purged.is_none() && self.recovered.start == self.recovered.end && self.damage.is_none()
    }

    /// The next entries from index `from` on; none at the end. Blocks.
    ///
    /// # Errors
    /// They cannot be read.
    pub fn read(&self, from: u64) -> Result<Vec<Bytes>, StorageError> {
        let Recovered { start, end, .. } = self.recovered;
        if from >= end {
            return Ok(Vec::new());
        }
        let entries = read(&*self.reader, from..end, PIECE)?;
        entries.ok_or(StorageError::NotStored { index: from, start, end })
    }
}

/// A temporary copy of a directory.
struct Scratch(PathBuf);

impl Scratch {
    fn copy(directory: &Path) -> io::Result<Scratch> {
        static COPIES: AtomicU32 = AtomicU32::new(0);
        let process = std::process::id();
        let number = COPIES.fetch_add(1, Ordering::Relaxed);
        let copy = Scratch(std::env::temp_dir().join(format!("quorate-look-{process}-{number}")));
        copy_tree(directory, &copy.0)?;
        Ok(copy)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Best effort: this is a temporary directory.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// The copy is private, because job specs may contain secrets.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_tree(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
