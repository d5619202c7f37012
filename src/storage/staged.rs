//! Atomic replacement of a store, for recovery and restore.
//!
//! The new store is written beside the old one and committed by one rename. The remaining moves follow
//! immediately or at the next start. The old store is kept in `quarantine/`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use quorate_base::{Rng, durable};

use crate::files::{Directory, ReadOnlyDirectory};
use crate::header::{self, HEADER, Header};
use crate::log::LogOptions;
use crate::open::{
    LOCK, LOG, OpenError, QUARANTINE, SNAPSHOTS, Storage, is_empty, lock_directory, make_private,
};
use crate::{StorageError, fsync};

/// A store that is being written.
pub(crate) const STAGING: &str = "next.tmp";
/// A committed store that has yet to be moved into place.
pub(crate) const NEXT: &str = "next";

/// A replacement store. Dropping it before [`StagedStore::install`] changes nothing.
#[derive(Debug)]
pub struct StagedStore {
    path: PathBuf,
    storage: Storage,
    _lock: File,
}

impl StagedStore {
    /// Creates an empty store with a new Raft id for manager `node` in data directory `path`, creating that
    /// if needed. For a quarantined store, uses the enclosing data directory. Blocks.
    ///
    /// # Errors
    /// [`OpenError::Locked`] while a process uses the directory, and failures of the disk.
    pub fn begin(path: &Path, node: &str, rng: &mut Rng) -> Result<StagedStore, OpenError> {
        let path = home(path);
        let failed = |what| move |e| StorageError::io_at(what, path, e);
        Directory::create(path).map_err(failed("creating the data directory"))?;
        let lock = lock_directory(path)?;
        owned_as(path, &path.join(LOCK)).map_err(failed("giving the lock to the directory's owner"))?;
        make_private(path)?;
        complete(path)?;
        let storage = Storage::open(&path.join(STAGING), node, LogOptions::default(), rng)?.storage;
        Ok(StagedStore { path: path.to_owned(), storage, _lock: lock })
    }

    /// Like [`StagedStore::begin`], but requires an empty or missing directory.
    ///
    /// # Errors
    /// [`OpenError::NotEmpty`], and those of [`StagedStore::begin`].
    pub fn begin_empty(path: &Path, node: &str, rng: &mut Rng) -> Result<StagedStore, OpenError> {
        if path.exists() && !is_empty(path)? {
            return Err(OpenError::NotEmpty { path: path.to_owned() });
        }
        StagedStore::begin(path, node, rng)
    }

    /// The store being written.
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// Replaces the directory's store. Returns the new location of the old one, if any.
    ///
    /// # Errors
    /// Failures of the disk. Either the old store is still there, or the next start of the manager finds the new one.
    pub async fn install(self) -> Result<Option<PathBuf>, StorageError> {
        let StagedStore { path, storage, _lock } = self;
        let old = place(&path, &storage.header.get());
        storage.close().await;
        let staged = path.join(STAGING);
        let decided = owned_as(&path, &staged)
            .and_then(|()| fsync::tree(&staged))
            .and_then(|()| fs::rename(&staged, path.join(NEXT)))
            .and_then(|()| durable::sync_directory(&path));
        decided.map_err(|e| StorageError::io_at("finishing a new store", &staged, e))?;
        complete(&path)?;
        let kept = old.exists();
        if kept {
            owned_as(&path, &path.join(QUARANTINE))
                .map_err(|e| StorageError::io_at("giving the old store to the directory's owner", &old, e))?;
        }
        Ok(kept.then_some(old))
    }
}

/// The enclosing data directory if `path` is a quarantined store, otherwise `path`.
fn home(path: &Path) -> &Path {
    let aside =
        path.parent().filter(|directory| directory.file_name().is_some_and(|name| name == QUARANTINE));
    aside.and_then(Path::parent).filter(|home| home.join(HEADER).exists()).unwrap_or(path)
}

/// Recursively gives `new` the owner of `path`. Recovery often runs as root, unlike the manager.
fn owned_as(path: &Path, new: &Path) -> io::Result<()> {
    let owner = fs::metadata(path)?;
    let own = fs::metadata(new)?;
    if (owner.uid(), owner.gid()) == (own.uid(), own.gid()) {
        return Ok(());
    }
    if own.is_dir() {
        for entry in fs::read_dir(new)? {
            owned_as(path, &entry?.path())?;
        }
    }
    chown(new, Some(owner.uid()), Some(owner.gid()))
}

/// Where the store replaced by `new` is kept.
pub(crate) fn place(path: &Path, new: &Header) -> PathBuf {
    path.join(QUARANTINE).join(format!("before-{:016x}", new.raft_id))
}

/// Moves a committed store into place and removes an uncommitted one. The caller holds the directory lock.
pub(crate) fn complete(path: &Path) -> Result<(), StorageError> {
    let staged = path.join(STAGING);
    let next = path.join(NEXT);
    let removed = if staged.exists() { fs::remove_dir_all(&staged) } else { Ok(()) };
    removed.map_err(|e| StorageError::io_at("removing an unfinished store", &staged, e))?;
    let moved = if next.exists() { swap(path, &next) } else { Ok(()) };
    moved.map_err(|e| StorageError::io_at("moving in the new store", &next, e))
}

/// Can resume after a crash at any step.
fn swap(path: &Path, next: &Path) -> io::Result<()> {
    // The header moves last.
    if let Some(bytes) = header::read(&ReadOnlyDirectory::new(next))? {
        let new = Header::decode(&bytes).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        let old = place(path, &new);
        for part in [HEADER, LOG, SNAPSHOTS] {
            if next.join(part).exists() && path.join(part).exists() {
                fs::create_dir_all(&old)?;
                fs::rename(path.join(part), old.join(part))?;
            }
        }
        for part in [LOG, SNAPSHOTS] {
            if next.join(part).exists() {
                fs::rename(next.join(part), path.join(part))?;
            }
        }
        durable::sync_directory(path)?;
        fs::rename(next.join(HEADER), path.join(HEADER))?;
        durable::sync_directory(path)?;
    }
    fs::remove_dir_all(next)?;
    durable::sync_directory(path)
}
