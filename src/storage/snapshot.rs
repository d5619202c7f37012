//! Whole-state snapshots: checksummed, compressed files, of which two are kept.
//!
//! A file appears under its name only when it is
//! whole and durable: temporary name, fsync, rename, fsync of the directory.

use std::fmt;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_base::Clock;
use quorate_base::sync::lock;
use quorate_base::tasks::spawn_thread;
use tokio::sync::oneshot;

use crate::StorageError;
use crate::files::{FileReader, FileWriter, Files, ReadOnlyDirectory};
use crate::snapshot_file::{BUFFER, Body, Checked, SYNC_EVERY, check, fill, header};

const KEPT: usize = 2;

/// The log position that a snapshot covers: its last entry's index and term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId {
    /// Index of the last entry that the snapshot includes.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
}

impl SnapshotId {
    fn name(self) -> String {
        format!("image-{:020}-{:020}", self.index, self.term)
    }

    fn parse(name: &str) -> Option<SnapshotId> {
        let (index, term) = name.strip_prefix("image-")?.split_once('-')?;
        Some(SnapshotId { index: index.parse().ok()?, term: term.parse().ok()? })
    }
}

/// Metadata of a stored snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// What it covers.
    pub id: SnapshotId,
    /// Bytes of its file.
    pub file_bytes: u64,
    /// Bytes of the state in it, before compression.
    pub state_bytes: u64,
}

/// A damaged snapshot that was skipped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedSnapshot {
    /// Its file.
    pub path: std::path::PathBuf,
    /// What is wrong with it.
    pub reason: String,
}

/// A durable, checked snapshot. Keeps its file open, so that it can be read after
/// newer ones have replaced it.
#[derive(Clone)]
pub struct SnapshotFile {
    id: SnapshotId,
    meta: Bytes,
    body: Body,
    name: String,
    file: Arc<Mutex<Box<dyn FileReader>>>,
}

impl fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotFile").field("id", &self.id).field("body", &self.body).finish_non_exhaustive()
    }
}

impl SnapshotFile {
    fn open(
        files: &dyn Files,
        name: String,
        expected: Option<SnapshotId>,
    ) -> Result<SnapshotFile, StorageError> {
        let Checked { id, meta, body, file } = check(files, &name, expected)?;
        Ok(SnapshotFile { id, meta, body, name, file: Arc::new(Mutex::new(file)) })
    }

    /// Opens and verifies a snapshot file at any path, such as a backup. Blocks.
    ///
    /// # Errors
    /// The file is unreadable, incomplete or corrupt.
    pub fn load(path: &Path) -> Result<SnapshotFile, StorageError> {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        SnapshotFile::open(&ReadOnlyDirectory::new(path.parent().unwrap_or(Path::new(""))), name, None)
    }

    /// What it covers.
    pub fn id(&self) -> SnapshotId {
        self.id
    }

    /// The caller's bytes from the head.
    pub fn meta(&self) -> &Bytes {
        &self.meta
    }

    /// Size of the whole file in bytes.
    pub fn file_len(&self) -> u64 {
        self.body.file_len
    }

    /// Reads up to `len` bytes of the file (head and trailer included) from
    /// `offset`, to send it elsewhere. Blocks.
    pub fn chunk(&self, offset: u64, len: usize) -> Result<Bytes, StorageError> {
        let left = self.body.file_len.saturating_sub(offset).min(len as u64) as usize;
        let mut out = vec![0; left];
        let mut file = lock(&self.file);
        let read = file.seek(SeekFrom::Start(offset)).and_then(|_| file.read_exact(&mut out));
        read.map_err(|e| StorageError::io_at("reading a snapshot", &self.name, e))?;
        Ok(Bytes::from(out))
    }

