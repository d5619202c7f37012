//! Opening a data directory: ownership, locking and quarantine.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_base::{Rng, durable};

use crate::backend::Backend;
use crate::files::{Directory, Files};
use crate::header::{self, DATA_VERSION, HEADER, Header, HeaderStore};
use crate::log::{LogOptions, LogStore};
use crate::memory::{MemoryClaim, MemoryDisk};
use crate::recover::{Recovered, check_owner, recover};
use crate::reserve::{RESERVE, Reserve};
use crate::rollback::{Rollback, RollbackStore};
use crate::snapshot::{DamagedSnapshot, SnapshotStore};
use crate::{StorageError, fsync, journaled, staged};

pub(crate) const LOCK: &str = "lock";
pub(crate) const LOG: &str = "log";
pub(crate) const SNAPSHOTS: &str = "images";
pub(crate) const QUARANTINE: &str = "quarantine";
/// sled's page cache: the log's tail is in memory anyway.
pub(crate) const SLED_CACHE_BYTES: u64 = 16 << 20;

/// Why a data directory can't be used. Each message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has it open.
    #[error(
        "data directory {} is in use{}; stop that process or choose another --data-dir",
        path.display(),
        pid.map(|p| format!(" by process {p}")).unwrap_or_default()
    )]
    Locked {
        /// The directory.
        path: PathBuf,
        /// The process that holds the lock, if it left its id.
        pid: Option<u32>,
    },
    /// It belongs to another manager.
    #[error(
        "data directory {} belongs to manager {found:?}, this is {expected:?}; correct the name or the --data-dir",
        path.display()
    )]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The owner's name.
        found: String,
        /// This manager's name.
        expected: String,
    },
    /// It was written by another version.
    #[error(
        "data directory {} has data version {found}, this build reads {DATA_VERSION}; start the version that wrote it",
        path.display()
    )]
    OtherVersion {
        /// The directory.
        path: PathBuf,
        /// The version found.
        found: u32,
    },
    /// It holds files but no header.
    #[error(
        "{} is not a Quorate data directory: it has no {HEADER:?} file; a new manager needs an empty \
         directory",
        path.display()
    )]
    NotOurs {
        /// The directory.
        path: PathBuf,
    },
    /// A replacement store is committed but not yet in place.
    #[error(
        "a recovery or restore of data directory {} was interrupted at its very end: start the manager, which finishes it",
        path.display()
    )]
    Unfinished {
        /// The directory.
        path: PathBuf,
    },
    /// It must be empty, and holds something.
    #[error(
        "data directory {} is not empty: nothing in it was changed; move what is there away, or choose another one",
        path.display()
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// Its cluster was recovered without it.
    #[error(
        "the cluster of data directory {} was recovered without it, in epoch {by}, so its data from \
         epoch {epoch} is obsolete. Move the directory away, keep it until you are sure that no data is \
         missing, and start again to rejoin",
        path.display()
    )]
    Retired {
        /// The directory.
        path: PathBuf,
        /// Its epoch.
        epoch: u64,
        /// The epoch that the cluster was recovered in.
        by: u64,
    },
    /// Its header is unreadable, so that its owner is unknown.
    #[error(
        "the header of data directory {} is damaged: {reason}; move the directory away and start again: \
         the manager then rejoins with an empty store",
        path.display()
    )]
    DamagedHeader {
        /// The directory.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// A system call or the store failed; trying again may help.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl OpenError {
    /// Whether the device ran out of space.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, OpenError::Storage(error) if error.is_disk_full())
    }
}

/// A store that was moved aside, because it would not open or was rolled back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quarantined {
    /// Where its files are now.
    pub path: PathBuf,
    /// What was wrong with it.
    pub reason: String,
    /// The Raft id that must never be used again.
    pub raft_id: u64,
}

/// A manager's durable state.
#[derive(Debug, Clone)]
pub struct Storage {
    /// Log, vote and metadata.
    pub log: LogStore,
    /// Whole-state snapshots.
    pub snapshots: SnapshotStore,
    /// The directory's header.
    pub header: HeaderStore,
    /// What shows that this or another manager was rolled back.
    pub rollback: RollbackStore,
    _owner: Arc<Owner>,
}

/// Held while the storage is in use.
#[derive(Debug)]
enum Owner {
    Directory { _lock: File },
    Memory { _claim: MemoryClaim },
}

