//! Walks a tree beside its last manifest.
//!
//! The new manifest always describes what the patch produces, even if a file changes while it is read. A later scan then finds
//! the difference, and one of a tree at rest leaves none.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;

use rustix::fs::{FileType, SeekFrom, seek};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};
use xxhash_rust::xxh3::xxh3_128;

use super::apply::Applier;
use super::capture::Clones;
use super::listing::Listing;
use super::manifest::{Builder, Cursor, Manifest};
use super::record::{self, Block, END, Entry, Record, Stamp, malformed};
use super::{BLOCK_SIZE, join, metadata, stored_name, top};
use crate::error::{Context, Error, ErrorKind, Result};
use crate::node::{Node, Status};
use crate::pack::links::Links;
use crate::root::{Root, refuse_kernel_file_system};
use crate::summary::Report;
use crate::{BUFFER_SIZE, MAX_DEPTH};

/// The inputs of a scan.
pub struct Scan<'a> {
    /// The tree.
    pub root: &'a Root,
    /// What the patch starts from. `None` stands for an empty tree.
    pub previous: Option<&'a Manifest>,
    /// An empty file for the new manifest.
    pub storage: File,
    /// In seconds since the epoch, a time before the last [`super::sync`] began. A file that has changed since then can change
    /// again without a new ctime, within one tick of the clock or through a memory mapping, so the next scan reads it anyway.
    pub settled_before: i64,
    /// Gets the number of bytes that were read since its last call. An error ends the scan.
    pub progress: &'a mut dyn FnMut(u64) -> io::Result<()>,
}

