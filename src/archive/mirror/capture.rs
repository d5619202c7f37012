//! Splits a scan in two, so that a tree's writers need to be paused only for the first part.
//!
//! That part clones each large changed file where the file system has reflinks, instead of reading it. Its entries in the patch
//! and the manifest are marked as deferred, and the second part fills them in from the clones.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek as _};

use rustix::fs::{self, Mode, OFlags};

use super::manifest::Manifest;
use super::record::{Depth, Entry, Reader, Record};
use super::scan::{Options, Output, Scan, Scanner};
use crate::BUFFER_SIZE;
use crate::error::{Context, Error, Result, quote};
use crate::node::Node;

/// A smaller file is read from the page cache in about the time that cloning it takes.
const MIN_CLONED_BYTES: u64 = 4 << 20;
/// Each clone holds a descriptor.
const MAX_CLONES: usize = 256;
/// The `statfs` types of XFS, Btrfs, bcachefs and ZFS.
const CLONING_FILE_SYSTEMS: [u32; 4] = [0x5846_5342, 0x9123_683e, 0xca45_1a4e, 0x2fc1_2fc1];
const SPOOL: &[u8] = b"the list of changes";

/// A changed file that [`capture`] could not clone, and so had to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LargeFile {
    /// Its path in the tree, quoted for a message.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

/// A file as it was during the capture.
struct Cloned {
    file: File,
    path: Vec<u8>,
}

/// The files that a scan leaves for later, in its order.
#[derive(Default)]
pub(super) struct Clones {
    files: Vec<Cloned>,
    largest_read: Option<LargeFile>,
}

impl Clones {
    /// Returns whether the file was cloned. Otherwise the caller reads it.
    pub(super) fn defer(&mut self, directory: &Node, file: &File, path: &[u8], size: u64) -> bool {
        if size < MIN_CLONED_BYTES {
            return false;
        }
        if self.files.len() < MAX_CLONES
            && let Some(file) = reflink(directory, file)
        {
            self.files.push(Cloned { file, path: path.to_vec() });
            return true;
        }
        if self.largest_read.as_ref().is_none_or(|largest| largest.bytes < size) {
            let name = quote(path.strip_prefix(b"./").unwrap_or(path));
            self.largest_read = Some(LargeFile { name, bytes: size });
        }
        false
    }
}

/// The clone has no name, so it changes nothing in the directory and cannot outlast a crash.
fn reflink(directory: &Node, file: &File) -> Option<File> {
    if !CLONING_FILE_SYSTEMS.contains(&(fs::fstatfs(file).ok()?.f_type as u32)) {
        return None;
    }
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let clone = fs::openat(directory, ".", flags, Mode::RUSR | Mode::WUSR).ok()?;
    fs::ioctl_ficlone(&clone, file).ok()?;
    Some(clone.into())
}

/// The changes to a tree up to one moment. The tree may change again.
pub struct Capture {
    /// For a deferred file, it has the blocks of the previous manifest.
    manifest: Manifest,
    spool: File,
    clones: Vec<Cloned>,
    sends_pages: bool,
}

/// Like [`super::scan_with`], but keeps the changes in the empty file `spool` and in clones.
///
/// Sets `largest_read` even if it fails, because that file is the likely reason for a scan that was ended as too slow.
pub fn capture(
    scan: Scan<'_>,
    options: Options<'_>,
    spool: File,
    largest_read: &mut Option<LargeFile>,
) -> Result<Capture, Error> {
    let mut spool = BufWriter::with_capacity(BUFFER_SIZE, spool);
    let mut clones = Clones::default();
    let scanned = Scanner::run(scan, options, Output::Patch(&mut spool), Some(&mut clones));
    *largest_read = clones.largest_read;
    let manifest = scanned?;
    let spool = spool.into_inner().map_err(|error| error.into_error()).context("write", SPOOL)?;
    Ok(Capture { manifest, spool, clones: clones.files, sends_pages: options.sends_pages })
}

impl Capture {
    /// Sends the changes to `output`, and returns the manifest that a scan would have made at the moment of the capture.
    /// `storage` and `progress` are as in [`Scan`].
    pub fn finish(
        mut self,
        storage: File,
        output: Output<'_>,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<Manifest, Error> {
        self.spool.rewind().context("read", SPOOL)?;
        let mut patch = Spool {
            reader: Reader::new(BufReader::with_capacity(BUFFER_SIZE, self.spool)),
            depth: Depth::default(),
        };
        let has_clones = !self.clones.is_empty();
        let mut scanner = Scanner::resume(&self.manifest, storage, self.sends_pages, output, progress)?;
        for Cloned { file, path } in self.clones {
            patch.replay(&mut scanner)?;
            let size = scanner.copy_manifest()?.unwrap_or_default();
            scanner.content(&file, size, &path, true)?;
        }
        patch.replay(&mut scanner)?;
        if !has_clones {
            drop(scanner);
            return Ok(self.manifest);
        }
        scanner.copy_manifest()?;
        let mut manifest = scanner.finish()?;
        manifest.position = self.manifest.position;
        Ok(manifest)
    }
}

struct Spool<R> {
    reader: Reader<R>,
    depth: Depth,
}

impl<R: Read> Spool<R> {
    /// Sends records up to the end of the patch, or up to the entry of the next deferred file.
    fn replay(&mut self, scanner: &mut Scanner<'_>) -> Result<()> {
        loop {
            let record = self.reader.next_record()?;
            let is_last = self.depth.follow(&record)?;
            match record {
                Record::Entry(entry) if entry.is_deferred => {
                    return scanner.send(Record::Entry(Entry { is_deferred: false, ..entry }));
                }
                record => scanner.send(record)?,
            }
            if is_last {
                return Ok(());
            }
        }
    }
}
