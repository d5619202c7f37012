//! Writes a manifest.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::segment::{Segment, Trail};
use super::{Cursor, Manifest, NAME};
use crate::error::{Context, Result};
use crate::mirror::BLOCK_SIZE;
use crate::mirror::changes::inode_key;
use crate::mirror::record::{self, Record};

/// A change rewrites this much, and each segment takes about 300 bytes of memory.
const SEGMENT_BYTES: usize = 32 << 10;

pub(in crate::mirror) struct Builder {
    segments: Vec<Arc<Segment>>,
    /// The segment that is being filled.
    current: Segment,
    bytes: Vec<u8>,
    trail: Trail,
    buffer: Vec<u8>,
}

impl Builder {
    pub(in crate::mirror) fn new(storage: File) -> Self {
        let trail = Trail::default();
        let current = Segment::empty(&Arc::new(storage), 0, &trail);
        Self { segments: Vec::new(), current, bytes: Vec::new(), trail, buffer: Vec::new() }
    }

    /// Whether the root directory has been closed.
    pub(in crate::mirror) fn is_complete(&self) -> bool {
        let has_begun = self.current.records > 0 || !self.segments.is_empty();
        has_begun && self.trail.depth == 0
    }

    pub(in crate::mirror) fn push(&mut self, mut record: Record) -> Result<()> {
        self.summarize(&record);
        record::encode(&record, &mut self.buffer);
        self.bytes.extend_from_slice(&self.buffer);
        if record.make_portable() {
            record::encode(&record, &mut self.buffer);
        }
        // The path fixes the record's place, so the order of the sum does not matter.
        let hash = xxh3_128_with_seed(&self.buffer, xxh3_64(&self.trail.path));
        self.current.sum = self.current.sum.wrapping_add(hash);
        self.trail.follow(&record)?;
        self.current.min_depth = self.current.min_depth.min(self.trail.depth);
        if self.bytes.len() >= SEGMENT_BYTES { self.flush() } else { Ok(()) }
    }

    fn summarize(&mut self, record: &Record) {
        let segment = &mut self.current;
        segment.records += 1;
        match record {
            Record::Entry(entry) => {
                segment.entries += 1;
                segment.last_path = Some(self.trail.path_of(&entry.name));
                segment.inodes.extend((entry.inode != 0).then(|| inode_key(entry.inode)));
                segment.has_linked |= entry.is_linked;
                segment.has_unsettled |= entry.is_unsettled();
                segment.has_deferred |= entry.is_deferred;
            }
            Record::Block(block) => {
                let rest = self.trail.file_size.saturating_sub(block.index.saturating_mul(BLOCK_SIZE));
                segment.data_bytes += rest.min(BLOCK_SIZE);
            }
            Record::End(_) | Record::Remove(_) | Record::Rename(_) | Record::Page(_) => {}
        }
    }

    /// Takes over the next segment of `cursor` without reading it, if that continues at the same path. Returns whether it did.
    pub(in crate::mirror) fn share(
        &mut self,
        cursor: &mut Cursor<'_>,
        is_wanted: impl FnOnce(&Segment) -> bool,
    ) -> Result<bool> {
        let Some(segment) = cursor.skip_segment(|segment| segment.start == self.trail && is_wanted(segment))
        else {
            return Ok(false);
        };
        self.flush()?;
        self.segments.push(Arc::clone(segment));
        self.trail.clone_from(&segment.end);
        self.current = Segment::empty(&self.current.file, self.current.offset, &self.trail);
        Ok(true)
    }

    fn flush(&mut self) -> Result<()> {
        if self.bytes.is_empty() {
            return Ok(());
        }
        let length = self.bytes.len();
        self.current.file.write_all_at(&self.bytes, self.current.offset).context("write", NAME)?;
        self.bytes.clear();
        let next = Segment::empty(&self.current.file, self.current.offset + length as u64, &self.trail);
        let mut segment = std::mem::replace(&mut self.current, next);
        segment.inodes.sort_unstable();
        segment.inodes.shrink_to_fit();
        self.segments.push(Arc::new(Segment { length, end: self.trail.clone(), ..segment }));
        Ok(())
    }

    pub(in crate::mirror) fn finish(mut self) -> Result<Manifest> {
        self.flush()?;
        Ok(Manifest { segments: self.segments, is_own: true, position: None })
    }
}
