//! The tar format. Nothing here touches the file system.

mod acl;
mod header;
mod input;
mod number;
mod pax;
mod reader;
mod sparse;
mod writer;
mod xattrs;

pub(crate) use reader::Reader;
pub(crate) use writer::Writer;

pub(crate) const BLOCK_SIZE: usize = 512;

/// The largest pax header or GNU long name.
pub(crate) const MAX_METADATA_SIZE: usize = 1 << 20;

/// The most extents in the map of a sparse file, which take 16 MiB.
pub(crate) const MAX_EXTENTS: usize = 1 << 20;

/// The number of bytes from `position` to the next block boundary.
fn padding(position: u64) -> usize {
    (position.wrapping_neg() % BLOCK_SIZE as u64) as usize
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|&byte| byte == 0)
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let index = bytes.iter().position(|&byte| byte == separator)?;
    Some((&bytes[..index], &bytes[index + 1..]))
}

fn until_nul(bytes: &[u8]) -> &[u8] {
    split_once(bytes, 0).map_or(bytes, |(before, _)| before)
}
