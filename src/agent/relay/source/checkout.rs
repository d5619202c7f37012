//! Makes a checkout the same on every node, and finds what only stands in for content.

use std::collections::BTreeMap;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use super::failure::Failure;

const LFS_HEADER: &[u8] = b"version https://git-lfs.github.com/spec/v1";
const MAX_LFS_POINTER_BYTES: u64 = 1024;
const MAX_WARNINGS: usize = 20;

/// Refuses submodules and LFS pointers in the project. Those elsewhere are removed, and named in the returned warnings.
/// The files get the user and group of `owner`.
pub(super) fn prepare(
    root: &Path,
    project: &str,
    submodules: &[PathBuf],
    owner: (u32, u32),
) -> Result<Vec<String>, Failure> {
    let project = root.join(project);
    // The worker reports a path that is missing or leaves the repository.
    let project = project.canonicalize().ok().filter(|real| real.starts_with(root)).unwrap_or(project);
    let mut warnings = Vec::new();
    for (path, kind) in normalize_tree(root, submodules, owner)? {
        let name = path.strip_prefix(root).unwrap_or(&path).display();
        if path.starts_with(&project) || project.starts_with(&path) {
            return Err(Failure::commit(format!(
                "{name} is {kind}, which sources do not fetch: commit its content, or set --path to a directory without it"
            )));
        }
        fs::remove_file(&path).or_else(|_| fs::remove_dir(&path))?;
        if warnings.len() < MAX_WARNINGS {
            warnings.push(format!("warning: {name} is left out, because it is {kind}"));
        }
    }
    Ok(warnings)
}

/// Returns the placeholders that it has met, and what each is. It follows no link.
fn normalize_tree(
    root: &Path,
    submodules: &[PathBuf],
    owner: (u32, u32),
) -> io::Result<BTreeMap<PathBuf, &'static str>> {
    let submodules: std::collections::BTreeSet<PathBuf> =
        submodules.iter().map(|path| root.join(path)).collect();
    let mut placeholders = BTreeMap::new();
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let metadata = path.symlink_metadata()?;
        normalize(&path, &metadata, owner)?;
        if submodules.contains(&path) {
            placeholders.insert(path, "a submodule");
        } else if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        } else if is_lfs_pointer(&path, &metadata)? {
            placeholders.insert(path, "a Git LFS file");
        }
    }
    Ok(placeholders)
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
