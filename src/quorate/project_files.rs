//! Reads the directories and files that a Compose project mounts, and uploads them to the managers.

mod cache;
pub(crate) mod data;
mod decrypt;
mod listing;
mod pack;
mod scan;
mod send;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;

use prost::Message as _;
use prost::bytes::Bytes;
use quorate_base::Timestamp;
use quorate_model::files::{FileEntry, FileKind, HALF_TAG, SealedFiles};
use quorate_pki::Checksum;
use quorate_wire::common::FileOrigin;

pub(crate) use self::listing::Listing;
pub(crate) use self::scan::scan;
pub(crate) use self::send::send;

/// A directory or file as it was read.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    /// The directory, or the single file.
    root: PathBuf,
    is_single_file: bool,
    /// In the order of their paths.
    entries: Vec<FileEntry>,
    /// Whether it has no files of its own, as in a checkout that lacks the data. It then deletes none.
    pub(crate) adds_only: bool,
    /// Whether the path does not exist.
    pub(crate) is_missing: bool,
    /// The positions of the entries that have ciphertext of SOPS.
    encrypted: Vec<usize>,
    pub(crate) origin: Option<FileOrigin>,
    /// The contents of the sealed entries, in order.
    sealed: Vec<Bytes>,
    /// The contents of small files that have just changed. They may well change again before they are sent, as a log does.
    recent: BTreeMap<Bytes, Bytes>,
    /// What the user should know.
    pub(crate) warnings: Vec<String>,
}

fn digest(bytes: &[u8]) -> String {
    let mut checksum = Checksum::default();
    checksum.update(bytes);
    checksum.hex()
}

impl Tree {
    /// One that delivers nothing and deletes nothing, like a directory that is missing.
    pub(crate) fn nothing() -> Self {
        Self { adds_only: true, ..Self::default() }
    }

    /// Gives a missing path an empty directory. That makes the upload its own, and not one that `compose up` has made too.
    pub(crate) fn create_if_missing(&mut self, now: Timestamp) {
        if self.entries.is_empty() {
            self.is_missing = true;
            let modified_ns = i64::try_from(now.as_millis()).unwrap_or_default().saturating_mul(1_000_000);
            let kind = FileKind::Directory.into();
            self.entries.push(FileEntry { kind, mode: 0o755, modified_ns, ..FileEntry::default() });
        }
    }

    /// Whether the upload `version` is what `compose up` and earlier releases make of this missing path.
    pub(crate) fn is_missing_as_in(&self, version: &str) -> bool {
        self.is_missing && version.ends_with(&Self::nothing().tag())
    }

    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the source worker uses it"))]
    pub(crate) fn has(&self, path: &[u8]) -> bool {
        self.entries.binary_search_by(|entry| entry.path.as_ref().cmp(path)).is_ok()
    }

    /// The tag of its upload.
    pub(crate) fn tag(&self) -> String {
        quorate_model::files::tag(&self.entries, self.adds_only, digest)
    }

    pub(crate) fn size(&self) -> u64 {
        self.entries.iter().map(|entry| entry.size_bytes).sum()
    }

    /// The value of the secret with its confidential files, if it has any.
    pub(crate) fn secret(&self) -> Option<Vec<u8>> {
        (!self.sealed.is_empty()).then(|| SealedFiles { contents: self.sealed.clone() }.encode_to_vec())
    }

    /// Where an entry is on this machine.
    fn path_of(&self, entry: &FileEntry) -> PathBuf {
        use std::os::unix::ffi::OsStrExt as _;
        if self.is_single_file {
            self.root.clone()
        } else {
            self.root.join(std::ffi::OsStr::from_bytes(&entry.path))
        }
    }
}

/// Whether two uploads differ in their times at most.
pub(crate) fn has_same_content(one: &str, other: &str) -> bool {
    content_of(one) == content_of(other)
}

/// The part of an upload's name that does not depend on the times of its files.
pub(crate) fn content_of(version: &str) -> &str {
    version.get(..version.len().saturating_sub(HALF_TAG)).unwrap_or(version)
}