    /// Hands the decompressed body to `consume`. Blocks.
    pub fn read<T>(&self, consume: impl FnOnce(&mut dyn Read) -> io::Result<T>) -> Result<T, StorageError> {
        let mut body = BodyReader { snapshot: self.clone(), at: 0 };
        let buffered = BufReader::with_capacity(BUFFER, &mut body);
        let read = zstd::stream::Decoder::with_buffer(buffered).and_then(|mut d| consume(&mut d));
        read.map_err(|e| StorageError::damaged(format!("snapshot {}", self.name), e.to_string()))
    }
}

struct BodyReader {
    snapshot: SnapshotFile,
    at: u64,
}

impl Read for BodyReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = out.len().min((self.snapshot.body.len - self.at) as usize);
        let mut file = lock(&self.snapshot.file);
        file.seek(SeekFrom::Start(self.snapshot.body.offset + self.at))?;
        let read = file.read(&mut out[..len])?;
        self.at += read as u64;
        Ok(read)
    }
}

/// A metrics callback: operation (`build` or `install`), duration, and file size (`None` on failure).
pub type OnSnapshot = fn(&'static str, Duration, Option<u64>);

/// The snapshots of a data directory. A cheap handle.
#[derive(Debug, Clone)]
pub struct SnapshotStore {
    files: Arc<dyn Files>,
    newest: Arc<Mutex<Option<SnapshotFile>>>,
    /// Serializes publication.
    publishing: Arc<Mutex<()>>,
    temporary: Arc<AtomicU64>,
    observer: Arc<OnceLock<OnSnapshot>>,
}

impl SnapshotStore {
    /// Finds the newest snapshot that checks out; damaged ones are reported and
    /// left alone. Unfinished files are removed. Blocks.
    pub(crate) fn open(files: Arc<dyn Files>) -> Result<(SnapshotStore, Vec<DamagedSnapshot>), StorageError> {
        let failed = |e| StorageError::io_at("listing snapshots", files.path(""), e);
        let mut ids = Vec::new();
        let mut damaged = Vec::new();
        let mut newest = None;
        for name in files.list().map_err(failed)? {
            match SnapshotId::parse(&name) {
                Some(id) => ids.push(id),
                None if name.ends_with(".tmp") => files.remove(&name).map_err(failed)?,
                None => {}
            }
        }
        ids.sort();
        for id in ids.into_iter().rev() {
            match SnapshotFile::open(&*files, id.name(), Some(id)) {
                Ok(snapshot) => {
                    newest = Some(snapshot);
                    break;
                }
                Err(e) if e.is_damage() => {
                    damaged.push(DamagedSnapshot { path: files.path(&id.name()), reason: e.to_string() });
                }
                Err(e) => return Err(e),
            }
        }
        let newest = Arc::new(Mutex::new(newest));
        let publishing = Arc::default();
        let temporary = Arc::default();
        let observer = Arc::default();
        Ok((SnapshotStore { files, newest, publishing, temporary, observer }, damaged))
    }

    /// Sets the metrics callback, which runs on the working thread. Only the first call has an effect.
    pub fn set_observer(&self, observer: OnSnapshot) {
        let _second = self.observer.set(observer);
    }

    /// The newest valid snapshot.
    pub fn newest(&self) -> Option<SnapshotFile> {
        lock(&self.newest).clone()
    }

    /// The header or read error of each stored snapshot, newest first. Blocks.
    ///
    /// # Errors
    /// The files cannot be listed.
    pub fn headers(&self) -> Result<Vec<Result<SnapshotHeader, DamagedSnapshot>>, StorageError> {
        let names = self
            .files
            .list()
            .map_err(|e| StorageError::io_at("listing snapshots", self.files.path(""), e))?;
        let mut names: Vec<String> =
            names.into_iter().filter(|name| SnapshotId::parse(name).is_some()).collect();
        names.sort_by(|a, b| b.cmp(a));
        let read = |name: String| {
            let damaged =
                |e: std::io::Error| DamagedSnapshot { path: self.files.path(&name), reason: e.to_string() };
            header(&*self.files, &name).map_err(damaged)
        };
        Ok(names.into_iter().map(read).collect())
    }

    /// Writes a snapshot on a thread of its own: `produce` streams the body. When
    /// this returns it is durable and the newest (unless a newer one exists).
    pub async fn write(
        &self,
        id: SnapshotId,
        meta: Bytes,
        produce: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Result<SnapshotFile, StorageError> {
        let store = self.clone();
        let work = move || {
            store.timed("build", || {
                let snapshot = store.write_blocking(id, &meta, produce)?;
                let bytes = snapshot.file_len();
                Ok((snapshot, bytes))
            })
        };
        blocking("quorate-snap", work).await
    }

    /// Hands `snapshot` to `load`, which takes it over, on a thread of its own; see [`SnapshotFile::read`].
    pub async fn load_with<T: Send + 'static>(
        &self,
        snapshot: SnapshotFile,
        load: impl FnOnce(&SnapshotFile) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let store = self.clone();
        let work =
            move || store.timed("install", || load(&snapshot).map(|loaded| (loaded, snapshot.file_len())));
        blocking("quorate-snap", work).await
    }

    /// Runs `work`, which also returns the file size, and notifies the observer.
    fn timed<T>(
        &self,
        op: &'static str,
        work: impl FnOnce() -> Result<(T, u64), StorageError>,
    ) -> Result<T, StorageError> {
        let started = Clock::system().monotonic();
        let done = work();
        if let Some(observer) = self.observer.get() {
            let bytes = done.as_ref().ok().map(|(_, bytes)| *bytes);
            observer(op, Clock::system().monotonic().since(started), bytes);
        }
        done.map(|(result, _)| result)
    }

    /// Reads a part of the file off the async workers; see [`SnapshotFile::chunk`].
    pub async fn chunk(
        &self,
        snapshot: SnapshotFile,
        offset: u64,
        len: usize,
    ) -> Result<Bytes, StorageError> {
        blocking("quorate-snap", move || snapshot.chunk(offset, len)).await
    }

    fn write_blocking(
        &self,
        id: SnapshotId,
        meta: &[u8],
        produce: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<SnapshotFile, StorageError> {
        let tmp = self.temporary_name();
        let written = self.files.create(&tmp).and_then(|file| fill(file, id, meta, produce));
        match written {
            Ok(()) => self.publish(&tmp, id),
            Err(e) => {
                // Report the original error. The next start removes any leftover.
                let _ = self.files.remove(&tmp);
                Err(StorageError::io_at("writing a snapshot", self.files.path(&id.name()), e))
            }
        }
    }

    /// Starts to receive a snapshot file from elsewhere. Blocks shortly.
    pub fn receive(&self) -> Result<SnapshotReceiver, StorageError> {
        let tmp = self.temporary_name();
        let file = self.files.create(&tmp);
        let file = file.map_err(|e| StorageError::io_at("receiving a snapshot", self.files.path(&tmp), e))?;
        Ok(SnapshotReceiver { store: self.clone(), file: Some(file), tmp, unsynced: 0, len: 0 })
    }

    /// Makes `snapshot` the newest one here, copying it if it belongs to another
    /// store. Blocks.
    pub fn adopt(&self, snapshot: &SnapshotFile) -> Result<(), StorageError> {
        if self.newest().is_some_and(|newest| newest.id() >= snapshot.id()) {
            return Ok(());
        }
        let mut receiver = self.receive()?;
        while receiver.received() < snapshot.file_len() {
            receiver.write(&snapshot.chunk(receiver.received(), BUFFER)?)?;
        }
        receiver.finish().map(drop)
    }

    fn temporary_name(&self) -> String {
        format!("{}.tmp", self.temporary.fetch_add(1, Ordering::Relaxed))
    }

    /// Gives a complete, synced temporary file its name, and drops old snapshots.
    fn publish(&self, tmp: &str, id: SnapshotId) -> Result<SnapshotFile, StorageError> {
        // A separate lock, so that readers of `newest` do not wait for the disk.
        let _one = lock(&self.publishing);
        let name = id.name();
        let failed = |e| StorageError::io_at("publishing a snapshot", self.files.path(&name), e);
        self.files.rename(tmp, &name).map_err(failed)?;
        self.files.sync_names().map_err(failed)?;
        let snapshot = SnapshotFile::open(&*self.files, name.clone(), Some(id))?;
        let mut newest = lock(&self.newest);
        if newest.as_ref().is_none_or(|n| n.id <= id) {
            *newest = Some(snapshot.clone());
        }
        drop(newest);
        let mut ids: Vec<_> =
            self.files.list().map_err(failed)?.iter().filter_map(|n| SnapshotId::parse(n)).collect();
        ids.sort();
        for old in ids.iter().rev().skip(KEPT) {
            self.files.remove(&old.name()).map_err(failed)?;
        }
        Ok(snapshot)
    }
}

/// A snapshot that arrives in chunks. Dropped unfinished, it leaves nothing behind.
pub struct SnapshotReceiver {
    store: SnapshotStore,
    file: Option<Box<dyn FileWriter>>,
    tmp: String,
    unsynced: u64,
    len: u64,
}

impl fmt::Debug for SnapshotReceiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReceiver")
            .field("tmp", &self.tmp)
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}

impl SnapshotReceiver {
    /// Bytes received so far.
    pub fn received(&self) -> u64 {
        self.len
    }

    /// Adds the next bytes of the file. Blocks.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), StorageError> {
        let path = self.store.files.path(&self.tmp);
        let Some(file) = &mut self.file else { return Err(StorageError::Closed) };
        let failed = |e| StorageError::io_at("receiving a snapshot", path.clone(), e);
        file.write_all(chunk).map_err(failed)?;
        self.len += chunk.len() as u64;
        self.unsynced += chunk.len() as u64;
        if self.unsynced >= SYNC_EVERY {
            file.sync().map_err(failed)?;
            self.unsynced = 0;
        }
        Ok(())
    }

    /// Checks the whole file and makes it durable and the newest snapshot. Blocks.
    pub fn finish(mut self) -> Result<SnapshotFile, StorageError> {
        let path = self.store.files.path(&self.tmp);
        let Some(mut file) = self.file.take() else { return Err(StorageError::Closed) };
        file.sync().map_err(|e| StorageError::io_at("receiving a snapshot", path, e))?;
        drop(file);
        let checked = check(&*self.store.files, &self.tmp, None);
        let snapshot = checked.and_then(|snapshot| self.store.publish(&self.tmp, snapshot.id));
        if snapshot.is_err() {
            let _ = self.store.files.remove(&self.tmp);
        }
        snapshot
    }
}

