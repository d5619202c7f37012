//! A run of a manifest's records, with enough in memory to pass over it unread.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use super::NAME;
use crate::MAX_DEPTH;
use crate::error::{Context, Result};
use crate::mirror::changes::InodeKey;
use crate::mirror::join;
use crate::mirror::record::{Record, malformed};

/// What is open between two records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Trail {
    pub(super) path: Vec<u8>,
    pub(super) depth: usize,
    pub(super) file_size: u64,
}

impl Trail {
    /// The path of the next entry.
    pub(super) fn path_of(&self, name: &[u8]) -> Vec<u8> {
        if self.depth == 0 { b".".to_vec() } else { join(&self.path, name) }
    }

    pub(super) fn follow(&mut self, record: &Record) -> Result<()> {
        match record {
            Record::Entry(entry) if entry.opens() => {
                if self.depth > MAX_DEPTH {
                    return Err(malformed());
                }
                *self =
                    Self { path: self.path_of(&entry.name), depth: self.depth + 1, file_size: entry.size };
            }
            Record::End(_) => {
                self.depth = self.depth.checked_sub(1).ok_or_else(malformed)?;
                self.path.truncate(self.path.iter().rposition(|&byte| byte == b'/').unwrap_or(0));
                self.file_size = 0;
            }
            _ => {}
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(in crate::mirror) struct Segment {
    pub(super) file: Arc<File>,
    pub(super) offset: u64,
    pub(super) length: usize,
    pub(super) records: usize,
    pub(super) entries: usize,
    pub(super) start: Trail,
    pub(super) end: Trail,
    /// The least depth from its start to its end.
    pub(super) min_depth: usize,
    pub(super) last_path: Option<Vec<u8>>,
    /// Its part of the digest.
    pub(super) sum: u128,
    pub(super) data_bytes: u64,
    /// Those of its entries, sorted.
    pub(in crate::mirror) inodes: Vec<InodeKey>,
    pub(in crate::mirror) has_linked: bool,
    pub(in crate::mirror) has_unsettled: bool,
    pub(in crate::mirror) has_deferred: bool,
}

impl Segment {
    pub(super) fn empty(file: &Arc<File>, offset: u64, start: &Trail) -> Self {
        Self {
            file: Arc::clone(file),
            offset,
            length: 0,
            records: 0,
            entries: 0,
            start: start.clone(),
            end: Trail::default(),
            min_depth: start.depth,
            last_path: None,
            sum: 0,
            data_bytes: 0,
            inodes: Vec::new(),
            has_linked: false,
            has_unsettled: false,
            has_deferred: false,
        }
    }

    pub(super) fn read(&self) -> Result<Vec<u8>> {
        let mut bytes = vec![0; self.length];
        self.file.read_exact_at(&mut bytes, self.offset).context("read", NAME)?;
        Ok(bytes)
    }

    pub(in crate::mirror) fn has_any(&self, wanted: &BTreeSet<InodeKey>) -> bool {
        let Some((first, last)) = self.inodes.first().zip(self.inodes.last()) else { return false };
        // The smaller side leads the search.
        if wanted.len() < self.inodes.len() {
            wanted.range(first..=last).any(|inode| self.inodes.binary_search(inode).is_ok())
        } else {
            self.inodes.iter().any(|inode| wanted.contains(inode))
        }
    }

    /// Whether it lies inside the directory or file that is open at `depth` with `path`, and before its child `name`.
    pub(super) fn is_within(&self, depth: usize, path: &[u8], name: Option<&[u8]>) -> bool {
        let below = self.last_path.as_ref().and_then(|last| last.get(path.len() + 1..));
        let last_child = below.and_then(|below| below.split(|&byte| byte == b'/').next());
        self.min_depth >= depth && last_child.zip(name).is_none_or(|(last, name)| last < name)
    }
}