/// Where the changes go.
pub enum Output<'a> {
    /// Only the manifest is wanted.
    None,
    /// A stream for [`super::apply()`].
    Patch(&'a mut dyn Write),
    /// A tree that equals the previous manifest, and that nothing else changes.
    Tree(&'a Root),
}

/// Describes a tree, and sends what differs from the previous manifest to `output`. Sockets are left out.
pub fn scan(scan: Scan<'_>, output: Output<'_>) -> Result<Manifest, Error> {
    Scanner::run(scan, output, None)
}

enum Sink<'a> {
    None,
    Stream(&'a mut dyn Write, Vec<u8>),
    Tree(Applier<'a>),
}

impl<'a> Sink<'a> {
    fn new<'b: 'a>(output: Output<'b>) -> Result<Self> {
        Ok(match output {
            Output::None => Self::None,
            Output::Patch(stream) => Self::Stream(stream, Vec::new()),
            Output::Tree(root) => Self::Tree(Applier::new(root)?),
        })
    }

    /// Builds the record only if it is needed.
    fn push(&mut self, record: impl FnOnce() -> Record) -> Result<()> {
        match self {
            Self::None => Ok(()),
            Self::Stream(stream, buffer) => record::write(stream, record(), buffer),
            Self::Tree(applier) => applier.feed(record()).map(drop),
        }
    }
}

#[derive(Clone, Copy)]
struct Place {
    depth: usize,
    /// Whether the previous manifest has it too, with the cursor inside it.
    is_known: bool,
}

pub(super) struct Scanner<'a> {
    old: Option<Cursor<'a>>,
    new: Builder,
    sink: Sink<'a>,
    /// Set for a capture.
    clones: Option<&'a mut Clones>,
    links: Links,
    buffer: Vec<u8>,
    settled_before: i64,
    progress: &'a mut dyn FnMut(u64) -> io::Result<()>,
}

impl<'a> Scanner<'a> {
    fn new<'b: 'a>(
        old: Option<Cursor<'a>>,
        storage: File,
        output: Output<'b>,
        progress: &'a mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<Self> {
        Ok(Self {
            old,
            new: Builder::new(storage),
            sink: Sink::new(output)?,
            clones: None,
            links: Links::default(),
            buffer: vec![0; BUFFER_SIZE],
            settled_before: 0,
            progress,
        })
    }

    pub(super) fn run(scan: Scan<'_>, output: Output<'_>, clones: Option<&mut Clones>) -> Result<Manifest> {
        let old = scan.previous.map(Cursor::open).transpose()?;
        let is_known = old.is_some();
        let mut scanner = Scanner::new(old, scan.storage, output, &mut *scan.progress)?;
        scanner.clones = clones;
        scanner.settled_before = scan.settled_before;
        if let Some((directory, name)) = scan.root.single_file() {
            scanner.single_file(directory, name, is_known)?;
        } else {
            let root = top(scan.root)?;
            let status = root.status().context("inspect", b".")?;
            let entry = metadata::read(&root, &status, b".", &mut scanner.buffer)?;
            scanner.directory(&root, entry, b".", Place { depth: 0, is_known })?;
        }
        scanner.finish()
    }

    /// A scanner that completes the manifest of a capture.
    pub(super) fn resume<'b: 'a>(
        captured: &'a Manifest,
        storage: File,
        output: Output<'b>,
        progress: &'a mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<Self> {
        Self::new(Some(Cursor::at_start(captured)?), storage, output, progress)
    }

    pub(super) fn finish(self) -> Result<Manifest> {
        self.new.finish()
    }

    /// Passes on a record of a capture's patch.
    pub(super) fn send(&mut self, record: Record) -> Result<()> {
        let bytes = if let Record::Block(block) = &record { block.bytes.len() as u64 } else { 0 };
        (self.progress)(bytes).map_err(Error::stream)?;
        self.sink.push(|| record)
    }

    /// Copies a capture's manifest up to its end, or into the next deferred file, whose size is then returned.
    pub(super) fn copy_manifest(&mut self) -> Result<Option<u64>> {
        while !self.new.is_complete() {
            match self.old.as_mut().ok_or_else(malformed)?.take()? {
                Record::Entry(entry) if entry.is_deferred => {
                    let size = entry.size;
                    self.new.push(Record::Entry(Entry { is_deferred: false, ..entry }))?;
                    return Ok(Some(size));
                }
                record => self.new.push(record)?,
            }
        }
        Ok(None)
    }

    fn cursor(&mut self, is_known: bool) -> Option<&mut Cursor<'a>> {
        self.old.as_mut().filter(|_| is_known)
    }

    fn skip(&mut self, old: Option<&Entry>) -> Result<()> {
        self.cursor(old.is_some_and(Entry::opens)).map_or(Ok(()), Cursor::close)
    }

    fn remove(&mut self, old: Option<Entry>) -> Result<()> {
        self.skip(old.as_ref())?;
        old.map_or(Ok(()), |old| self.sink.push(|| Record::Remove(old.name)))
    }

    /// Removes the entries of the previous manifest that come before `name`, and returns the one with that name.
    fn catch_up(&mut self, name: Option<&[u8]>, is_known: bool) -> Result<Option<Entry>> {
        while let Some(old) = self.cursor(is_known).map_or(Ok(None), |cursor| cursor.entry_up_to(name))? {
            if Some(old.name.as_slice()) == name {
                return Ok(Some(old));
            }
            self.remove(Some(old))?;
        }
        Ok(None)
    }

    fn end(&mut self, is_known: bool) -> Result<()> {
        self.cursor(is_known).map_or(Ok(()), Cursor::close)?;
        self.sink.push(|| END)?;
        self.new.push(END)
    }

    fn directory(&mut self, node: &Node, entry: Entry, path: &[u8], place: Place) -> Result<()> {
        refuse_kernel_file_system(node, path)?;
        self.sink.push(|| Record::Entry(entry.clone()))?;
        self.new.push(Record::Entry(entry))?;
        let mut listing = Listing::open(node, path)?;
        while let Some(name) = listing.next()? {
            (self.progress)(0).map_err(Error::stream)?;
            let old = self.catch_up(Some(&name), place.is_known)?;
            let path = join(path, &name);
            if place.depth == MAX_DEPTH {
                let problem = format!("is over {MAX_DEPTH} levels deep; move it higher");
                return Err(Error::about(ErrorKind::Conflict, &path, problem));
            }
            self.child(node, &name, name.clone(), &path, old, place.depth + 1)?;
        }
        self.catch_up(None, place.is_known)?;
        self.end(place.is_known)
    }

    /// Describes a file as the only entry of a directory that never changes.
    fn single_file(&mut self, directory: &Node, name: &[u8], is_known: bool) -> Result<()> {
        refuse_kernel_file_system(directory, name)?;
        let mode = FileType::Directory.as_raw_mode() | 0o700;
        let top = Entry { mode, uid: geteuid().as_raw(), gid: getegid().as_raw(), ..Entry::default() };
        self.sink.push(|| Record::Entry(top.clone()))?;
        self.new.push(Record::Entry(top))?;
        let stored = stored_name(name);
        let old = self.catch_up(Some(&stored), is_known)?;
        self.child(directory, name, stored, &join(b".", name), old, 1)?;
        self.catch_up(None, is_known)?;
        self.end(is_known)
    }

    /// Describes the entry `source` of `parent` under `name`.
    fn child(
        &mut self,
        parent: &Node,
        source: &[u8],
        name: Vec<u8>,
        path: &[u8],
        old: Option<Entry>,
        depth: usize,
    ) -> Result<()> {
        // Most files are unchanged and have one name, which a single call shows.
        if let Some(known) = old.as_ref().filter(|old| old.stamp.is_some())
            && let Some(status) = Status::find(parent, source).context("inspect", path)?
            && status.links == 1
            && known.stamp == Some(stamp(&status))
        {
            return self.carry_over(known.clone());
        }
        let node = match Node::open(parent, source) {
            Err(Errno::NOENT) => return self.remove(old),
            result => result.context("open", path)?,
        };
        let status = node.status().context("inspect", path)?;
        if matches!(status.file_type, FileType::Socket | FileType::Unknown) {
            return self.remove(old);
        }
        if let Some(target) = self.links.visit(path, &status, &mut Report::default()) {
            self.skip(old.as_ref())?;
            let link = Entry { name, target, ..Entry::default() };
            // Sent even if it is unchanged, because its target may have been replaced.
            self.sink.push(|| Record::Entry(link.clone()))?;
            return self.new.push(Record::Entry(link));
        }
        if let Some(known) = old.as_ref().filter(|old| old.stamp == Some(stamp(&status))) {
            return self.carry_over(known.clone());
        }

        let entry = Entry { name, ..metadata::read(&node, &status, path, &mut self.buffer)? };
        let is_known = entry.opens() && old.as_ref().is_some_and(|old| old.file_type() == status.file_type);
        if !is_known {
            self.skip(old.as_ref())?;
        }
        match status.file_type {
            FileType::Directory => self.directory(&node, entry, path, Place { depth, is_known }),
            FileType::RegularFile => self.file(parent, &node, &status, entry, path, is_known),
            _ => {
                if old.as_ref() != Some(&entry) {
                    self.sink.push(|| Record::Entry(entry.clone()))?;
                }
                self.new.push(Record::Entry(entry))
            }
        }
    }

    /// Takes a regular file from the previous manifest.
    fn carry_over(&mut self, entry: Entry) -> Result<()> {
        self.new.push(Record::Entry(entry))?;
        self.carry_over_blocks(true)?;
        self.cursor(true).map_or(Ok(()), Cursor::close)?;
        self.new.push(END)
    }

    fn carry_over_blocks(&mut self, is_known: bool) -> Result<()> {
        while let Some(block) = self.old_block(is_known, u64::MAX)? {
            self.new.push(Record::Block(block))?;
        }
        Ok(())
    }

    fn old_block(&mut self, is_known: bool, up_to: u64) -> Result<Option<Block>> {
        self.cursor(is_known).map_or(Ok(None), |cursor| cursor.block_up_to(up_to))
    }

    fn file(
        &mut self,
        parent: &Node,
        node: &Node,
        status: &Status,
        entry: Entry,
        path: &[u8],
        is_known: bool,
    ) -> Result<()> {
        let size = entry.size;
        let file = File::from(node.open_for_reading().context("open", path)?);
        let is_deferred = self.clones.as_mut().is_some_and(|clones| clones.defer(parent, &file, path, size));
        let entry = Entry { is_deferred, ..entry };
        let is_settled = status.ctime.tv_sec < self.settled_before;
        self.sink.push(|| Record::Entry(Entry { in_place: is_known, ..entry.clone() }))?;
        self.new.push(Record::Entry(Entry { stamp: is_settled.then(|| stamp(status)), ..entry }))?;
        if is_deferred {
            self.carry_over_blocks(is_known)?;
        } else {
            self.content(&file, size, path, is_known)?;
        }
        self.end(is_known)
    }

    /// Compares a file's blocks with those at the cursor, and leaves that at the end of the file.
    pub(super) fn content(&mut self, file: &File, size: u64, path: &[u8], is_known: bool) -> Result<()> {
        let mut index = 0;
        // Whether `index` may lie in a hole.
        let mut may_skip = size > BLOCK_SIZE;
        while index * BLOCK_SIZE < size {
            if std::mem::take(&mut may_skip) {
                index = next_data(file, index * BLOCK_SIZE, size).context("read", path)?;
                continue;
            }
            let length = (size - index * BLOCK_SIZE).min(BLOCK_SIZE) as usize;
            read_block(file, &mut self.buffer[..length], index * BLOCK_SIZE).context("read", path)?;
            (self.progress)(length as u64).map_err(Error::stream)?;
            may_skip = is_zero(&self.buffer[..length]);
            if !may_skip {
                self.block(index, length, is_known)?;
            }
            index += 1;
        }
        self.zero_before(size.div_ceil(BLOCK_SIZE), is_known)?;
        // The rest lies beyond the new end.
        while self.old_block(is_known, u64::MAX)?.is_some() {}
        Ok(())
    }

    /// Handles the block in the buffer, which is not all zeros.
    fn block(&mut self, index: u64, length: usize, is_known: bool) -> Result<()> {
        self.zero_before(index, is_known)?;
        let old = self.old_block(is_known, index)?;
        let content = &self.buffer[..length];
        let hash = xxh3_128(content).to_le_bytes().to_vec();
        if old.is_none_or(|old| old.bytes != hash) {
            self.sink.push(|| Record::Block(Block { index, bytes: content.to_vec() }))?;
        }
        self.new.push(Record::Block(Block { index, bytes: hash }))
    }

    /// Clears the blocks before `end` that had data and have not been seen to have any now.
    fn zero_before(&mut self, end: u64, is_known: bool) -> Result<()> {
        let Some(last) = end.checked_sub(1) else { return Ok(()) };
        while let Some(old) = self.old_block(is_known, last)? {
            self.sink.push(|| Record::Block(Block { index: old.index, bytes: Vec::new() }))?;
        }
        Ok(())
    }
}

fn stamp(status: &Status) -> Stamp {
    Stamp { inode: status.id.1, ctime_seconds: status.ctime.tv_sec, ctime_nanos: status.ctime.tv_nsec as u32 }
}

/// The first block from `offset` on that may have data.
fn next_data(file: &File, offset: u64, size: u64) -> Result<u64, Errno> {
    match seek(file, SeekFrom::Data(offset)) {
        Ok(data) => Ok(data.clamp(offset, size) / BLOCK_SIZE),
        Err(Errno::NXIO) => Ok(size.div_ceil(BLOCK_SIZE)),
        Err(Errno::INVAL | Errno::NOTSUP | Errno::NOTTY) => Ok(offset / BLOCK_SIZE),
        Err(error) => Err(error),
    }
}

/// What a file has lost since its size was read counts as zeros.
fn read_block(file: &File, block: &mut [u8], offset: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < block.len() {
        match file.read_at(&mut block[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    block[filled..].fill(0);
    Ok(())
}

fn is_zero(block: &[u8]) -> bool {
    static ZEROS: [u8; BLOCK_SIZE as usize] = [0; BLOCK_SIZE as usize];
    block == &ZEROS[..block.len()]
}
