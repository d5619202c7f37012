//! The write-ahead log (WAL): two files used alternately.
//!
//! Making a small batch durable in sled takes several writes, two threads and a metadata update. A frame in a
//! preallocated file takes one write and one fdatasync. A batch is durable once it is here, and is
//! checkpointed into sled later (see [`crate::journaled`]).
//!
//! Each *segment* overwrites one file from the start. Frames carry their segment and sequence numbers, so old
//! data need not be erased: a segment ends where the numbers stop matching, or at the zeros after its last frame.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::backend::{Batch, Change};
use crate::reserve::Reserve;

/// The size at which a segment is rotated.
const SEGMENT_BYTES: u64 = 8 << 20;
/// Preallocation step. Syncing a frame inside the allocated space writes no metadata.
const PREALLOCATE_BYTES: u64 = 1 << 20;
const MAGIC: [u8; 4] = *b"QJ01";
/// Written after each frame, and overwritten by the magic of the next.
const TERMINATOR: [u8; MAGIC.len()] = [0; MAGIC.len()];
/// Magic, payload length, segment, frame number, frames in the previous segment, and CRC-32 of all but the
/// magic.
const HEAD: usize = 4 + 4 + 8 + 4 + 4 + 4;
/// Valid segment numbers. The upper bound is never reached, and leaves room to count on from any of them.
const SEGMENTS: Range<u64> = 1..1 << 63;
/// The value length that denotes a deletion.
const REMOVED: u32 = u32::MAX;

#[derive(Debug)]
pub(crate) struct Journal {
    files: [File; 2],
    lengths: [u64; 2],
    segment: u64,
    /// Frames in this segment; `before` counts those in the previous one.
    frames: u32,
    before: u32,
    offset: u64,
    /// The next frame, with room for its head.
    frame: Vec<u8>,
    reserve: Reserve,
}

/// A point in the journal: after the first `frames` frames of `segment`. Segments count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) segment: u64,
    pub(crate) frames: u32,
}

impl Position {
    pub(crate) fn start_of(segment: u64) -> Position {
        Position { segment, frames: 0 }
    }
}

/// The batches to replay.
#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) batches: Vec<Batch>,
    /// Set if durable frames are missing after them.
    pub(crate) gap: Option<String>,
}

/// The contents of one file.
#[derive(Debug, Default)]
struct Segment {
    number: u64,
    before: u32,
    frames: u32,
    batches: Vec<Batch>,
}

impl Journal {
    /// Opens the journal in `dir` and returns the batches after `checkpoint`, or all of them. Starts a new
    /// segment, so the caller must checkpoint those batches before it writes.
    pub(crate) fn open(dir: &Path, checkpoint: Option<Position>) -> io::Result<(Journal, Written)> {
        let open = |name| {
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(dir.join(name))
        };
        let mut files = [open("journal.0")?, open("journal.1")?];
        let mut segments = Vec::new();
        for file in &mut files {
            segments.extend(
                read(file)?.filter(|segment| checkpoint.is_none_or(|at| segment.number >= at.segment)),
            );
        }
        segments.sort_by_key(|segment| segment.number);
        let oldest = Position::start_of(segments.first().map_or(1, |segment| segment.number));
        let from = checkpoint.unwrap_or(oldest);
        // Never reuse the number of a partly checkpointed segment, even if its file is unreadable.
        let used = if from.frames > 0 { from.segment } else { from.segment - 1 };
        let last = segments.last().map_or(used, |segment| segment.number);
        let mut written = Written::default();
        let mut before = (from.segment - 1, None);
        for segment in segments {
            if segment.number != before.0 + 1 || before.1.is_some_and(|frames| frames != segment.before) {
                let lost = segment.number - 1;
                let next = segment.number;
                written.gap = Some(format!("WAL segment {lost} is incomplete but segment {next} follows it"));
                break;
            }
            before = (segment.number, Some(segment.frames));
            // Skip checkpointed frames: if the file is damaged, its prefix would overwrite newer values.
            let skip = if segment.number == from.segment { from.frames as usize } else { 0 };
            written.batches.extend(segment.batches.into_iter().skip(skip));
        }
        let lengths = [files[0].metadata()?.len(), files[1].metadata()?.len()];
        let segment = last + 1;
        let frame = vec![0; HEAD];
        let reserve = Reserve::default();
        let journal = Journal { files, lengths, segment, frames: 0, before: 0, offset: 0, frame, reserve };
        Ok((journal, written))
    }

    /// Allocates a whole segment in each file, and lets larger ones use `reserve` when the disk is full.
    pub(crate) fn set_reserve(&mut self, reserve: Reserve) {
        for file in &self.files {
            reserve.allocate_if_free(file, SEGMENT_BYTES + PREALLOCATE_BYTES);
        }
        self.reserve = reserve;
    }

    fn write_at(&self, file: usize, bytes: &[u8], offset: u64) -> io::Result<()> {
        let file = &self.files[file];
        self.reserve.extend(file, || file.write_all_at(bytes, offset))
    }

