//! Handles to files of any type, and all that differs between platforms.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod macos;

use std::os::fd::AsFd;

#[cfg(target_os = "linux")]
pub(crate) use linux::{Node, sync_file_system};
#[cfg(not(target_os = "linux"))]
pub(crate) use macos::{Node, sync_file_system};
use rustix::fs::{self, AtFlags, FileType, Stat, Timespec, Timestamps};
use rustix::io::{Errno, Result};

/// A device number and an inode number.
pub(crate) type InodeId = (u64, u64);

/// The result of `stat`, with the same types on every platform.
#[derive(Clone, Copy)]
pub(crate) struct Status {
    pub(crate) id: InodeId,
    pub(crate) file_type: FileType,
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) links: u64,
    pub(crate) device: fs::Dev,
    pub(crate) size: u64,
    pub(crate) mtime: Timespec,
    pub(crate) ctime: Timespec,
}

/// Differs after any change to an inode.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Version(u64, Timespec, Timespec);

impl Status {
    pub(crate) fn of(fd: impl AsFd) -> Result<Self> {
        fs::fstat(fd).map(Self::new)
    }

    /// Does not follow a symlink.
    pub(crate) fn find(parent: impl AsFd, name: &[u8]) -> Result<Option<Self>> {
        match fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => Ok(None),
            result => result.map(Self::new).map(Some),
        }
    }

    pub(crate) fn version(&self) -> Version {
        Version(self.size, self.mtime, self.ctime)
    }

    fn new(stat: Stat) -> Self {
        Self {
            id: (stat.st_dev as _, stat.st_ino as _),
            file_type: FileType::from_raw_mode(stat.st_mode),
            mode: (stat.st_mode & 0o7777) as _,
            uid: stat.st_uid,
            gid: stat.st_gid,
            links: stat.st_nlink as _,
            device: stat.st_rdev as _,
            size: stat.st_size as _,
            mtime: Timespec { tv_sec: stat.st_mtime as _, tv_nsec: stat.st_mtime_nsec as _ },
            ctime: Timespec { tv_sec: stat.st_ctime as _, tv_nsec: stat.st_ctime_nsec as _ },
        }
    }
}

fn only_mtime(mtime: Timespec) -> Timestamps {
    Timestamps { last_access: Timespec { tv_sec: 0, tv_nsec: fs::UTIME_OMIT }, last_modification: mtime }
}
