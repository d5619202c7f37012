//! Reads an inode's metadata into an entry, and writes it back.

use rustix::fs::{Gid, Timespec, Uid};
use rustix::io::Errno;

use super::record::{Entry, Xattr};
use crate::entry::is_portable;
use crate::error::{Context, Error, Result, quote};
use crate::node::{Node, Status};
use crate::pack::xattrs;
use crate::summary::Report;

const PERMISSIONS: u32 = 0o7777;

/// Everything but the name and the stamp.
pub(super) fn read(node: &Node, status: &Status, path: &[u8], buffer: &mut [u8]) -> Result<Entry> {
    let file_type = status.file_type;
    let xattrs = xattrs::read(node, path, buffer, &mut Report::default())?;
    let is_device = file_type.is_block_device() || file_type.is_char_device();
    Ok(Entry {
        mode: file_type.as_raw_mode() | status.mode,
        uid: status.uid,
        gid: status.gid,
        mtime_seconds: status.mtime.tv_sec,
        mtime_nanos: status.mtime.tv_nsec as u32,
        xattrs: xattrs.into_iter().map(|(name, value)| Xattr { name, value }).collect(),
        size: if file_type.is_file() { status.size } else { 0 },
        target: if file_type.is_symlink() { node.read_link().context("read", path)? } else { Vec::new() },
        device: if is_device { status.device } else { 0 },
        ..Entry::default()
    })
}

/// Changes only what differs, because any change makes the next scan read the file again.
pub(super) fn write(node: &Node, entry: &Entry, path: &[u8], buffer: &mut [u8]) -> Result<()> {
    let before = node.status().context("inspect", path)?;
    // First, because a change of owner clears setuid and capabilities.
    if (before.uid, before.gid) != (entry.uid, entry.gid) {
        // To the kernel, this value means "unchanged".
        if entry.uid == u32::MAX || entry.gid == u32::MAX {
            return Err(Error::system("set the owner of", path, Errno::INVAL));
        }
        node.set_owner(Uid::from_raw(entry.uid), Gid::from_raw(entry.gid))
            .context("set the owner of", path)?;
    }

    let mut found = xattrs::read(node, path, buffer, &mut Report::default())?;
    for Xattr { name, value } in &entry.xattrs {
        // A patch must not set what belongs to this host's policy or file system.
        if is_portable(name) && found.remove(name).as_ref() != Some(value) {
            node.set_xattr(name, value).context(&format!("set the attribute {} of", quote(name)), path)?;
        }
    }
    // This includes an ACL that a new file has inherited.
    for name in found.keys() {
        node.remove_xattr(name).context("remove an attribute of", path)?;
    }

    let now = node.status().context("inspect", path)?;
    if !now.file_type.is_symlink() && now.mode != entry.mode & PERMISSIONS {
        node.set_mode(entry.mode & PERMISSIONS).context("set the mode of", path)?;
    }
    let mtime = Timespec { tv_sec: entry.mtime_seconds, tv_nsec: entry.mtime_nanos.into() };
    if now.mtime != mtime {
        node.set_mtime(mtime).context("set the mtime of", path)?;
    }
    Ok(())
}
