//! Mounts the disk through FUSE. Files use direct I/O, because the page cache would survive a simulated power loss.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, InitFlags, KernelConfig, LockOwner, Mode, MountOption, OpenFlags, Owner, RenameFlags, ReplyAttr,
    ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite,
    Request, SecurityContext, SetAttr, WriteFlags,
};
use quorate_base::Rng;
use quorate_base::sync::lock;

use super::{Content, Contents, DiskFaults, Node, Refusal};

/// Disables the kernel's attribute cache: contents change without its knowledge.
const FORGET: Duration = Duration::ZERO;
/// Reported size, in blocks.
const BLOCKS: u64 = 1 << 28;
/// Bytes of a block.
const BLOCK: u32 = 4096;

#[derive(Debug)]
struct Shared {
    platter: Mutex<Contents>,
    /// Wakes threads that wait for a slow sync.
    trouble: Condvar,
}

/// A mounted disk. Dropping it unmounts it.
#[derive(Debug)]
pub struct Disk {
    shared: Arc<Shared>,
    _session: BackgroundSession,
}

impl Disk {
    /// Creates the directory `at` and mounts an empty disk on it.
    ///
    /// # Errors
    /// FUSE is unavailable or not permitted.
    pub fn mount(at: &Path) -> Result<Self> {
        std::fs::create_dir_all(at)?;
        let shared = Arc::new(Shared { platter: Mutex::new(Contents::new()), trouble: Condvar::new() });
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("chaos".to_owned())];
        let session = fuser::spawn_mount(FuseDisk(Arc::clone(&shared)), at, &config).with_context(|| {
            format!("cannot mount a disk at {}: root and /dev/fuse are required", at.display())
        })?;
        Ok(Self { shared, _session: session })
    }

    /// Simulates a power loss. Kill the disk's users first.
    pub fn lose_power(&self, rng: &mut Rng) {
        lock(&self.shared.platter).lose_power(rng);
    }

    /// From now on every sync fails.
    pub fn fail_syncs(&self) {
        self.set(DiskFaults { syncs_fail: true, ..DiskFaults::default() });
    }

    /// From now on nothing can grow.
    pub fn fill(&self) {
        self.set(DiskFaults { full: true, ..DiskFaults::default() });
    }

    /// Number of operations that failed for lack of space since it was filled.
    pub fn refused(&self) -> u64 {
        lock(&self.shared.platter).refused
    }

    /// Delays every later sync.
    pub fn slow_down(&self, delay: Duration) {
        self.set(DiskFaults { delay, ..DiskFaults::default() });
    }

    /// Clears all faults.
    pub fn heal(&self) {
        self.set(DiskFaults::default());
    }

    fn set(&self, trouble: DiskFaults) {
        let mut platter = lock(&self.shared.platter);
        platter.trouble = trouble;
        platter.refused = 0;
        drop(platter);
        self.shared.trouble.notify_all();
    }
}

struct FuseDisk(Arc<Shared>);

impl From<Refusal> for Errno {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Missing => Self::ENOENT,
            Refusal::Exists => Self::EEXIST,
            Refusal::NotEmpty => Self::ENOTEMPTY,
            Refusal::Full => Self::ENOSPC,
            Refusal::Broken => Self::EIO,
        }
    }
}

impl Contents {
    fn attributes(&self, id: u64) -> Result<FileAttr, Refusal> {
        let (kind, size, perm) = match self.nodes.get(&id) {
            Some(Node::Directory(_)) => (FileType::Directory, 0, 0o755),
            Some(Node::File(content)) => (FileType::RegularFile, content.live.len() as u64, 0o644),
            None => return Err(Refusal::Missing),
        };
        let then = SystemTime::UNIX_EPOCH;
        Ok(FileAttr {
            ino: INodeNo(id),
            size,
            blocks: size.div_ceil(512),
            atime: then,
            mtime: then,
            ctime: then,
            crtime: then,
            kind,
            perm,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: BLOCK,
            flags: 0,
        })
    }
}

