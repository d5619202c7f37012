//! An archive entry, independent of its encoding.

use std::collections::BTreeMap;
use std::ops::Range;

use rustix::fs::{FileType, Timespec};

pub(crate) const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
pub(crate) const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";
/// Never copied: the label belongs to the policy of the host.
pub(crate) const SELINUX_LABEL: &[u8] = b"security.selinux";

pub(crate) type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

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
