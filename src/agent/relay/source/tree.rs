//! Checks the size of a commit before it is checked out. A small fetch can unpack to any size.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use super::failure::Failure;

const ADVICE: &str = "remove some files, or move the project to a repository of its own";

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Of the fetch, and of the files.
    pub(super) bytes: u64,
    /// Of files, and of directories.
    pub(super) files: usize,
}

impl Limits {
    pub(super) const STATED: Self = Self { bytes: 512 << 20, files: 100_000 };

    /// `stage` is "fetched" or "checked out".
    pub(super) fn too_large(self, stage: &str) -> Failure {
        Failure::commit(format!(
            "the commit exceeds the limit of {} MiB when {stage}: {ADVICE}",
            self.bytes >> 20
        ))
    }

    pub(super) fn too_many_files(self) -> Failure {
        Failure::commit(format!(
            "the commit exceeds the limit of {} files or directories: {ADVICE}",
            self.files
        ))
    }
}

/// What a commit and its submodules have taken of the limits.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) fetched_bytes: u64,
    bytes: u64,
    files: usize,
    directories: usize,
}

/// The commit of each submodule, by its path.
pub(super) type Submodules = BTreeMap<PathBuf, String>;

/// Reads the output of `git ls-tree -r -t -l -z`, and adds it to `usage` unless that would exceed the limits.
pub(super) fn check(listing: &[u8], limits: Limits, usage: &mut Usage) -> Result<Submodules, Failure> {
    let damaged = || Failure::commit("the commit's tree is damaged: check the repository with `git fsck`");
    let Usage { fetched_bytes, mut bytes, mut files, mut directories } = *usage;
    let mut submodules = Submodules::new();
    for entry in listing.split(|byte| *byte == 0).filter(|entry| !entry.is_empty()) {
        let tab = entry.iter().position(|byte| *byte == b'\t').ok_or_else(damaged)?;
        let header = String::from_utf8_lossy(&entry[..tab]);
        let fields: Vec<&str> = header.split_whitespace().collect();
        match fields[..] {
            [_, "blob", _, size] => {
                files += 1;
                bytes = bytes.saturating_add(size.parse().map_err(|_| damaged())?);
            }
            [_, "tree", ..] => directories += 1,
            [_, "commit", id, _] => {
                directories += 1;
                submodules.insert(OsStr::from_bytes(&entry[tab + 1..]).into(), id.to_owned());
            }
            _ => return Err(damaged()),
        }
    }
    if files.max(directories) > limits.files {
        return Err(limits.too_many_files());
    }
    if bytes > limits.bytes {
        return Err(limits.too_large("checked out"));
    }
    *usage = Usage { fetched_bytes, bytes, files, directories };
    Ok(submodules)
}
