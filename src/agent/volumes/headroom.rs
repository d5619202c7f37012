//! Stops a copy before it fills a disk that the engine, other tasks and perhaps a manager depend on.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// What stays free on a large disk.
const MAX_HEADROOM: u64 = 512 << 20;
/// What stays free on a small one.
const HEADROOM_PERCENT: u64 = 5;
/// The bytes between two checks. The first comes only after these, so that a small file can repair a full node.
pub(super) const UNCHECKED_BYTES: usize = 1 << 20;

/// Watches a disk while something fills it.
pub(crate) struct Headroom {
    /// A directory on the disk. `None` if it may be filled.
    watched: Option<PathBuf>,
    unchecked_bytes: usize,
}

impl Headroom {
    pub(crate) fn new(watched: Option<PathBuf>) -> Self {
        Self { watched, unchecked_bytes: 0 }
    }

    /// Counts bytes that are about to be written.
    pub(crate) fn take(&mut self, bytes: usize) -> io::Result<()> {
        if let Some(directory) = self.watched.as_ref().filter(|_| self.unchecked_bytes >= UNCHECKED_BYTES) {
            self.unchecked_bytes = 0;
            check(directory)?;
        }
        self.unchecked_bytes = self.unchecked_bytes.saturating_add(bytes);
        Ok(())
    }
}

/// The free and the total bytes of a directory's disk.
pub(crate) fn space(directory: &Path) -> io::Result<(u64, u64)> {
    let disk = nix::sys::statvfs::statvfs(directory)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
    Ok((bytes(disk.blocks_available()), bytes(disk.blocks())))
}

/// Fails if a directory's disk is nearly full.
pub(crate) fn check(directory: &Path) -> io::Result<()> {
    let (free_bytes, total_bytes) = space(directory)?;
    if is_nearly_full(free_bytes, total_bytes) {
        return Err(io::Error::other("the node's disk is nearly full: free some space, or use another node"));
    }
    Ok(())
}

/// Whether a disk may have no room even for a directory or a record.
pub(super) fn is_full(path: &Path) -> bool {
    space(path).is_ok_and(|(free_bytes, _)| free_bytes < UNCHECKED_BYTES as u64)
}

/// Whether a directory's disk can take `bytes` without becoming nearly full.
pub(super) fn fits(directory: &Path, bytes: u64) -> io::Result<bool> {
    let (free_bytes, total_bytes) = space(directory)?;
    Ok(!is_nearly_full(free_bytes.saturating_sub(bytes), total_bytes))
}

/// Reads a stream while there is room for it.
pub(crate) struct WithHeadroom<R> {
    stream: R,
    headroom: Headroom,
}

impl<R> WithHeadroom<R> {
    pub(crate) fn new(stream: R, watched: Option<PathBuf>) -> Self {
        Self { stream, headroom: Headroom::new(watched) }
    }
}

impl<R: Read> Read for WithHeadroom<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        self.headroom.take(count)?;
        Ok(count)
    }
}

fn is_nearly_full(free_bytes: u64, total_bytes: u64) -> bool {
    free_bytes < MAX_HEADROOM.min(total_bytes / 100 * HEADROOM_PERCENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headroom_is_a_share_of_a_small_disk_and_fixed_on_a_large_one() {
        for (free_mib, total_mib, expected) in
            [(4, 100, true), (6, 100, false), (511, 1 << 20, true), (512, 1 << 20, false), (0, 0, false)]
        {
            assert_eq!(
                is_nearly_full(free_mib << 20, total_mib << 20),
                expected,
                "{free_mib} of {total_mib}"
            );
        }
    }
}
