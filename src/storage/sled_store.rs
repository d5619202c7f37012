//! sled 0.34, with what it lacks for durability on Linux.
//!
//! Its `flush` writes with sync_file_range, which flushes neither the device's
//! cache nor the file's metadata: an fdatasync of `db` follows each one. Its
//! other files are never synced: that happens once, at creation.

use std::fs::{self, File};
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use crate::StorageError;
use crate::backend::{Batch, Change};
use crate::reserve::Reserve;

/// 16 records of 24 KiB, which may share a page, stay below a quarter of this;
/// larger pages would go to blob files, which sled never syncs.
const SEGMENT_BYTES: usize = 2 << 20;

/// How far the file is allocated beyond its end while the disk has room.
const HEADROOM_BYTES: u64 = 32 << 20;
/// The same on a full disk. It covers one write, with the segments that sled rewrites meanwhile.
const MIN_HEADROOM_BYTES: u64 = 4 * SEGMENT_BYTES as u64;

pub(crate) struct SledStore {
    trees: SledReader,
    file: File,
    reserve: Reserve,
}

/// Opens the store in `dir`. Damage comes back as [`StorageError::Damaged`].
pub(crate) fn open(dir: &Path, cache_bytes: u64) -> Result<SledStore, StorageError> {
    remove_leftovers(dir).map_err(|e| StorageError::io_at("cleaning up the log store", dir, e))?;
    wait_until_free(dir).map_err(|e| StorageError::io_at("waiting for the log store", dir, e))?;
    forget_cached(dir).map_err(|e| StorageError::io_at("reading the log store", dir, e))?;
    let opened = guarded("recovery", || open_trees(dir, cache_bytes));
    let trees = opened.map_err(|e| match e.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            StorageError::damaged("the log store", e.to_string())
        }
        _ => StorageError::io_at("opening the log store", dir, e),
    })?;
    let path = dir.join("db");
    let file = File::options().write(true).open(&path);
    let file = file.map_err(|e| StorageError::io_at("opening the log store", &path, e))?;
    Ok(SledStore { trees, file, reserve: Reserve::default() })
}

/// Reports a panic as damage. sled panics on bytes that it does not expect, in recovery or when it first needs the page.
fn guarded<T>(what: &str, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(call)).unwrap_or_else(|_| Err(invalid(format!("{what} panicked"))))
}

fn open_trees(dir: &Path, cache_bytes: u64) -> io::Result<SledReader> {
    let config = sled::Config::new()
        .path(dir)
        .mode(sled::Mode::HighThroughput)
        .cache_capacity(cache_bytes)
        .segment_size(SEGMENT_BYTES)
        .flush_every_ms(None);
    let db = config.open().map_err(plain)?;
    let log = db.open_tree("log").map_err(plain)?;
    let meta = db.open_tree("meta").map_err(plain)?;
    Ok(SledReader { db, log, meta })
}

