//! The maps of sparse files: old GNU, and pax 1.0.

use std::ops::Range;

use tar::{GnuExtSparseHeader, GnuHeader, GnuSparseHeader};

use super::input::Input;
use super::{MAX_EXTENTS, number, padding};
use crate::entry::Layout;
use crate::error::{Error, Result};

/// Encodes the pax 1.0 map, which precedes the data.
pub(super) fn encode(layout: &Layout) -> Vec<u8> {
    // GNU tar takes the size of the file from a final empty extent.
    let end = layout.size..layout.size;
    let mut map = format!("{}\n", layout.extents.len() + 1).into_bytes();
    for extent in layout.extents.iter().chain([&end]) {
        map.extend(format!("{}\n{}\n", extent.start, extent.end - extent.start).bytes());
    }
    map.resize(map.len() + padding(map.len() as u64), 0);
    map
}

pub(super) fn read_pax(input: &mut Input, size: u64, stored_size: u64) -> Result<Layout> {
    let start = input.position;
    let mut layout = Layout { size, extents: Vec::new() };
    for _ in 0..read_line(input)? {
        let offset = read_line(input)?;
        let length = read_line(input)?;
        push(input, &mut layout, offset..offset.saturating_add(length))?;
    }
    input.skip_padding()?;
    let data_size = stored_size.checked_sub(input.position - start).ok_or_else(|| malformed(input))?;
    verify(input, layout, data_size)
}

pub(super) fn read_gnu(input: &mut Input, header: &GnuHeader, stored_size: u64) -> Result<Layout> {
    let size = number::field(&header.realsize).ok_or_else(|| malformed(input))?;
    let mut layout = Layout { size, extents: Vec::new() };
    push_gnu(input, &mut layout, &header.sparse)?;
    let mut continues = header.isextended != [0];
    while continues {
        let mut block = GnuExtSparseHeader::new();
        input.read_exact(block.as_mut_bytes())?;
        push_gnu(input, &mut layout, &block.sparse)?;
        continues = block.isextended != [0];
    }
    verify(input, layout, stored_size)
}

fn read_line(input: &mut Input) -> Result<u64> {
    let mut line = [0; 21];
    for length in 0..line.len() {
        input.read_exact(&mut line[length..=length])?;
        if line[length] == b'\n' {
            return number::decimal(&line[..length]).ok_or_else(|| malformed(input));
        }
    }
    Err(malformed(input))
}

fn push_gnu(input: &Input, layout: &mut Layout, slots: &[GnuSparseHeader]) -> Result<()> {
    for slot in slots.iter().take_while(|slot| !slot.is_empty()) {
        let offset: u64 = number::field(&slot.offset).ok_or_else(|| malformed(input))?;
        let length = number::field(&slot.numbytes).ok_or_else(|| malformed(input))?;
        push(input, layout, offset..offset.saturating_add(length))?;
    }
    Ok(())
}

fn push(input: &Input, layout: &mut Layout, extent: Range<u64>) -> Result<()> {
    if layout.extents.len() == MAX_EXTENTS {
        let problem = format!("has over {MAX_EXTENTS} extents; create the archive without --sparse");
        return Err(Error::invalid_entry(input.latest.as_deref().unwrap_or_default(), problem));
    }
    let overlaps = layout.extents.last().is_some_and(|previous| extent.start < previous.end);
    if overlaps || extent.end > layout.size {
        return Err(malformed(input));
    }
    layout.extents.push(extent);
    Ok(())
}

fn verify(input: &Input, layout: Layout, data_size: u64) -> Result<Layout> {
    let is_consistent = layout.data_size() == data_size && i64::try_from(layout.size).is_ok();
    if is_consistent { Ok(layout) } else { Err(malformed(input)) }
}

fn malformed(input: &Input) -> Error {
    input.damaged("the map of a sparse file is malformed")
}
