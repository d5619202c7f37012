//! The parts of a sparse file that hold data. Copies and comparisons read only these, so their cost does not depend on a
//! disk's size.

use std::fs::File;
use std::io;
use std::ops::Range;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

pub(super) const MIB: u64 = 1 << 20;
/// A seed is an entry in the log, and each part of a comparison starts a process.
const MAX_PARTS: usize = 256;

/// The parts of the first `size_bytes` of a file, in MiB. They may include some holes. Blocks.
pub(super) fn of(file: &File, size_bytes: u64) -> io::Result<Vec<Range<u64>>> {
    let mut parts: Vec<Range<u64>> = Vec::new();
    let mut position = 0;
    loop {
        let start = match seek(file, SeekFrom::Data(position)) {
            Ok(start) if start < size_bytes => start,
            Ok(_) | Err(Errno::NXIO) => return Ok(at_most(MAX_PARTS, parts)),
            Err(error) => return Err(error.into()),
        };
        let part = start / MIB..seek(file, SeekFrom::Hole(start))?.min(size_bytes).div_ceil(MIB);
        position = part.end * MIB;
        match parts.last_mut() {
            Some(last) if last.end == part.start => last.end = part.end,
            _ => parts.push(part),
        }
    }
}

/// Closes the narrowest gaps until only `limit` parts are left.
fn at_most(limit: usize, parts: Vec<Range<u64>>) -> Vec<Range<u64>> {
    let mut gaps: Vec<Range<u64>> =
        parts.array_windows().map(|[left, right]| left.end..right.start).collect();
    gaps.sort_by_key(|gap| std::cmp::Reverse(gap.end - gap.start));
    gaps.truncate(limit - 1);
    gaps.sort_by_key(|gap| gap.start);
    let starts = parts.first().map(|first| first.start).into_iter().chain(gaps.iter().map(|gap| gap.end));
    let ends = gaps.iter().map(|gap| gap.start).chain(parts.last().map(|last| last.end));
    starts.zip(ends).map(|(start, end)| start..end).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn every_written_byte_is_in_a_part_and_the_stamp_is_not() {
        let file = tempfile::tempfile().unwrap();
        for offset in [0, MIB + 5, 100 * MIB - 1, 1000 * MIB] {
            file.write_all_at(b"ab", offset).unwrap();
        }
        assert_eq!(of(&file, 1000 * MIB).unwrap(), [0..2, 99..101]);
    }

    #[test]
    fn the_narrowest_gaps_are_closed_first() {
        let parts = vec![0..1, 3..4, 50..51, 52..53, 90..91];
        assert_eq!(at_most(3, parts.clone()), [0..4, 50..53, 90..91]);
        assert_eq!(at_most(9, parts.clone()), parts);
        assert!(at_most(3, Vec::new()).is_empty());
    }
}
