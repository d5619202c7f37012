//! Makes one tree equal to another, in passes that send only what has changed.
//!
//! A [`Manifest`] describes a tree down to the hash of each block. [`scan()`] walks a tree beside an earlier manifest, and yields
//! a new one and a patch from the old to the new. Two trees are equal if their manifests have the same digest, so scanning the
//! copy verifies it. Manifests are files, so that memory hardly grows with the tree.

mod apply;
mod capture;
mod changes;
mod demand;
mod holding;
mod listing;
mod manifest;
mod metadata;
mod record;
mod release;
pub mod salvage;
mod scan;
mod switch;
mod written;

use std::io::{Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use rustix::fs::{self, AtFlags, FileType};

use self::apply::Applier;
pub use self::capture::{Capture, LargeFile, capture};
pub use self::demand::Demand;
pub use self::holding::hold;
use self::listing::Listing;
pub use self::manifest::Manifest;
use self::record::{Depth, Reader};
pub use self::release::release;
pub use self::scan::{OpenFiles, Options, Output, Scan, Scope, scan, scan_with};
pub use self::switch::{clear, install, is_vacant, single_file, withdraw};
pub use self::written::Written;
use crate::MAX_DEPTH;
use crate::error::{Context, Error, Result};
use crate::node::{Node, sync_file_system};
use crate::root::{FinalSymlink, Root};

/// The unit in which files are compared and sent. A block of zeros becomes a hole.
const BLOCK_SIZE: u64 = 64 << 10;
/// The unit in which a block is sent once its file is known to change.
const PAGE_SIZE: u64 = 4 << 10;

/// A single file is mirrored as a directory with one entry, whose name ends with this. This is a storage format.
const FILE_SUFFIX: &[u8] = b".quorate-file";
/// The longest name that Linux allows.
const MAX_NAME: usize = 255;

/// Applies one patch to a tree that nothing else changes. Repeating an interrupted call completes it.
pub fn apply(root: &Root, patch: &mut dyn Read) -> Result<(), Error> {
    feed(Applier::new(root)?, patch)
}

/// Like [`apply()`], and adds to `written` what a scan must read back.
pub fn apply_noting(root: &Root, patch: &mut dyn Read, written: &mut Written) -> Result<(), Error> {
    let mut applier = Applier::new(root)?;
    applier.written = Some(written);
    feed(applier, patch)
}

fn feed(mut applier: Applier<'_>, patch: &mut dyn Read) -> Result<()> {
    let mut reader = Reader::new(patch);
    while !applier.feed(reader.next_record()?)? {}
    Ok(())
}

/// Copies one patch or manifest, and nothing that follows it.
pub fn copy_stream(input: &mut dyn Read, output: &mut dyn Write) -> Result<(), Error> {
    let mut reader = Reader::new(input);
    let mut depth = Depth::default();
    loop {
        let record = reader.next_record()?;
        let is_last = depth.follow(&record)?;
        record::write(output, record, &mut Vec::new())?;
        if is_last {
            return Ok(());
        }
    }
}

/// Writes the tree's file system to disk. A write through a memory mapping then changes its file's ctime again.
pub fn sync(root: &Root) -> Result<(), Error> {
    let directory = match root.single_file() {
        Some((directory, _)) => directory.open_for_reading(),
        None => top(root)?.open_for_reading(),
    };
    sync_file_system(directory.context("open", b".")?).context("sync", b".")
}

/// Writes one regular file of a tree to disk. Opens nothing else, whatever has taken its name.
pub fn sync_file(root: &Root, path: &Path) -> Result<(), Error> {
    let path = path.as_os_str().as_bytes();
    let node = root.resolve(path, FinalSymlink::Keep)?;
    if !node.status().context("inspect", path)?.file_type.is_file() {
        return Ok(());
    }
    node.open_for_reading().and_then(fs::fsync).context("sync", path)
}

/// An estimate of the bytes that a tree takes up.
pub fn disk_usage(root: &Root) -> Result<u64, Error> {
    let Some((directory, name)) = root.single_file() else { return usage_below(&top(root)?, 0) };
    let stat = fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW).context("inspect", name)?;
    Ok(stat.st_blocks as u64 * 512)
}

fn usage_below(directory: &Node, depth: usize) -> Result<u64> {
    let mut total = 0_u64;
    let mut listing = Listing::open(directory, b".")?;
    while let Some(name) = listing.next()? {
        total = total.saturating_add(usage_of(directory, &name, depth)?);
    }
    Ok(total)
}

fn usage_of(directory: &Node, name: &[u8], depth: usize) -> Result<u64> {
    let Ok(stat) = fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) else { return Ok(0) };
    let is_directory = FileType::from_raw_mode(stat.st_mode).is_dir();
    let sharers: u64 = if is_directory { 1 } else { stat.st_nlink.max(1) as _ };
    let own = stat.st_blocks as u64 * 512 / sharers;
    // It may have been replaced since.
    let child = (is_directory && depth < MAX_DEPTH).then(|| Node::open(directory, name).ok()).flatten();
    match child.filter(|child| child.status().is_ok_and(|now| now.file_type.is_dir())) {
        Some(child) => Ok(own.saturating_add(usage_below(&child, depth + 1)?)),
        None => Ok(own),
    }
}

fn top(root: &Root) -> Result<Node> {
    root.resolve(b"", FinalSymlink::Keep)
}

/// The name of a single file in its copy.
fn stored_name(name: &[u8]) -> Vec<u8> {
    [&name[..name.len().min(MAX_NAME - FILE_SUFFIX.len())], FILE_SUFFIX].concat()
}

/// The path of a child, as messages and hard links name it.
fn join(parent: &[u8], name: &[u8]) -> Vec<u8> {
    [parent, b"/", name].concat()
}