    /// The end of the synced frames.
    pub(crate) fn position(&self) -> Position {
        Position { segment: self.segment, frames: self.frames }
    }

    /// Adds a batch to the next frame.
    pub(crate) fn add(&mut self, batch: &Batch) {
        for (tree, changes) in [(0, &batch.meta), (1, &batch.log)] {
            for (key, value) in changes {
                self.frame.push(tree);
                self.frame.extend_from_slice(&(key.len() as u32).to_le_bytes());
                self.frame
                    .extend_from_slice(&value.as_ref().map_or(REMOVED, |v| v.len() as u32).to_le_bytes());
                self.frame.extend_from_slice(key);
                self.frame.extend_from_slice(value.as_deref().unwrap_or_default());
            }
        }
    }

    /// Returns once everything that was added is on the device.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        if self.frame.len() == HEAD {
            return Ok(());
        }
        let bytes = (self.frame.len() - HEAD) as u32;
        let mut head = Vec::with_capacity(HEAD);
        head.extend_from_slice(&MAGIC);
        head.extend_from_slice(&bytes.to_le_bytes());
        head.extend_from_slice(&self.segment.to_le_bytes());
        head.extend_from_slice(&self.frames.to_le_bytes());
        head.extend_from_slice(&self.before.to_le_bytes());
        let crc = checksum(&head, &self.frame[HEAD..]);
        head.extend_from_slice(&crc.to_le_bytes());
        self.frame[..HEAD].copy_from_slice(&head);
        let file = (self.segment % 2) as usize;
        let length = self.frame.len();
        let end = self.offset + (length + TERMINATOR.len()) as u64;
        if end > self.lengths[file] {
            let zeros = vec![0; (end.next_multiple_of(PREALLOCATE_BYTES) - end) as usize];
            self.write_at(file, &zeros, end)?;
            self.lengths[file] = end + zeros.len() as u64;
        }
        // Old values follow in the file, and a user can choose one that looks like the next frame.
        self.frame.extend_from_slice(&TERMINATOR);
        let written = self.write_at(file, &self.frame, self.offset);
        self.frame.truncate(length);
        written?;
        self.files[file].sync_data()?;
        self.offset += length as u64;
        self.frames += 1;
        self.frame.truncate(HEAD);
        self.frame.shrink_to(SEGMENT_BYTES as usize / 8);
        Ok(())
    }

    /// Whether the segment is due for rotation.
    pub(crate) fn is_full(&self) -> bool {
        self.offset >= SEGMENT_BYTES
    }

    /// Whether rotation can no longer be deferred.
    pub(crate) fn is_at_limit(&self) -> bool {
        self.offset >= 2 * SEGMENT_BYTES
    }

    /// Starts the next segment. It overwrites the previous one, which must be fully checkpointed.
    pub(crate) fn rotate(&mut self) {
        self.segment += 1;
        self.before = self.frames;
        self.frames = 0;
        self.offset = 0;
    }

    /// Bytes that its files take.
    pub(crate) fn size(&self) -> u64 {
        self.lengths.iter().sum()
    }
}

/// The checksum of a frame's header and payload.
fn checksum(head: &[u8], content: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&head[MAGIC.len()..]);
    crc.update(content);
    crc.finalize()
}

/// Reads the valid prefix of a file's segment, if any.
fn read(file: &mut File) -> io::Result<Option<Segment>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    let mut segment = Segment::default();
    let mut at = 0;
    while let Some((number, place, before, content)) = frame(&bytes[at..]) {
        if place != segment.frames || (place > 0 && number != segment.number) {
            break;
        }
        let Some(batch) = changes(content) else { break };
        segment.number = number;
        segment.before = before;
        segment.frames += 1;
        segment.batches.push(batch);
        at += HEAD + content.len();
    }
    Ok(Some(segment).filter(|segment| segment.frames > 0))
}

/// Parses a frame into segment, frame number, frames in the previous segment, and payload.
fn frame(bytes: &[u8]) -> Option<(u64, u32, u32, &[u8])> {
    let number = |at: usize| bytes.get(at..)?.first_chunk().map(|b| u32::from_le_bytes(*b));
    let segment = bytes.get(8..)?.first_chunk().map(|b| u64::from_le_bytes(*b))?;
    let len = number(4)? as usize;
    let place = number(16)?;
    let before = number(20)?;
    let crc = number(24)?;
    let content = bytes.get(HEAD..HEAD.checked_add(len)?)?;
    let whole = bytes.starts_with(&MAGIC) && checksum(&bytes[..HEAD - 4], content) == crc;
    (whole && SEGMENTS.contains(&segment)).then_some((segment, place, before, content))
}

