//! Finds the holes of a file without reading it.

use std::fs::File;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use crate::entry::Layout;
use crate::error::{Context, Result};
use crate::format::{BLOCK_SIZE, MAX_EXTENTS};
use crate::summary::Report;

/// GNU tar reads each extent from whole blocks.
const ALIGNMENT: u64 = BLOCK_SIZE as u64;

pub(super) fn scan(file: &File, size: u64, name: &[u8], report: &mut Report) -> Result<Layout> {
    let mut extents = Vec::new();
    let mut position = 0;
    while position < size {
        let data = match seek(file, SeekFrom::Data(position)) {
            Err(Errno::NXIO) => break,
            Err(Errno::INVAL | Errno::NOTSUP | Errno::NOTTY) => return Ok(Layout::dense(size)),
            result => result.context("read", name)?.max(position),
        };
        if data >= size {
            break;
        }
        let hole = match seek(file, SeekFrom::Hole(data)) {
            // The file shrank, which reading it will report.
            Err(Errno::NXIO) => size,
            result => result.context("read", name)?,
        };
        // Always advances, even if a hole was punched between the two calls.
        position = hole.clamp(data + 1, size).next_multiple_of(ALIGNMENT).min(size);
        // The map needs room for this extent and for its terminator.
        let is_map_full = extents.len() + 2 == MAX_EXTENTS;
        if is_map_full && position < size {
            report.warn_about(name, "has too many holes, so the last ones were packed as zeros");
            position = size;
        }
        extents.push(data - data % ALIGNMENT..position);
    }
    Ok(Layout { size, extents })
}