impl FuseDisk {
    /// Runs a closure on the disk's contents.
    fn with<T>(&self, work: impl FnOnce(&mut Contents) -> Result<T, Refusal>) -> Result<T, Errno> {
        let mut platter = lock(&self.0.platter);
        let done = work(&mut platter);
        platter.refused += u64::from(matches!(done, Err(Refusal::Full)));
        done.map_err(Errno::from)
    }

    fn entry(&self, work: impl FnOnce(&mut Contents) -> Result<u64, Refusal>, reply: ReplyEntry) {
        match self.with(|disk| work(disk).and_then(|id| disk.attributes(id))) {
            Ok(attributes) => reply.entry(&FORGET, &attributes, Generation(0)),
            Err(error) => reply.error(error),
        }
    }

    fn done(&self, work: impl FnOnce(&mut Contents) -> Result<(), Refusal>, reply: ReplyEmpty) {
        match self.with(work) {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error),
        }
    }

    /// Waits for the sync delay, or until the fault is cleared.
    fn be_slow(&self) {
        let platter = lock(&self.0.platter);
        let delay = platter.trouble.delay;
        if !delay.is_zero() {
            let slow = |disk: &mut Contents| disk.trouble.delay == delay;
            let waited = self.0.trouble.wait_timeout_while(platter, delay, slow);
            drop(waited.unwrap_or_else(PoisonError::into_inner));
        }
    }
}

impl Filesystem for FuseDisk {
    /// Etcd reads its store through a mapping.
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let mapped = config.add_capabilities(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP);
        mapped.map_err(|_| {
            io::Error::new(io::ErrorKind::Unsupported, "this kernel does not support mmap with direct I/O")
        })
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(|disk| disk.find(parent.0, name), reply);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.with(|disk| disk.attributes(ino.0)) {
            Ok(attributes) => reply.attr(&FORGET, &attributes),
            Err(error) => reply.error(error),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let changed = self.with(|disk| {
            changes.size.map_or(Ok(()), |size| disk.resize(ino.0, size))?;
            disk.attributes(ino.0)
        });
        match changed {
            Ok(attributes) => reply.attr(&FORGET, &attributes),
            Err(error) => reply.error(error),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.entry(|disk| disk.add(parent.0, name, Node::Directory(BTreeMap::new())), reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.done(|disk| disk.remove(parent.0, name), reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.done(|disk| disk.remove(parent.0, name), reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        _: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        self.done(|disk| disk.rename((parent.0, name), (newparent.0, newname)), reply);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let made = self.with(|disk| {
            let id = disk.add(parent.0, name, Node::File(Content::default()))?;
            disk.attributes(id)
        });
        match made {
            Ok(attributes) => {
                let handle = FileHandle(0);
                let flags = FopenFlags::FOPEN_DIRECT_IO;
                reply.created(&FORGET, &attributes, Generation(0), handle, flags);
            }
            Err(error) => reply.error(error),
        }
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.with(|disk| disk.read(ino.0, offset, size).map(<[u8]>::to_vec)) {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(error),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match self.with(|disk| disk.write(ino.0, offset, data)) {
            // The kernel sends far less than that at once.
            Ok(()) => reply.written(u32::try_from(data.len()).unwrap_or(u32::MAX)),
            Err(error) => reply.error(error),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.be_slow();
        self.done(|disk| disk.sync(ino.0), reply);
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        reply.ok();
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let listed = self.with(|disk| {
            let names: Vec<_> = disk.directory(ino.0)?.iter().map(|(name, id)| (name.clone(), *id)).collect();
            names
                .into_iter()
                .map(|(name, id)| Ok((name, disk.attributes(id)?)))
                .collect::<Result<Vec<_>, _>>()
        });
        let listed = match listed {
            Ok(listed) => listed,
            Err(error) => return reply.error(error),
        };
        for (next, (name, attributes)) in
            (1..).zip(listed).skip(usize::try_from(offset).unwrap_or(usize::MAX))
        {
            if reply.add(attributes.ino, next, attributes.kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        reply.statfs(BLOCKS, BLOCKS, BLOCKS, BLOCKS, BLOCKS, BLOCK, 255, BLOCK);
    }
}