impl Drop for SnapshotReceiver {
    fn drop(&mut self) {
        if self.file.take().is_some() {
            // The next start removes any leftover.
            let _ = self.store.files.remove(&self.tmp);
        }
    }
}

/// Streams a snapshot to `out` without syncing it. Blocks.
///
/// # Errors
/// Those of `out` and `produce`.
pub fn write_snapshot(
    out: impl Write + Send + 'static,
    id: SnapshotId,
    meta: &[u8],
    produce: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    fill(Box::new(Unsynced(out)), id, meta, produce)
}

/// Adapts a writer that cannot be synced.
struct Unsynced<W>(W);

impl<W: Write> Write for Unsynced<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl<W: Write + Send> FileWriter for Unsynced<W> {
    fn sync(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Runs blocking work on a new thread called `name`.
///
/// # Errors
/// The work fails or panics, or the thread cannot be started.
pub async fn blocking<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, StorageError> {
    if cfg!(quorate_sim) {
        // Threads would make the simulation nondeterministic.
        return work();
    }
    let (reply, response) = oneshot::channel();
    let run = move || {
        // The caller may have given up; the work is done all the same.
        let _ = reply.send(work());
    };
    spawn_thread(name, run).map_err(|e| StorageError::io("starting a storage thread", e))?;
    let panicked = || StorageError::io(name, io::Error::other("the thread panicked"));
    response.await.map_err(|_| panicked())?
}
