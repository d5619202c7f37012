//! On Linux a node is an `O_PATH` descriptor, which pins an inode without opening it.
//!
//! Calls that do not accept such a descriptor go through this process's own `/proc/self/fd`. That leads to the pinned
//! inode and no further, even if it is a symlink, so replacing a name cannot redirect a call.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{self, AtFlags, Gid, Mode, OFlags, Timespec, Uid, XattrFlags};
use rustix::io::{Errno, Result, retry_on_intr};

use super::{Status, only_mtime};
use crate::entry::{ACCESS_ACL, DEFAULT_ACL, Special};

/// The `statfs` types of file systems whose files are interfaces to the kernel.
const KERNEL_FILE_SYSTEMS: &[u32] = &[
    0x0000_9fa0, // proc
    0x6265_6572, // sysfs
    0x0027_e0eb, // cgroup
    0x6367_7270, // cgroup2
    0x0000_1cd1, // devpts
    0x1980_0202, // mqueue
    0x6462_6720, // debugfs
    0x7472_6163, // tracefs
    0x7363_6673, // securityfs
    0xf97c_ff8c, // selinuxfs
    0x4341_5d53, // smackfs
    0x5a3c_69f0, // apparmorfs
    0xcafe_4a11, // bpf
    0x6165_676c, // pstore
    0xde5e_81e4, // efivarfs
    0x6265_6570, // configfs
    0x4249_4e4d, // binfmt_misc
    0x6573_5543, // fusectl
    0x6e73_6673, // nsfs
    0x6e66_7364, // nfsd
    0x6759_6969, // rpc_pipefs
    0x0765_5821, // resctrl
    0x6c6f_6f70, // binder
    0xabba_1974, // xenfs
];

#[derive(Debug)]
pub(crate) struct Node(OwnedFd);

impl Node {
    pub(crate) fn open_root(path: &Path) -> io::Result<Self> {
        let node = Self(fs::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?);
        fs::stat(node.path())
            .map_err(|error| io::Error::other(format!("cannot use /proc/self/fd: {error}; mount /proc")))?;
        Ok(node)
    }

    /// `name` is one component. Does not follow a symlink.
    pub(crate) fn open(parent: impl AsFd, name: &[u8]) -> Result<Self> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        // Without `DIRECTORY`, an automount point would look empty.
        match fs::openat(&parent, name, flags | OFlags::DIRECTORY, Mode::empty()) {
            Err(Errno::NOTDIR) => fs::openat(&parent, name, flags, Mode::empty()).map(Self),
            result => result.map(Self),
        }
    }

    pub(crate) fn from_fd(fd: OwnedFd) -> Self {
        Self(fd)
    }

    pub(crate) fn status(&self) -> Result<Status> {
        Status::of(self)
    }

    pub(crate) fn is_on_kernel_file_system(&self) -> Result<bool> {
        Ok(KERNEL_FILE_SYSTEMS.contains(&(fs::fstatfs(self)?.f_type as u32)))
    }

    /// The caller has checked that this is a regular file or a directory.
    pub(crate) fn open_for_reading(&self) -> Result<OwnedFd> {
        retry_on_intr(|| fs::open(self.path(), OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()))
    }

    /// The caller has checked that this is a regular file.
    pub(crate) fn open_for_writing(&self) -> Result<OwnedFd> {
        retry_on_intr(|| fs::open(self.path(), OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty()))
    }

    /// Removes an entry of this directory with all that it contains. `name` is one component. Follows no symlink.
    pub(crate) fn remove(&self, name: &[u8]) -> io::Result<()> {
        match fs::unlinkat(self, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(Errno::ISDIR) => {
                std::fs::remove_dir_all(Path::new(&self.path()).join(OsStr::from_bytes(name)))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn remove_xattr(&self, name: &[u8]) -> Result<()> {
        fs::removexattr(self.path(), name)
    }

    pub(crate) fn read_link(&self) -> Result<Vec<u8>> {
        Ok(fs::readlinkat(self, "", Vec::new())?.into_bytes())
    }

    pub(crate) fn create_special(&self, name: &[u8], special: Special) -> Result<()> {
        // The kernel would truncate larger numbers and create another device.
        if special.major >= 1 << 12 || special.minor >= 1 << 20 {
            return Err(Errno::INVAL);
        }
        fs::mknodat(self, name, special.file_type, Mode::empty(), fs::makedev(special.major, special.minor))
    }

    pub(crate) fn set_owner(&self, uid: Uid, gid: Gid) -> Result<()> {
        fs::chownat(self, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH)
    }

    pub(crate) fn set_mode(&self, mode: u32) -> Result<()> {
        fs::chmod(self.path(), Mode::from_raw_mode(mode))
    }

    pub(crate) fn set_mtime(&self, mtime: Timespec) -> Result<()> {
        fs::utimensat(fs::CWD, self.path(), &only_mtime(mtime), AtFlags::empty())
    }

    pub(crate) fn list_xattrs(&self, buffer: &mut [u8]) -> Result<usize> {
        fs::listxattr(self.path(), buffer)
    }

    pub(crate) fn get_xattr(&self, name: &[u8], buffer: &mut [u8]) -> Result<Option<usize>> {
        match fs::getxattr(self.path(), name, buffer) {
            Err(Errno::NODATA) => Ok(None),
            result => result.map(Some),
        }
    }

    pub(crate) fn set_xattr(&self, name: &[u8], value: &[u8]) -> Result<()> {
        fs::setxattr(self.path(), name, value, XattrFlags::empty())
    }

    pub(crate) fn remove_acls(&self, is_directory: bool) -> Result<()> {
        for name in std::iter::once(ACCESS_ACL).chain(is_directory.then_some(DEFAULT_ACL)) {
            match fs::removexattr(self.path(), name) {
                Err(Errno::NODATA | Errno::NOTSUP) => {}
                result => result?,
            }
        }
        Ok(())
    }

    fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.0.as_raw_fd())
    }
}

impl AsFd for Node {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

pub(crate) fn sync_file_system(fd: impl AsFd) -> Result<()> {
    fs::syncfs(fd)
}
