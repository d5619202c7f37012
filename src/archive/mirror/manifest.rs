//! The description of a tree at the time of a scan.
//!
//! Its records lie in segments of scratch files. A manifest shares the segments that have not changed with the one before it, so
//! the cost of a scan can follow the changes and not the size of the tree.

mod builder;
mod cursor;
mod segment;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::sync::Arc;

pub(super) use self::builder::Builder;
pub(super) use self::cursor::Cursor;
pub(super) use self::segment::Segment;
use super::changes::Position;
use super::record::{self, Entry, Reader, Record};
use crate::error::{Error, Result};

const NAME: &[u8] = b"the list of files";

/// A description of a tree. Clones share their files.
#[derive(Debug, Clone)]
pub struct Manifest {
    segments: Vec<Arc<Segment>>,
    /// Whether it was made from the tree that it is compared with, so that unchanged files need not be read.
    pub(super) is_own: bool,
    /// Set if the changes since its scan are being recorded.
    pub(super) position: Option<Position>,
}

impl Manifest {
    /// Equal for trees with the same names, metadata, links and content.
    #[must_use]
    pub fn digest(&self) -> u128 {
        self.segments.iter().fold(0, |sum, segment| sum.wrapping_add(segment.sum))
    }

    /// About how many bytes the files have, without their holes.
    #[must_use]
    pub fn data_bytes(&self) -> u64 {
        self.segments.iter().fold(0, |sum, segment| sum.saturating_add(segment.data_bytes))
    }

    /// Whether its file system has had more changes since its scan than can be recorded, so that the next scan visits everything.
    #[must_use]
    pub fn has_lost_track(&self) -> bool {
        self.position.as_ref().is_some_and(Position::is_lost)
    }

    /// Ends the recording of changes, which costs every writer on the file system a little.
    pub fn stop_tracking(&mut self) {
        self.position = None;
    }

    /// Sends it to the other end of a mirror.
    pub fn write_to(&self, output: &mut dyn Write) -> Result<(), Error> {
        let mut buffer = Vec::new();
        self.for_each_portable(|record| record::write(output, record, &mut buffer))
    }

    /// Receives the manifest of another tree into the empty file `storage`.
    pub fn read_from(input: &mut dyn Read, storage: File) -> Result<Self, Error> {
        let mut reader = Reader::new(input);
        let mut builder = Builder::new(storage);
        while !builder.is_complete() {
            let mut record = reader.next_record()?;
            record.make_portable();
            builder.push(record)?;
        }
        Ok(Self { is_own: false, ..builder.finish()? })
    }

    /// Like [`Self::read_from`], for the scan of another tree on this machine.
    pub fn copy_to(&self, storage: File) -> Result<Self, Error> {
        let mut builder = Builder::new(storage);
        self.for_each_portable(|record| builder.push(record))?;
        Ok(Self { is_own: false, ..builder.finish()? })
    }

    fn for_each_portable(&self, mut visit: impl FnMut(Record) -> Result<()>) -> Result<()> {
        let mut cursor = Cursor::at(self, 0);
        while !cursor.has_ended() {
            let mut record = cursor.take()?;
            record.make_portable();
            visit(record)?;
        }
        Ok(())
    }

    pub(super) fn segments(&self) -> &[Arc<Segment>] {
        &self.segments
    }

    /// The entries of one segment, each with its path.
    pub(super) fn entries_in(&self, segment: usize) -> Result<Vec<(Vec<u8>, Entry)>> {
        let mut cursor = Cursor::at(self, segment);
        let mut entries = Vec::new();
        for _ in 0..self.segments[segment].records {
            let path = match cursor.peek()? {
                Record::Entry(entry) => Some(entry.name.clone()),
                _ => None,
            }
            .map(|name| cursor.path_of(&name));
            if let (Record::Entry(entry), Some(path)) = (cursor.take()?, path) {
                entries.push((path, entry));
            }
        }
        Ok(entries)
    }

    pub(super) fn entry_count(&self) -> usize {
        self.segments.iter().map(|segment| segment.entries).sum()
    }

    /// How many scratch files it keeps open.
    pub(super) fn file_count(&self) -> usize {
        self.segments.iter().map(|segment| Arc::as_ptr(&segment.file)).collect::<BTreeSet<_>>().len()
    }
}