/// An open store and the results of its recovery.
#[derive(Debug)]
pub struct Opened {
    /// The store.
    pub storage: Storage,
    /// What the log held.
    pub recovered: Recovered,
    /// Snapshots that were skipped.
    pub damaged_snapshots: Vec<DamagedSnapshot>,
    /// Set if the old store was moved aside, and this one is new and empty.
    pub quarantined: Option<Quarantined>,
    /// Set if an earlier store was rolled back, and the manager has not rejoined since.
    pub rolled_back: Option<Rollback>,
}

impl Storage {
    /// Opens the data directory of manager `node`, or makes one in an empty or
    /// missing directory. Draws the Raft id of a new store from `rng`. Blocks.
    ///
    /// A store that is damaged or was rolled back is moved to `quarantine/` and replaced by an
    /// empty one with a new Raft id: starting empty under the old id would
    /// forget votes.
    pub fn open(path: &Path, node: &str, options: LogOptions, rng: &mut Rng) -> Result<Opened, OpenError> {
        let reserve = Reserve::new(path, options.reserve_bytes, options.on_reserve_used);
        // An attempt that fails leaves what a crash at that point would.
        let attempt = || Storage::try_open(path, node, &options, &reserve, rng);
        let opened = reserve.lend(attempt, OpenError::is_disk_full)?;
        reserve.refill();
        Ok(opened)
    }

    fn try_open(
        path: &Path,
        node: &str,
        options: &LogOptions,
        reserve: &Reserve,
        rng: &mut Rng,
    ) -> Result<Opened, OpenError> {
        let at = |what| move |e| StorageError::io_at(what, path, e);
        let root = Directory::create(path).map_err(at("creating the data directory"))?;
        let root: Arc<dyn Files> = Arc::new(root.with_reserve(reserve.clone()));
        let lock = lock_directory(path)?;
        staged::complete(path)?;
        let stored = header::read(&*root).map_err(at("reading the header of the data directory"))?;
        let header = match stored {
            Some(bytes) => owned(path, node, &bytes)?,
            None => first_header(path, node, rng)?,
        };
        let rollback = RollbackStore::new(root.clone());
        let found = rollback.recorded()?.filter(|found| found.raft_id == header.raft_id);
        let header = HeaderStore::new(root, header);
        let reason = found.map(|found| format!("it was rolled back: {}", found.reason));
        let set_aside = reason.map(|reason| quarantine(path, &header, reason, rng)).transpose()?;
        let (parts, quarantined) = match open_parts(path, &header, options, reserve) {
            Ok(parts) => (parts, set_aside),
            Err(e) if e.is_damage() => {
                let quarantined = quarantine(path, &header, e.to_string(), rng)?;
                (open_parts(path, &header, options, reserve)?, Some(quarantined))
            }
            Err(e) => return Err(e.into()),
        };
        make_private(path)?;
        let owner = Owner::Directory { _lock: lock };
        parts.into_opened(header, rollback, quarantined, owner)
    }

    /// Opens a memory disk the same way; a damaged store is an error here, and a rolled-back one is not kept.
    /// Blocks while flushes are held.
    pub fn open_memory(
        disk: &MemoryDisk,
        node: &str,
        options: LogOptions,
        rng: &mut Rng,
    ) -> Result<Opened, OpenError> {
        let path = Path::new("memory:/");
        let claim = disk.claim().ok_or(OpenError::Locked { path: path.to_owned(), pid: None })?;
        let root = claim.directory("");
        let at = |e| StorageError::io_at("reading the header of the data directory", path, e);
        let header = match header::read(&*root).map_err(at)? {
            Some(bytes) => owned(path, node, &bytes)?,
            None => new_header(node, rng),
        };
        let rollback = RollbackStore::new(root.clone());
        let is_rolled_back = rollback.recorded()?.is_some_and(|found| found.raft_id == header.raft_id);
        let header = HeaderStore::new(root, header);
        if is_rolled_back {
            claim.discard("images/");
            start_over(&header, rng)?;
        }
        let mut backend = claim.backend();
        // What a killed process left unflushed counts as stored from now on.
        backend.sync().map_err(|e| StorageError::io_at("flushing the log store", path, e))?;
        let parts = Parts::start(backend, claim.directory("images/"), &header, options)?;
        parts.into_opened(header, rollback, None, Owner::Memory { _claim: claim })
    }

    /// Finishes what is queued and closes the log. The directory is free for
    /// another owner once all clones are dropped.
    pub async fn close(self) {
        self.log.clone().close().await;
    }
}

struct Parts {
    log: LogStore,
    recovered: Recovered,
    snapshots: SnapshotStore,
    damaged: Vec<DamagedSnapshot>,
}

