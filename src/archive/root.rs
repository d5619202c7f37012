//! Path resolution that cannot leave a directory.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use rustix::io::Errno;

use crate::MAX_DEPTH;
use crate::error::{Context, Error, ErrorKind, Result};
use crate::node::Node;

/// The same limit as Linux's.
const MAX_SYMLINKS: usize = 40;

/// An open directory, inside which paths are resolved as under `chroot`.
#[derive(Debug)]
pub struct Root {
    node: Node,
    /// If set, the root stands for this entry of the directory alone.
    file: Option<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum FinalSymlink {
    Follow,
    Keep,
}

impl Root {
    /// Opens a directory. This path is trusted: links in it are followed, so it may be `/proc/PID/root`.
    pub fn open(path: &Path) -> io::Result<Root> {
        Node::open_root(path).map(|node| Self { node, file: None })
    }

    /// Opens a single file as the source of a mirror, which is all that such a root can be used for.
    #[cfg(target_os = "linux")]
    pub fn open_file(path: &Path) -> io::Result<Root> {
        let (directory, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self { node: Node::open_root(directory)?, file: Some(name.as_encoded_bytes().to_vec()) })
    }

    /// The directory and the name of a single file.
    #[cfg(target_os = "linux")]
    pub(crate) fn single_file(&self) -> Option<(&Node, &[u8])> {
        Some((&self.node, self.file.as_deref()?))
    }

    /// The kernel only ever looks up a single component, and never `..` or the target of a symlink.
    pub(crate) fn resolve(&self, path: &[u8], final_symlink: FinalSymlink) -> Result<Node> {
        if self.file.is_some() {
            return Err(Error::system("open", path, Errno::NOTDIR));
        }
        refuse_kernel_file_system(&self.node, path)?;
        let mut remaining = reversed_components(path);
        let mut ancestors: Vec<Node> = Vec::new();
        let mut symlinks = 0;
        while let Some(name) = remaining.pop() {
            if name == b".." {
                ancestors.pop();
            }
            if !is_normal(&name) {
                continue;
            }
            let node = Node::open(ancestors.last().unwrap_or(&self.node), &name).context("open", path)?;
            refuse_kernel_file_system(&node, path)?;
            let file_type = node.status().context("inspect", path)?.file_type;
            // A trailing slash leaves an empty component, and so requires a directory.
            let is_final = remaining.is_empty();
            let follows = file_type.is_symlink() && (!is_final || final_symlink == FinalSymlink::Follow);
            if follows {
                symlinks += 1;
                if symlinks > MAX_SYMLINKS {
                    return Err(Error::system("open", path, Errno::LOOP));
                }
                let target = node.read_link().context("open", path)?;
                if target.starts_with(b"/") {
                    ancestors.clear();
                }
                remaining.extend(reversed_components(&target));
            } else if is_final {
                return Ok(node);
            } else if !file_type.is_dir() {
                return Err(Error::system("open", path, Errno::NOTDIR));
            } else if ancestors.len() == MAX_DEPTH {
                return Err(Error::system("open", path, Errno::NAMETOOLONG));
            } else {
                ancestors.push(node);
            }
        }
        match ancestors.pop() {
            Some(directory) => Ok(directory),
            None => self.node.as_fd().try_clone_to_owned().map(Node::from_fd).context("open", path),
        }
    }
}

pub(crate) fn refuse_kernel_file_system(node: &Node, name: &[u8]) -> Result<()> {
    if node.is_on_kernel_file_system().context("inspect", name)? {
        let problem = "is on a kernel file system such as /proc or /sys; choose another path";
        return Err(Error::about(ErrorKind::Conflict, name, problem));
    }
    Ok(())
}

/// Splits a path into its parent and its final name, unless it is the root or ends in `.` or `..`.
pub(crate) fn split_name(path: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = path.iter().rposition(|&byte| byte != b'/')? + 1;
    let start = path[..end].iter().rposition(|&byte| byte == b'/').map_or(0, |slash| slash + 1);
    let (parent, name) = path[..end].split_at(start);
    is_normal(name).then_some((parent, name))
}

pub(crate) fn is_normal(component: &[u8]) -> bool {
    !matches!(component, b"" | b"." | b"..")
}

fn reversed_components(path: &[u8]) -> Vec<Vec<u8>> {
    path.rsplit(|&byte| byte == b'/').map(<[u8]>::to_vec).collect()
}