/// The changes of a frame, in their order.
fn changes(mut content: &[u8]) -> Option<Batch> {
    let mut batch = Batch::default();
    while let Some((tree, rest)) = content.split_first() {
        let (key, rest) = rest.split_first_chunk()?;
        let (value, rest) = rest.split_first_chunk()?;
        let key = u32::from_le_bytes(*key) as usize;
        let value = u32::from_le_bytes(*value);
        let (key, rest) = rest.split_at_checked(key)?;
        let (value, rest) = match value {
            REMOVED => (None, rest),
            len => rest.split_at_checked(len as usize).map(|(value, rest)| (Some(value.to_vec()), rest))?,
        };
        let change: Change = (key.to_vec(), value);
        if *tree == 0 {
            batch.meta.push(change)
        } else {
            batch.log.push(change)
        }
        content = rest;
    }
    Some(batch)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(n: u8) -> Batch {
        let log = vec![(vec![n; 12], Some(vec![n; 300])), (vec![n], None)];
        Batch { meta: vec![(b"vote".to_vec(), Some(vec![n]))], log }
    }

    /// Writes frames with these numbers.
    fn write(journal: &mut Journal, numbers: Range<u8>) {
        for n in numbers {
            journal.add(&batch(n));
            journal.sync().unwrap();
        }
    }

    fn found(dir: &Path, checkpointed: u64) -> Vec<u8> {
        let (_, written) = Journal::open(dir, Some(Position::start_of(checkpointed + 1))).unwrap();
        assert_eq!(written.gap, None);
        written.batches.iter().map(|batch| batch.log[1].0[0]).collect()
    }

    #[test]
    fn what_was_synced_is_found_and_what_is_checkpointed_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let (mut journal, written) = Journal::open(dir.path(), Some(Position::start_of(1))).unwrap();
        assert!(written.batches.is_empty());
        write(&mut journal, 0..5);
        journal.rotate();
        write(&mut journal, 5..8);
        journal.add(&batch(99));
        assert_eq!(found(dir.path(), 0), (0..8).collect::<Vec<_>>());
        assert_eq!(found(dir.path(), 1), [5, 6, 7]);
        assert_eq!(found(dir.path(), 2), [0_u8; 0]);
        let (_, Written { batches, .. }) = Journal::open(dir.path(), Some(Position::start_of(2))).unwrap();
        assert_eq!((&batches[0].meta, &batches[0].log), (&batch(5).meta, &batch(5).log));
    }

    #[test]
    fn a_segment_ignores_the_frames_of_the_one_it_overwrites() {
        let dir = tempfile::tempdir().unwrap();
        let (mut journal, _) = Journal::open(dir.path(), Some(Position::start_of(1))).unwrap();
        write(&mut journal, 0..9);
        journal.rotate();
        write(&mut journal, 10..12);
        journal.rotate();
        write(&mut journal, 20..23);
        assert_eq!(found(dir.path(), 1), [10, 11, 20, 21, 22]);
    }

    #[test]
    fn an_old_value_that_looks_like_the_next_frame_is_not_replayed() {
        // The bytes of segment 3's second frame.
        let dir = tempfile::tempdir().unwrap();
        let (mut journal, _) = Journal::open(dir.path(), Some(Position::start_of(3))).unwrap();
        write(&mut journal, 0..1);
        let start = journal.offset as usize;
        write(&mut journal, 66..67);
        let mut value = std::fs::read(dir.path().join("journal.1")).unwrap();
        value.truncate(journal.offset as usize);

        // Segment 1 stores them at the same offset, after the head, the tree and two lengths.
        let dir = tempfile::tempdir().unwrap();
        let (mut journal, _) = Journal::open(dir.path(), Some(Position::start_of(1))).unwrap();
        value[..start].fill(0);
        journal.add(&Batch { meta: Vec::new(), log: vec![(Vec::new(), Some(value.split_off(HEAD + 9)))] });
        journal.sync().unwrap();
        journal.rotate();
        write(&mut journal, 1..2);
        journal.rotate();
        write(&mut journal, 2..3);
        assert_eq!(found(dir.path(), 2), [2]);
    }

    #[test]
    fn a_frame_with_an_impossible_segment_number_is_ignored() {
        for segment in [0, u64::MAX] {
            let dir = tempfile::tempdir().unwrap();
            let (mut journal, _) = Journal::open(dir.path(), None).unwrap();
            journal.segment = segment;
            write(&mut journal, 0..1);
            let (journal, written) = Journal::open(dir.path(), None).unwrap();
            assert_eq!((journal.position(), written.batches.len()), (Position::start_of(1), 0));
        }
    }

    #[test]
    fn a_torn_end_is_left_out_and_a_hole_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let (mut journal, _) = Journal::open(dir.path(), Some(Position::start_of(1))).unwrap();
        write(&mut journal, 0..4);
        let end = journal.offset;
        journal.files[1].write_all_at(&[7; 3], end - 200).unwrap();
        assert_eq!(found(dir.path(), 0), [0, 1, 2]);
        // The next segment records that there were four frames.
        journal.rotate();
        write(&mut journal, 5..6);
        let (_, Written { batches, gap }) = Journal::open(dir.path(), Some(Position::start_of(1))).unwrap();
        assert_eq!(gap.unwrap(), "WAL segment 1 is incomplete but segment 2 follows it");
        assert_eq!(batches.len(), 3, "those before the hole");
        assert_eq!(found(dir.path(), 1), [5]);
    }
}