impl Parts {
    fn start(
        mut backend: Box<dyn Backend>,
        snapshots: Arc<dyn Files>,
        header: &HeaderStore,
        options: LogOptions,
    ) -> Result<Parts, StorageError> {
        let (snapshots, damaged) = SnapshotStore::open(snapshots)?;
        let owner = header.get();
        check_owner(&mut *backend, owner.raft_id, !owner.ready)?;
        if !owner.ready {
            header.write(Header { ready: true, ..owner })?;
        }
        let recovered = recover(&mut *backend)?;
        covers_the_log(&snapshots, &recovered, &damaged)?;
        let log = LogStore::start(backend, &recovered, options)?;
        Ok(Parts { log, recovered, snapshots, damaged })
    }

    fn into_opened(
        self,
        header: HeaderStore,
        rollback: RollbackStore,
        quarantined: Option<Quarantined>,
        owner: Owner,
    ) -> Result<Opened, OpenError> {
        let rolled_back = rollback.recorded()?;
        let storage =
            Storage { log: self.log, snapshots: self.snapshots, header, rollback, _owner: Arc::new(owner) };
        Ok(Opened {
            storage,
            recovered: self.recovered,
            damaged_snapshots: self.damaged,
            quarantined,
            rolled_back,
        })
    }
}

/// The newest snapshot has to reach the start of the log: what lies between them
/// would be lost.
fn covers_the_log(
    snapshots: &SnapshotStore,
    recovered: &Recovered,
    damaged: &[DamagedSnapshot],
) -> Result<(), StorageError> {
    let next = snapshots.newest().map_or(0, |i| i.id().index + 1);
    let start = recovered.start;
    if next >= start {
        return Ok(());
    }
    let skipped: Vec<_> = damaged.iter().map(|d| d.reason.clone()).collect();
    let skipped = if skipped.is_empty() { "no snapshot exists".to_owned() } else { skipped.join("; ") };
    Err(StorageError::damaged(
        "the set of snapshots",
        format!("the log begins at index {start} but the newest valid snapshot ends at {next}: {skipped}"),
    ))
}

/// Closes a data directory to other users. If another user owns it, such as the root of a mounted volume, closes the
/// subdirectories that hold the data instead.
pub(crate) fn make_private(path: &Path) -> Result<(), StorageError> {
    let close = |dir: &Path| {
        let mode = fs::metadata(dir)?.permissions().mode();
        if mode & 0o077 == 0 {
            Ok(())
        } else {
            fs::set_permissions(dir, Permissions::from_mode(mode & !0o077))
        }
    };
    let denied = |e: &io::Error| e.kind() == io::ErrorKind::PermissionDenied;
    let closed = match close(path) {
        Err(e) if denied(&e) => {
            let parts = [LOG, SNAPSHOTS, QUARANTINE].map(|part| path.join(part));
            let failures = parts.iter().filter(|part| part.exists()).filter_map(|part| close(part).err());
            failures.filter(|e| !denied(e)).try_for_each(Err)
        }
        closed => closed,
    };
    closed.map_err(|e| StorageError::io_at("making the data directory private", path, e))
}

/// Takes the directory's lock and leaves this process's id in it.
pub(crate) fn lock_directory(path: &Path) -> Result<File, OpenError> {
    let lock = path.join(LOCK);
    let failed = |e| StorageError::io_at("locking the data directory", &lock, e);
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&lock).map_err(failed)?;
    claim(path, &mut file)?;
    let written =
        file.set_len(0).and_then(|()| file.rewind()).and_then(|()| writeln!(file, "{}", std::process::id()));
    match written {
        // The id only serves a message.
        Err(error) if !crate::reserve::is_full(&error) => Err(failed(error).into()),
        _ => Ok(file),
    }
}

/// Locks the directory by its open lock file, and writes nothing.
pub(crate) fn claim(path: &Path, lock: &mut File) -> Result<(), OpenError> {
    match lock.try_lock() {
        Ok(()) => Ok(()),
        Err(TryLockError::WouldBlock) => {
            let mut pid = String::new();
            // Only for the message: an unreadable id is left out of it.
            let _ = lock.read_to_string(&mut pid);
            Err(OpenError::Locked { path: path.to_owned(), pid: pid.trim().parse().ok() })
        }
        Err(TryLockError::Error(e)) => {
            Err(StorageError::io_at("locking the data directory", path.join(LOCK), e).into())
        }
    }
}

/// A header that this build can read.
pub(crate) fn readable(path: &Path, bytes: &[u8]) -> Result<Header, OpenError> {
    let path = path.to_owned();
    match Header::decode(bytes) {
        Ok(header) if header.version == DATA_VERSION => Ok(header),
        Ok(header) => Err(OpenError::OtherVersion { path, found: header.version }),
        Err(reason) => Err(OpenError::DamagedHeader { path, reason }),
    }
}

