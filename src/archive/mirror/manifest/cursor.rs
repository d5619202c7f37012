//! Reads a manifest in step with a walk.

use std::io;
use std::sync::Arc;

use super::segment::{Segment, Trail};
use super::{Builder, Manifest};
use crate::error::Result;
use crate::mirror::record::{Block, Entry, Reader, Record, malformed};

pub(in crate::mirror) struct Cursor<'a> {
    /// The current segment and those after it.
    segments: &'a [Arc<Segment>],
    reader: Option<Reader<io::Cursor<Vec<u8>>>>,
    /// How many records of the current segment have been taken.
    taken: usize,
    peeked: Option<Record>,
    trail: Trail,
}

impl<'a> Cursor<'a> {
    /// Starts before the first record of a segment.
    pub(in crate::mirror) fn at(manifest: &'a Manifest, segment: usize) -> Self {
        let segments = &manifest.segments[segment..];
        let trail = segments.first().map(|first| first.start.clone()).unwrap_or_default();
        Self { segments, reader: None, taken: 0, peeked: None, trail }
    }

    /// Starts inside the root directory, and returns its entry too.
    pub(in crate::mirror) fn open(manifest: &'a Manifest) -> Result<(Self, Entry)> {
        let mut cursor = Self::at(manifest, 0);
        match cursor.take()? {
            Record::Entry(root) if root.file_type().is_dir() => Ok((cursor, root)),
            _ => Err(malformed()),
        }
    }

    /// Goes on into the file at `path`, which lies ahead.
    pub(in crate::mirror) fn enter(&mut self, path: &[u8]) -> Result<()> {
        while self.trail.path != path {
            self.take()?;
        }
        Ok(())
    }

    pub(super) fn has_ended(&self) -> bool {
        self.segments.is_empty()
    }

    /// The path of the open file or directory.
    pub(in crate::mirror) fn path(&self) -> &[u8] {
        &self.trail.path
    }

    pub(super) fn path_of(&self, name: &[u8]) -> Vec<u8> {
        self.trail.path_of(name)
    }

    fn read(&mut self) -> Result<Record> {
        if let Some(record) = self.peeked.take() {
            return Ok(record);
        }
        let reader = match self.reader.take() {
            Some(reader) => reader,
            None => Reader::new(io::Cursor::new(self.segments.first().ok_or_else(malformed)?.read()?)),
        };
        self.reader.insert(reader).next_record()
    }

    pub(super) fn peek(&mut self) -> Result<&Record> {
        let record = self.read()?;
        Ok(self.peeked.insert(record))
    }

    pub(in crate::mirror) fn take(&mut self) -> Result<Record> {
        let record = self.read()?;
        self.trail.follow(&record)?;
        self.taken += 1;
        if self.segments.first().is_some_and(|current| current.records == self.taken) {
            self.leave_segment();
        }
        Ok(record)
    }

    fn leave_segment(&mut self) {
        self.segments = self.segments.get(1..).unwrap_or_default();
        self.reader = None;
        self.peeked = None;
        self.taken = 0;
    }

    /// Passes over the next segment, if the cursor is at its start.
    pub(super) fn skip_segment(
        &mut self,
        is_wanted: impl FnOnce(&Segment) -> bool,
    ) -> Option<&'a Arc<Segment>> {
        let segments = self.segments;
        let segment = segments.first().filter(|segment| self.taken == 0 && is_wanted(segment))?;
        self.trail.clone_from(&segment.end);
        self.leave_segment();
        Some(segment)
    }

    /// The next entry of the open directory, unless it comes after `name`.
    pub(in crate::mirror) fn entry_up_to(&mut self, name: Option<&[u8]>) -> Result<Option<Entry>> {
        let is_due = |entry: &Entry| name.is_none_or(|name| entry.name.as_slice() <= name);
        if !matches!(self.peek()?, Record::Entry(entry) if is_due(entry)) {
            return Ok(None);
        }
        Ok(if let Record::Entry(entry) = self.take()? { Some(entry) } else { None })
    }

    /// The next block of the open file, if it is wanted.
    pub(in crate::mirror) fn block_if(
        &mut self,
        is_wanted: impl Fn(&Block) -> bool,
    ) -> Result<Option<Block>> {
        if !matches!(self.peek()?, Record::Block(block) if is_wanted(block)) {
            return Ok(None);
        }
        Ok(if let Record::Block(block) = self.take()? { Some(block) } else { None })
    }

    /// Copies the content of the open file or directory, up to its child `name` or else up to its `End`.
    pub(in crate::mirror) fn carry_over(
        &mut self,
        name: Option<&[u8]>,
        new: &mut Builder,
        may_share: bool,
    ) -> Result<()> {
        let Trail { depth, path, .. } = self.trail.clone();
        loop {
            if may_share && new.share(self, |segment| segment.is_within(depth, &path, name))? {
                continue;
            }
            let is_direct = self.trail.depth == depth;
            let is_limit = match self.peek()? {
                Record::Entry(entry) => name.is_some_and(|name| entry.name.as_slice() >= name),
                Record::End(_) => true,
                _ => false,
            };
            if is_direct && is_limit {
                return Ok(());
            }
            new.push(self.take()?)?;
        }
    }

    /// Skips the rest of the open file or directory. `on_file` gets the path of each regular file in it.
    pub(in crate::mirror) fn close(&mut self, mut on_file: impl FnMut(&[u8])) -> Result<()> {
        let depth = self.trail.depth;
        while self.trail.depth >= depth {
            if self.skip_segment(|segment| segment.entries == 0 && segment.min_depth >= depth).is_some() {
                continue;
            }
            if matches!(self.take()?, Record::Entry(entry) if entry.file_type().is_file()) {
                on_file(&self.trail.path);
            }
        }
        Ok(())
    }
}
