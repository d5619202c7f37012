//! Makes an extraction durable.
//!
//! `syncfs` also waits for the writes of every other process, and `fsync` costs a commit for each file. So a small copy
//! syncs its own files, and a large one each file system that it wrote to.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs;
use rustix::io::{Errno, fcntl_dupfd_cloexec};

use super::session::Operation;
use crate::error::{Context, Result};
use crate::node::{Status, sync_file_system};

const MAX_SINGLE_SYNCS: usize = 32;
const HAS_SYNCFS: bool = cfg!(target_os = "linux");

pub(super) struct Durability {
    single_syncs_left: usize,
    /// A descriptor on each device that is still to be synced.
    file_systems: BTreeMap<u64, OwnedFd>,
    needs_global_sync: bool,
}

impl Durability {
    pub(super) fn new(operation: Operation) -> Self {
        let syncs_singly = HAS_SYNCFS && operation == Operation::Unpack;
        let single_syncs_left = if syncs_singly { MAX_SINGLE_SYNCS } else { 0 };
        Self { single_syncs_left, file_systems: BTreeMap::new(), needs_global_sync: false }
    }

    /// The file is durable once [`Durability::finish`] has succeeded.
    pub(super) fn add(&mut self, fd: impl AsFd) -> Result<(), Errno> {
        if self.single_syncs_left > 0 {
            self.single_syncs_left -= 1;
            return fs::fsync(fd);
        }
        let (device, _) = Status::of(&fd)?.id;
        if let Entry::Vacant(slot) = self.file_systems.entry(device) {
            slot.insert(fcntl_dupfd_cloexec(&fd, 0)?);
        }
        if HAS_SYNCFS { Ok(()) } else { fs::fsync(fd) }
    }

    pub(super) fn add_directory(&mut self, opened: Result<OwnedFd, Errno>, path: &[u8]) -> Result<()> {
        match opened.and_then(|fd| self.add(fd)) {
            // The directory is writable but not readable.
            Err(Errno::ACCESS) => self.needs_global_sync = true,
            // Some file systems have nothing to sync for a directory.
            Err(Errno::INVAL | Errno::NOTSUP) => {}
            result => result.context("sync", path)?,
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<()> {
        if self.needs_global_sync {
            fs::sync();
        }
        self.file_systems.values().try_for_each(sync_file_system).context("sync", b".")
    }
}

pub(super) fn sync_now(fd: impl AsFd) -> Result<(), Errno> {
    fs::fsync(&fd)?;
    if HAS_SYNCFS { Ok(()) } else { sync_file_system(fd) }
}
