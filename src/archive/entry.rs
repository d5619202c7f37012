//! An archive entry, independent of its encoding.

use std::collections::BTreeMap;
use std::ops::Range;

use rustix::fs::{FileType, Timespec};

pub(crate) const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
pub(crate) const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";
const SELINUX_LABEL: &[u8] = b"security.selinux";

pub(crate) type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

/// Whether an extended attribute is copied. An SELinux label belongs to the policy of the host. Apart from POSIX ACLs, a
/// `system` attribute such as `system.nfs4_acl` exists on only one kind of file system, which lists it for every file.
pub(crate) fn is_portable(key: &[u8]) -> bool {
    let is_of_file_system = key.starts_with(b"system.") && key != ACCESS_ACL && key != DEFAULT_ACL;
    key != SELINUX_LABEL && !is_of_file_system
}

pub(crate) struct Entry {
    pub(crate) name: Vec<u8>,
    pub(crate) kind: Kind,
    pub(crate) attributes: Attributes,
}

pub(crate) enum Kind {
    File(Layout),
    Directory,
    Symlink(Vec<u8>),
    HardLink(Vec<u8>),
    Special(Special),
}

/// A FIFO or a device.
#[derive(Clone, Copy)]
pub(crate) struct Special {
    pub(crate) file_type: FileType,
    pub(crate) major: u32,
    pub(crate) minor: u32,
}

pub(crate) struct Attributes {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) mode: u32,
    pub(crate) mtime: Timespec,
    pub(crate) xattrs: Xattrs,
    /// The keys of pax records that hold an attribute in a form that cannot be applied.
    pub(crate) unsupported: Vec<Vec<u8>>,
}

/// Where a regular file has data. The rest of it is holes.
pub(crate) struct Layout {
    pub(crate) size: u64,
    /// Ascending, disjoint and within `size`.
    pub(crate) extents: Vec<Range<u64>>,
}

impl Layout {
    pub(crate) fn dense(size: u64) -> Self {
        Self { size, extents: std::iter::once(0..size).collect() }
    }

    pub(crate) fn data_size(&self) -> u64 {
        self.extents.iter().map(|extent| extent.end - extent.start).sum()
    }

    pub(crate) fn is_sparse(&self) -> bool {
        self.data_size() < self.size
    }

    /// The offsets and lengths of the data, in pieces of at most `limit` bytes.
    pub(crate) fn chunks(&self, limit: usize) -> impl Iterator<Item = (u64, usize)> {
        self.extents.iter().flat_map(move |extent| {
            let offsets = extent.clone().step_by(limit);
            offsets.map(move |offset| (offset, (extent.end - offset).min(limit as u64) as usize))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_of_the_host_or_the_file_system_are_not_copied() {
        for key in ["security.selinux", "system.nfs4_acl", "system.cifs_acl"] {
            assert!(!is_portable(key.as_bytes()), "{key}");
        }
        for key in ["user.a", "security.capability", "system.posix_acl_access", "system.posix_acl_default"] {
            assert!(is_portable(key.as_bytes()), "{key}");
        }
    }
}
