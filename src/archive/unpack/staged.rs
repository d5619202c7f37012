//! Puts a non-directory in place atomically.

use std::hash::{BuildHasher, RandomState};

use rustix::fs::{self, AtFlags, FileType};
use rustix::io::Errno;

use super::session::Session;
use crate::error::{Context, Error, ErrorKind, Result};
use crate::node::{Node, Status};

/// Where an entry goes.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) parent: &'a Node,
    pub(super) name: &'a [u8],
    /// For messages.
    pub(super) path: &'a [u8],
}

/// The name under which an entry is built. Dropping it removes a temporary name.
pub(super) struct Staged<'a> {
    target: Target<'a>,
    temporary: Option<String>,
}

impl<'a> Staged<'a> {
    pub(super) fn new(target: Target<'a>, file_type: FileType, session: &Session) -> Result<Self> {
        let refuse = |what| {
            let problem = format!("is a {what} and cannot be replaced by a file; choose another destination");
            Err(Error::about(ErrorKind::Conflict, target.path, problem))
        };
        let existing = target.existing()?.map(|status| status.file_type);
        match existing {
            Some(FileType::Directory) => refuse("directory"),
            // Whoever copies to /dev/null does not mean to replace it.
            Some(device @ (FileType::CharacterDevice | FileType::BlockDevice))
                if device != file_type && !session.is_restore =>
            {
                refuse("device")
            }
            Some(_) if !session.is_restore && target.is_mount_point(session)? => Err(mounted(target.path)),
            None if session.is_restore => Ok(Self { target, temporary: None }),
            _ => {
                let random = RandomState::new().hash_one(target.name);
                Ok(Self { target, temporary: Some(format!(".quorate-{random:016x}.tmp")) })
            }
        }
    }

    pub(super) fn name(&self) -> &[u8] {
        self.temporary.as_ref().map_or(self.target.name, String::as_bytes)
    }

    /// Opens a symlink or a special file that was just created.
    pub(super) fn open(&self, file_type: FileType) -> Result<Node> {
        let path = self.target.path;
        let node = Node::open(self.target.parent, self.name()).context("open", path)?;
        let status = node.status().context("inspect", path)?;
        let was_replaced = status.file_type != file_type || status.links > 1;
        if was_replaced { Err(disturbed(path)) } else { Ok(node) }
    }

    pub(super) fn commit(self) -> Result<()> {
        let Target { parent, name, path } = self.target;
        let Some(temporary) = &self.temporary else {
            return Ok(());
        };
        match fs::renameat(parent, temporary, parent, name) {
            Err(Errno::BUSY) => Err(mounted(path)),
            Err(Errno::NOENT) => Err(disturbed(path)),
            result => result.context("create", path),
        }
    }
}

impl Drop for Staged<'_> {
    /// Also after a commit, because renaming one link of an inode onto another leaves both.
    fn drop(&mut self) {
        if let Some(temporary) = &self.temporary {
            let _ = fs::unlinkat(self.target.parent, temporary, AtFlags::empty());
        }
    }
}

impl Target<'_> {
    /// Whether a commit would destroy data, so that the new data must be durable first.
    pub(super) fn is_in_use(&self, session: &Session) -> Result<bool> {
        Ok(!session.is_restore && self.existing()?.is_some())
    }

    fn is_mount_point(&self, session: &Session) -> Result<bool> {
        let directory = self.parent.status().context("inspect", self.path)?;
        Ok(session.mount_points.contains(directory.id, self.name))
    }

    fn existing(&self) -> Result<Option<Status>> {
        Status::find(self.parent, self.name).context("inspect", self.path)
    }
}

fn mounted(path: &[u8]) -> Error {
    let problem = "is a mount point and cannot be replaced; change its source, or choose another destination";
    Error::about(ErrorKind::Conflict, path, problem)
}

fn disturbed(path: &[u8]) -> Error {
    Error::about(
        ErrorKind::Changed,
        path,
        "was removed or replaced by another process while it was written; try again",
    )
}
