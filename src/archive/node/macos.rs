//! macOS has no `O_PATH`, so files and directories are opened, and other nodes are addressed by name.
//!
//! Symlinks are never followed, but a node can be replaced between two calls. Only the CLI runs here.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{self, AtFlags, Gid, Mode, OFlags, Timespec, Uid, XattrFlags};
use rustix::io::{Errno, Result, fcntl_dupfd_cloexec};

use super::{Status, only_mtime};
use crate::entry::Special;

const READ: OFlags = OFlags::RDONLY.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK).union(OFlags::NOCTTY);

#[derive(Debug)]
pub(crate) struct Node {
    /// The node itself, or its parent if `name` is set.
    fd: OwnedFd,
    name: Option<Vec<u8>>,
}

impl Node {
    pub(crate) fn open_root(path: &Path) -> io::Result<Self> {
        Ok(Self::from_fd(fs::open(path, READ | OFlags::DIRECTORY, Mode::empty())?))
    }

    /// `name` is one component. Does not follow a symlink.
    pub(crate) fn open(parent: impl AsFd, name: &[u8]) -> Result<Self> {
        if can_open(&Status::find(&parent, name)?.ok_or(Errno::NOENT)?) {
            return fs::openat(parent, name, READ | OFlags::NOFOLLOW, Mode::empty()).map(Self::from_fd);
        }
        Ok(Self { fd: fcntl_dupfd_cloexec(parent, 0)?, name: Some(name.to_vec()) })
    }

    pub(crate) fn from_fd(fd: OwnedFd) -> Self {
        Self { fd, name: None }
    }

    pub(crate) fn status(&self) -> Result<Status> {
        match &self.name {
            // If the name now holds a file or a directory, the parent's descriptor must not pass for it.
            Some(name) => Status::find(self, name)?.filter(|status| !can_open(status)).ok_or(Errno::NOENT),
            None => Status::of(self),
        }
    }

    pub(crate) fn is_on_kernel_file_system(&self) -> Result<bool> {
        Ok(fs::fstatfs(self)?.f_fstypename.map(|letter| letter as u8).starts_with(b"devfs\0"))
    }

    pub(crate) fn open_for_reading(&self) -> Result<OwnedFd> {
        if self.status()?.file_type.is_dir() {
            // A duplicate would share its position in the directory.
            return fs::openat(self, ".", READ, Mode::empty());
        }
        fcntl_dupfd_cloexec(self.opened()?, 0)
    }

    pub(crate) fn read_link(&self) -> Result<Vec<u8>> {
        Ok(fs::readlinkat(self, self.name.as_deref().ok_or(Errno::INVAL)?, Vec::new())?.into_bytes())
    }

    pub(crate) fn create_special(&self, _name: &[u8], _special: Special) -> Result<()> {
        Err(Errno::NOTSUP)
    }

    pub(crate) fn set_owner(&self, uid: Uid, gid: Gid) -> Result<()> {
        match self.name.as_deref() {
            Some(name) => fs::chownat(self, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW),
            None => fs::fchown(self, Some(uid), Some(gid)),
        }
    }

    pub(crate) fn set_mode(&self, mode: u32) -> Result<()> {
        fs::fchmod(self.opened()?, Mode::from_raw_mode(mode as _))
    }

    pub(crate) fn set_mtime(&self, mtime: Timespec) -> Result<()> {
        match self.name.as_deref() {
            Some(name) => fs::utimensat(self, name, &only_mtime(mtime), AtFlags::SYMLINK_NOFOLLOW),
            None => fs::futimens(self, &only_mtime(mtime)),
        }
    }

    pub(crate) fn list_xattrs(&self, buffer: &mut [u8]) -> Result<usize> {
        fs::flistxattr(self.opened()?, buffer)
    }

    pub(crate) fn get_xattr(&self, name: &[u8], buffer: &mut [u8]) -> Result<Option<usize>> {
        match fs::fgetxattr(self.opened()?, name, &mut *buffer) {
            Err(Errno::NOATTR) => Ok(None),
            // A resource fork is silently cut to the buffer.
            Ok(length) if length == buffer.len() => Err(Errno::RANGE),
            result => result.map(Some),
        }
    }

    pub(crate) fn set_xattr(&self, name: &[u8], value: &[u8]) -> Result<()> {
        fs::fsetxattr(self.opened()?, name, value, XattrFlags::empty())
    }

    /// macOS has no POSIX ACLs.
    pub(crate) fn remove_acls(&self, _is_directory: bool) -> Result<()> {
        Ok(())
    }

    fn opened(&self) -> Result<&OwnedFd> {
        if self.name.is_none() { Ok(&self.fd) } else { Err(Errno::NOTSUP) }
    }
}

impl AsFd for Node {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

fn can_open(status: &Status) -> bool {
    status.file_type.is_file() || status.file_type.is_dir()
}

/// Flushes the drive's cache, which `fsync` does not. Each file needs its own `fsync` first.
pub(crate) fn sync_file_system(fd: impl AsFd) -> Result<()> {
    match fs::fcntl_fullfsync(fd) {
        Err(Errno::NOTSUP | Errno::INVAL | Errno::NOTTY) => Ok(()),
        result => result,
    }
}