fn owned(path: &Path, node: &str, bytes: &[u8]) -> Result<Header, OpenError> {
    let header = readable(path, bytes)?;
    let path = path.to_owned();
    if header.node != node {
        return Err(OpenError::OtherNode { path, found: header.node, expected: node.to_owned() });
    }
    match header.retired {
        Some(by) => Err(OpenError::Retired { path, epoch: header.epoch, by }),
        None => Ok(header),
    }
}

fn new_header(node: &str, rng: &mut Rng) -> Header {
    let raft_id = rng.next_u64().max(1);
    let node = node.to_owned();
    Header { version: DATA_VERSION, node, raft_id, cluster: None, epoch: 0, ready: false, retired: None }
}

fn first_header(path: &Path, node: &str, rng: &mut Rng) -> Result<Header, OpenError> {
    if !is_empty(path)? {
        return Err(OpenError::NotOurs { path: path.to_owned() });
    }
    Ok(new_header(node, rng))
}

/// Whether a directory contains nothing worth keeping.
pub(crate) fn is_empty(path: &Path) -> Result<bool, StorageError> {
    // A node's identity outlives its store. The last two are what an interrupted first start or restore leaves behind.
    const HARMLESS: [&str; 6] = [LOCK, RESERVE, "lost+found", "tls", "header.tmp", staged::STAGING];
    let failed = |e| StorageError::io_at("listing the data directory", path, e);
    for entry in fs::read_dir(path).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if !HARMLESS.iter().any(|harmless| name == *harmless) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Opens or creates log and snapshots.
fn open_parts(
    path: &Path,
    header: &HeaderStore,
    options: &LogOptions,
    reserve: &Reserve,
) -> Result<Parts, StorageError> {
    let log_dir = path.join(LOG);
    let ready = header.get().ready;
    if ready && !log_dir.join("db").exists() {
        return Err(StorageError::damaged("the log store", "it is missing"));
    }
    if !ready {
        // Nothing was ever acknowledged from it: a start that was interrupted.
        header.write(header.get())?;
        let removed = if log_dir.exists() { fs::remove_dir_all(&log_dir) } else { Ok(()) };
        removed.map_err(|e| StorageError::io_at("clearing an unfinished log store", &log_dir, e))?;
    }
    let snapshots = Directory::create(&path.join(SNAPSHOTS)).map(|dir| dir.with_reserve(reserve.clone()));
    let snapshots = snapshots
        .map_err(|e| StorageError::io_at("creating the snapshot directory", path.join(SNAPSHOTS), e))?;
    let backend = journaled::open(&log_dir, SLED_CACHE_BYTES, reserve)?;
    Parts::start(Box::new(backend), Arc::new(snapshots), header, options.clone())
}

/// Moves log and snapshots aside and starts over under a new Raft id. The cluster
/// is kept: this manager rejoins it and never forms another.
fn quarantine(
    path: &Path,
    header: &HeaderStore,
    reason: String,
    rng: &mut Rng,
) -> Result<Quarantined, StorageError> {
    let old = header.get();
    let name = |n: u32| path.join(QUARANTINE).join(format!("{:016x}-{n}", old.raft_id));
    let place = (0..).map(name).find(|p| !p.exists()).unwrap_or_else(|| name(0));
    let moved = || -> io::Result<()> {
        fs::create_dir_all(&place)?;
        // Copy the header first: inspection and recovery need it.
        fs::copy(path.join(HEADER), place.join(HEADER))?;
        fs::write(place.join("reason"), &reason)?;
        fsync::tree(&place)?;
        durable::sync_directory(&path.join(QUARANTINE))?;
        for part in [LOG, SNAPSHOTS] {
            match fs::rename(path.join(part), place.join(part)) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                _ => {}
            }
        }
        durable::sync_directory(&place)?;
        durable::sync_directory(path)
    };
    moved().map_err(|e| StorageError::io_at("moving the store aside", &place, e))?;
    start_over(header, rng)?;
    Ok(Quarantined { path: place, reason, raft_id: old.raft_id })
}

/// Gives a directory whose log and snapshots are gone a new Raft id.
fn start_over(header: &HeaderStore, rng: &mut Rng) -> Result<(), StorageError> {
    let old = header.get();
    let raft_id = new_header(&old.node, rng).raft_id;
    header.write(Header { raft_id, ready: false, ..old })
}
