//! The description of a tree at the time of a scan.

use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Seek as _, Write};

use xxhash_rust::xxh3::Xxh3;

use super::BLOCK_SIZE;
use super::record::{self, Block, Depth, Entry, Reader, Record, malformed};
use crate::BUFFER_SIZE;
use crate::error::{Context, Error, Result};

const NAME: &[u8] = b"the list of files";

/// A description of a tree, in a file of its own.
#[derive(Debug)]
pub struct Manifest {
    file: File,
    digest: u128,
    data_bytes: u64,
    /// Whether it was made from the tree that it is compared with, so that unchanged files need not be read.
    is_own: bool,
}

impl Manifest {
    /// Equal for trees with the same names, metadata, links and content.
    #[must_use]
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// About how many bytes the files have, without their holes.
    #[must_use]
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    /// Sends it to the other end of a mirror.
    pub fn write_to(&self, output: &mut dyn Write) -> Result<(), Error> {
        super::copy_stream(&mut self.open()?, output)
    }

    /// Receives the manifest of another tree into the empty file `storage`.
    pub fn read_from(input: &mut dyn Read, storage: File) -> Result<Self, Error> {
        let mut reader = Reader::new(input);
        let mut builder = Builder::new(storage);
        while !builder.is_complete() {
            builder.push(reader.next_record()?)?;
        }
        Ok(Self { is_own: false, ..builder.finish()? })
    }

    /// Like [`Self::read_from`], for the scan of another tree on this machine.
    pub fn copy_to(&self, storage: File) -> Result<Self, Error> {
        Self::read_from(&mut self.open()?, storage)
    }

    fn open(&self) -> Result<BufReader<&File>> {
        (&self.file).rewind().context("read", NAME)?;
        Ok(BufReader::with_capacity(BUFFER_SIZE, &self.file))
    }
}

/// Writes a manifest.
pub(super) struct Builder {
    output: BufWriter<File>,
    hasher: Xxh3,
    buffer: Vec<u8>,
    file_size: u64,
    data_bytes: u64,
    depth: Depth,
    is_complete: bool,
}

impl Builder {
    pub(super) fn new(storage: File) -> Self {
        let output = BufWriter::with_capacity(BUFFER_SIZE, storage);
        Self {
            output,
            hasher: Xxh3::new(),
            buffer: Vec::new(),
            file_size: 0,
            data_bytes: 0,
            depth: Depth::default(),
            is_complete: false,
        }
    }

    /// Whether the root directory has been closed.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(super) fn push(&mut self, mut record: Record) -> Result<()> {
        self.is_complete = self.depth.follow(&record)?;
        record::encode(&record, &mut self.buffer);
        self.output.write_all(&self.buffer).context("write", NAME)?;
        match &mut record {
            Record::Entry(entry) => {
                self.file_size = entry.size;
                // Stamps differ between equal trees.
                if entry.stamp.take().is_some() {
                    record::encode(&record, &mut self.buffer);
                }
            }
            Record::Block(block) => {
                let rest = self.file_size.saturating_sub(block.index.saturating_mul(BLOCK_SIZE));
                self.data_bytes = self.data_bytes.saturating_add(rest.min(BLOCK_SIZE));
            }
            Record::End(_) | Record::Remove(_) => {}
        }
        self.hasher.update(&self.buffer);
        Ok(())
    }

    pub(super) fn finish(self) -> Result<Manifest> {
        let file = self.output.into_inner().map_err(|error| error.into_error()).context("write", NAME)?;
        Ok(Manifest { file, digest: self.hasher.digest128(), data_bytes: self.data_bytes, is_own: true })
    }
}

/// Reads a manifest in step with a walk.
pub(super) struct Cursor<'a> {
    reader: Reader<BufReader<&'a File>>,
    peeked: Option<Record>,
    is_own: bool,
}

impl<'a> Cursor<'a> {
    /// Starts inside the root directory.
    pub(super) fn open(manifest: &'a Manifest) -> Result<Self> {
        let mut cursor = Self::at_start(manifest)?;
        match cursor.take()? {
            Record::Entry(root) if root.file_type().is_dir() => Ok(cursor),
            _ => Err(malformed()),
        }
    }

    /// Starts before the root directory.
    pub(super) fn at_start(manifest: &'a Manifest) -> Result<Self> {
        Ok(Self { reader: Reader::new(manifest.open()?), peeked: None, is_own: manifest.is_own })
    }

    pub(super) fn take(&mut self) -> Result<Record> {
        self.peeked.take().map_or_else(|| self.reader.next_record(), Ok)
    }

    /// The next entry of the open directory, unless it comes after `name`.
    pub(super) fn entry_up_to(&mut self, name: Option<&[u8]>) -> Result<Option<Entry>> {
        match self.take()? {
            Record::Entry(entry) if name.is_none_or(|name| entry.name.as_slice() <= name) => {
                Ok(Some(Entry { stamp: entry.stamp.filter(|_| self.is_own), ..entry }))
            }
            other => {
                self.peeked = Some(other);
                Ok(None)
            }
        }
    }

    /// The next block of the open file, unless it comes after `index`.
    pub(super) fn block_up_to(&mut self, index: u64) -> Result<Option<Block>> {
        match self.take()? {
            Record::Block(block) if block.index <= index => Ok(Some(block)),
            other => {
                self.peeked = Some(other);
                Ok(None)
            }
        }
    }

    /// Skips the rest of the open file or directory.
    pub(super) fn close(&mut self) -> Result<()> {
        let mut depth = 1;
        while depth > 0 {
            match self.take()? {
                Record::Entry(entry) if entry.opens() => depth += 1,
                Record::End(_) => depth -= 1,
                _ => {}
            }
        }
        Ok(())
    }
}
