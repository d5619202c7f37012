//! Makes a checkout the same on every node, and removes what only stands in for content.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use super::tree::Submodules;

const LFS_HEADER: &[u8] = b"version https://git-lfs.github.com/spec/v1";
const MAX_LFS_POINTER_BYTES: u64 = 1024;

/// What was removed, by its path from the repository's root.
#[derive(Default)]
pub(super) struct Placeholders {
    pub(super) submodules: Submodules,
    pub(super) lfs_files: Vec<PathBuf>,
}

/// The files get the user and group of `owner`. It follows no link, so the result has only paths inside `root`.
pub(super) fn remove(root: &Path, submodules: &Submodules, owner: (u32, u32)) -> io::Result<Placeholders> {
    let mut removed = Placeholders::default();
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let metadata = path.symlink_metadata()?;
        normalize(&path, &metadata, owner)?;
        let relative = path.strip_prefix(root).unwrap_or(&path);
        if let Some(commit) = submodules.get(relative).filter(|_| metadata.is_dir()) {
            fs::remove_dir_all(&path)?;
            removed.submodules.insert(relative.to_owned(), commit.clone());
        } else if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        } else if is_lfs_pointer(&path, &metadata)? {
            fs::remove_file(&path)?;
            removed.lfs_files.push(relative.to_owned());
        }
    }
    Ok(removed)
}

/// Owners and modes are part of a job's files, and could be inherited from the data directory's group or ACL.
fn normalize(path: &Path, metadata: &Metadata, (user, group): (u32, u32)) -> io::Result<()> {
    lchown(path, Some(user), Some(group))?;
    if metadata.is_symlink() {
        return Ok(());
    }
    let is_executable = metadata.permissions().mode() & 0o100 != 0;
    fs::set_permissions(path, Permissions::from_mode(if is_executable { 0o755 } else { 0o644 }))
}

fn is_lfs_pointer(path: &Path, metadata: &Metadata) -> io::Result<bool> {
    Ok(metadata.is_file()
        && metadata.len() < MAX_LFS_POINTER_BYTES
        && fs::read(path)?.starts_with(LFS_HEADER))
}