/// Removes sled's configuration, which it recreates, or with `all` its data too.
pub(crate) fn remove(dir: &Path, all: bool) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let (path, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let name = name.to_string_lossy();
        if name == "conf" || (all && (name == "db" || name.starts_with("snap."))) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Evicts the store from the page cache. After a failed flush Linux keeps the unwritten pages as if they were
/// clean, so the log would look intact until the next power cut ("Can Applications Recover from fsync
/// Failures?", Rebello et al., 2020).
fn forget_cached(dir: &Path) -> io::Result<()> {
    if !dir.exists() {
        return Ok(());
    }
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_file() {
            let file = File::open(&path)?;
            // Dirty pages are not evicted, so sync first.
            file.sync_data()?;
            #[cfg(target_os = "linux")]
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Waits for sled's background threads to release a recently closed store. The directory lock excludes other
/// processes.
fn wait_until_free(dir: &Path) -> io::Result<()> {
    let db = dir.join("db");
    if db.exists() {
        // Closing the file releases the lock.
        File::open(db)?.lock()?;
    }
    Ok(())
}

/// A start that was interrupted leaves `snap.*.generating`, which sled then
/// takes for a snapshot and refuses to open, forever.
fn remove_leftovers(dir: &Path) -> io::Result<()> {
    if !dir.exists() {
        return Ok(());
    }
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|e| e == "generating") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

fn plain(e: sled::Error) -> io::Error {
    match e {
        sled::Error::Io(e) => e,
        sled::Error::Corruption { .. }
        | sled::Error::ReportableBug(_)
        | sled::Error::CollectionNotFound(_) => invalid(e.to_string()),
        sled::Error::Unsupported(reason) => io::Error::new(io::ErrorKind::Unsupported, reason),
    }
}

fn batch(changes: Vec<Change>) -> sled::Batch {
    let mut batch = sled::Batch::default();
    for (key, value) in changes {
        match value {
            Some(value) => batch.insert(key, value),
            None => batch.remove(key),
        }
    }
    batch
}

impl SledStore {
    /// Lets writes use `reserve` when the disk is full.
    pub(crate) fn set_reserve(&mut self, reserve: Reserve) {
        self.reserve = reserve;
    }

    /// Fails unless there is room for the next write.
    pub(crate) fn require_room(&self) -> io::Result<()> {
        self.reserve.require(&self.file, self.file.metadata()?.len() + MIN_HEADROOM_BYTES)
    }

    /// Allocates the space for the next write, because sled cannot repeat one that failed. sled also shortens its
    /// file, which frees what was allocated before.
    fn allocate_ahead(&self) -> io::Result<()> {
        let length = self.file.metadata()?.len();
        self.reserve.allocate(&self.file, length + MIN_HEADROOM_BYTES);
        self.reserve.allocate_if_free(&self.file, length + HEADROOM_BYTES);
        self.reserve.refill();
        Ok(())
    }

    /// Applies a batch, the changes to the meta tree first; returns once it is on the device.
    pub(crate) fn write(&mut self, changes: Batch) -> io::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        self.allocate_ahead()?;
        for (tree, changes) in [(&self.trees.meta, changes.meta), (&self.trees.log, changes.log)] {
            if !changes.is_empty() {
                guarded("a write", || tree.apply_batch(batch(changes)).map_err(plain))?;
            }
        }
        // One flush covers all trees.
        guarded("a flush", || self.trees.log.flush().map_err(plain))?;
        self.file.sync_data()
    }

    /// A handle for reads from any thread.
    pub(crate) fn reader(&self) -> SledReader {
        self.trees.clone()
    }
}

/// Reads of the store.
#[derive(Clone)]
pub(crate) struct SledReader {
    db: sled::Db,
    log: sled::Tree,
    meta: sled::Tree,
}

impl SledReader {
    /// The value of one key of the meta tree.
    pub(crate) fn meta(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(guarded("a read", || self.meta.get(key).map_err(plain))?.map(|v| v.to_vec()))
    }

    /// The greatest key of the log tree below a bound.
    pub(crate) fn last_below(&self, below: Bound<&[u8]>) -> io::Result<Option<Vec<u8>>> {
        let mut items = self.log.range::<&[u8], _>((Bound::Unbounded, below));
        let last = guarded("a read", || items.next_back().transpose().map_err(plain))?;
        Ok(last.map(|(k, _)| k.to_vec()))
    }

    /// Keys and values of the log tree from `from` on; stops after the value that reaches `limit` bytes in all.
    pub(crate) fn scan(&self, from: &[u8], limit: usize) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let mut out = Vec::new();
        let mut bytes = 0;
        let mut items = self.log.range(from..);
        while let Some((k, v)) = guarded("a read", || items.next().transpose().map_err(plain))? {
            bytes += v.len();
            out.push((k.to_vec(), v.to_vec()));
            if bytes >= limit {
                break;
            }
        }
        Ok(out)
    }

    /// Bytes that the store takes on disk.
    pub(crate) fn size(&self) -> u64 {
        self.db.size_on_disk().unwrap_or(0)
    }
}
