//! Gives a new node its owner, extended attributes, mode and mtime.

use rustix::fs::{Gid, Uid};
use rustix::io::Errno;

use super::session::Session;
use crate::entry::{ACCESS_ACL, Attributes, Xattrs, is_portable};
use crate::error::{Context, Error, ErrorKind, Result, quote};
use crate::node::{Node, Status};

const SETUID: u32 = 0o4000;
const SETGID: u32 = 0o2000;
const OWNER_WRITE: u32 = 0o200;
const LINUX_NAMESPACES: [&[u8]; 4] = [b"user.", b"trusted.", b"security.", b"system."];

/// The attributes of a new parent directory that has no entry of its own.
pub(super) fn implied(status: &Status) -> Attributes {
    let &Status { uid, gid, mtime, .. } = status;
    Attributes { uid, gid, mode: 0o755, mtime, xattrs: Xattrs::new(), unsupported: Vec::new() }
}

pub(super) fn apply(node: &Node, attributes: &Attributes, path: &[u8], session: &mut Session) -> Result<()> {
    // First, because a change of owner clears setuid and capabilities.
    if session.is_root || session.is_restore {
        let (uid, gid) = session.owner.unwrap_or((attributes.uid, attributes.gid));
        session.tolerate(set_owner(node, uid, gid).context("set the owner of", path))?;
    }
    let status = node.status().context("inspect", path)?;
    let has_permissions = !status.file_type.is_symlink();
    if has_permissions {
        session.tolerate(
            node.remove_acls(status.file_type.is_dir()).context("remove the inherited ACL of", path),
        )?;
        let needs_write_access =
            !session.is_root && !attributes.xattrs.is_empty() && status.mode & OWNER_WRITE == 0;
        if needs_write_access {
            session.tolerate(node.set_mode(status.mode | OWNER_WRITE).context("set the mode of", path))?;
        }
    }
    for (key, value) in &attributes.xattrs {
        if key != ACCESS_ACL && is_portable(key) {
            set_xattr(node, key, value, path, session)?;
        }
    }
    if has_permissions {
        session.tolerate(
            node.set_mode(safe_mode(attributes, &status, session)).context("set the mode of", path),
        )?;
    }
    // After the mode, which would overwrite the ACL's mask.
    if let Some(acl) = attributes.xattrs.get(ACCESS_ACL) {
        set_xattr(node, ACCESS_ACL, acl, path, session)?;
    }
    for key in &attributes.unsupported {
        let key = quote(key);
        let problem = format!("has an unsupported attribute {key}; create the archive with GNU tar --xattrs");
        session.tolerate(Err(Error::about(ErrorKind::InvalidArchive, path, problem)))?;
    }
    session.tolerate(node.set_mtime(attributes.mtime).context("set the mtime of", path))?;
    // The kernel silently clamps a time to the range of the file system.
    if session.is_restore && node.status().context("inspect", path)?.mtime.tv_sec != attributes.mtime.tv_sec {
        let problem =
            "has an mtime that this file system cannot store; correct it and create the archive again";
        return Err(Error::about(ErrorKind::Conflict, path, problem));
    }
    Ok(())
}

fn set_owner(node: &Node, uid: u32, gid: u32) -> Result<(), Errno> {
    // To the kernel, this value means "unchanged".
    if uid == u32::MAX || gid == u32::MAX {
        return Err(Errno::INVAL);
    }
    node.set_owner(Uid::from_raw(uid), Gid::from_raw(gid))
}

fn set_xattr(node: &Node, key: &[u8], value: &[u8], path: &[u8], session: &mut Session) -> Result<()> {
    let Err(error) = node.set_xattr(key, value) else {
        return Ok(());
    };
    let error = Error::system(&format!("set the attribute {} of", quote(key)), path, error);
    let is_foreign = !LINUX_NAMESPACES.iter().any(|namespace| key.starts_with(namespace));
    if session.is_restore && !is_foreign {
        return Err(error);
    }
    // Includes "no space", which is how ext4 refuses a value larger than a block.
    session.report.warn(error.message);
    Ok(())
}

/// A program must never run as another user or group than the archive says.
fn safe_mode(attributes: &Attributes, actual: &Status, session: &Session) -> u32 {
    let directory_owner = session.owner.filter(|_| actual.file_type.is_dir());
    let (uid, gid) = directory_owner.unwrap_or((attributes.uid, attributes.gid));
    let mut mode = attributes.mode;
    if actual.uid != uid {
        mode &= !SETUID;
    }
    if actual.gid != gid {
        mode &= !SETGID;
    }
    mode
}
