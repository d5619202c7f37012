//! Finds the path at which the previous manifest has a file that has been renamed.
//!
//! Each old file is the base of at most one new one. The blocks are compared in any case, so a reused inode number does no harm.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_128;

use super::marks::{Marks, components};
use crate::error::Result;
use crate::mirror::BLOCK_SIZE;
use crate::mirror::changes::{InodeKey, inode_key};
use crate::mirror::manifest::{Cursor, Manifest};
use crate::mirror::record::Entry;

/// After this many searches through all segments, sorting their inodes is cheaper.
const MAX_SLOW_SEARCHES: usize = 256;

/// The old entry of a renamed file.
pub(super) struct Source<'a> {
    segment: usize,
    pub(super) path: Vec<u8>,
    pub(super) entry: Entry,
    /// Inside the file.
    pub(super) cursor: Cursor<'a>,
}

pub(super) struct Renames<'a> {
    previous: &'a Manifest,
    /// What the scan visits, unless that is everything.
    marks: Option<&'a Marks>,
    /// The hashes of the paths that the scan has passed without using their old files.
    released: BTreeSet<u128>,
    /// The hashes of the paths whose old files have a new name.
    taken: BTreeSet<u128>,
    searches: usize,
    /// Each inode with its segment.
    index: Option<Vec<(InodeKey, u32)>>,
    /// The entries of the segment that was read last.
    cached: (Option<usize>, Vec<(Vec<u8>, Entry)>),
    /// The source that was used last. The next file of a renamed directory follows it.
    last: Option<Source<'a>>,
}

impl<'a> Renames<'a> {
    pub(super) fn new(previous: &'a Manifest, marks: Option<&'a Marks>) -> Self {
        Self {
            previous,
            marks,
            released: BTreeSet::new(),
            taken: BTreeSet::new(),
            searches: 0,
            index: None,
            cached: (None, Vec::new()),
            last: None,
        }
    }

    pub(super) fn release(&mut self, path: &[u8]) {
        self.released.insert(xxh3_128(path));
    }

    pub(super) fn is_taken(&self, path: &[u8]) -> bool {
        !self.taken.is_empty() && self.taken.contains(&xxh3_128(path))
    }

    /// Claims the old file with the inode of `entry`, which is now at `path`.
    pub(super) fn take(&mut self, path: &[u8], entry: &Entry, inode: u64) -> Result<Option<Source<'a>>> {
        let is_source = |old: &Entry| {
            let version = |one: &Entry| (one.size, one.mtime_seconds, one.mtime_nanos);
            // File systems hand the number of a deleted file to the next new one.
            let is_worthwhile = old.size >= BLOCK_SIZE || version(old) == version(entry);
            old.inode == inode && old.file_type().is_file() && is_worthwhile
        };
        for segment in self.segments_with(inode_key(inode)) {
            if self.cached.0 != Some(segment) {
                self.cached = (Some(segment), self.previous.entries_in(segment)?);
            }
            let Some((source, old)) = self.cached.1.iter().find(|(_, old)| is_source(old)) else { continue };
            let is_ahead = components(source).gt(components(path));
            let is_free = if is_ahead {
                self.marks.is_none_or(|marks| marks.covers(source))
            } else {
                self.released.contains(&xxh3_128(source))
            };
            if is_free && self.taken.insert(xxh3_128(source)) {
                let is_before = |last: &Source<'a>| {
                    last.segment == segment && components(&last.path).lt(components(source))
                };
                let resumed = self.last.take().filter(is_before).map(|last| last.cursor);
                let mut cursor = resumed.unwrap_or_else(|| Cursor::at(self.previous, segment));
                cursor.enter(source)?;
                return Ok(Some(Source { segment, path: source.clone(), entry: old.clone(), cursor }));
            }
        }
        Ok(None)
    }

    /// Takes back a source whose cursor has left the file.
    pub(super) fn put_back(&mut self, source: Source<'a>) {
        self.last = Some(source);
    }

    fn segments_with(&mut self, inode: InodeKey) -> Vec<usize> {
        let segments = self.previous.segments().iter().enumerate();
        self.searches += 1;
        if self.searches <= MAX_SLOW_SEARCHES {
            let matching = segments.filter(|(_, segment)| segment.inodes.binary_search(&inode).is_ok());
            return matching.map(|(index, _)| index).collect();
        }
        let index = self.index.get_or_insert_with(|| {
            let pairs = segments
                .flat_map(|(index, segment)| segment.inodes.iter().map(move |inode| (*inode, index as u32)));
            let mut pairs: Vec<_> = pairs.collect();
            pairs.sort_unstable();
            pairs
        });
        let from = &index[index.partition_point(|(one, _)| *one < inode)..];
        from.iter().take_while(|(one, _)| *one == inode).map(|(_, segment)| *segment as usize).collect()
    }
}
