//! Stores the [`Watermark`] in two alternating slots, so that one survives a torn write.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::backend::Watermark;

/// Sequence, end, votes, crc32 of these.
const SLOT: usize = 28;
/// Slots lie in blocks of their own: a block is written whole or not at all.
const STRIDE: u64 = 4096;

#[derive(Debug)]
pub(crate) struct WatermarkFile {
    file: File,
    sequence: u64,
    watermark: Watermark,
}

impl WatermarkFile {
    pub(crate) fn open(path: &Path) -> io::Result<WatermarkFile> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut newest = (0, Watermark::default());
        for slot in 0..2 {
            let mut bytes = [0; SLOT];
            match file.read_exact_at(&mut bytes, slot * STRIDE) {
                Ok(()) => newest = decode(&bytes).filter(|(s, _)| *s > newest.0).unwrap_or(newest),
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => {}
                Err(e) => return Err(e),
            }
        }
        Ok(WatermarkFile { file, sequence: newest.0, watermark: newest.1 })
    }

    pub(crate) fn get(&self) -> Watermark {
        self.watermark
    }

    pub(crate) fn set(&mut self, watermark: Watermark, durable: bool) -> io::Result<()> {
        if watermark != self.watermark {
            self.sequence += 1;
            self.watermark = watermark;
            self.file.write_all_at(&encode(self.sequence, watermark), self.sequence % 2 * STRIDE)?;
        }
        if durable { self.file.sync_data() } else { Ok(()) }
    }
}

fn encode(sequence: u64, watermark: Watermark) -> [u8; SLOT] {
    let mut out = [0; SLOT];
    out[..8].copy_from_slice(&sequence.to_le_bytes());
    out[8..16].copy_from_slice(&watermark.end.to_le_bytes());
    out[16..24].copy_from_slice(&watermark.votes.to_le_bytes());
    let crc = crc32fast::hash(&out[..24]);
    out[24..].copy_from_slice(&crc.to_le_bytes());
    out
}

fn decode(bytes: &[u8; SLOT]) -> Option<(u64, Watermark)> {
    let number = |at: usize| bytes[at..].first_chunk().map(|b| u64::from_le_bytes(*b));
    let crc = bytes[24..].first_chunk().map(|b| u32::from_le_bytes(*b))?;
    let watermark = Watermark { end: number(8)?, votes: number(16)? };
    (crc == crc32fast::hash(&bytes[..24])).then_some((number(0)?, watermark))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_whole_slot_counts() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("mark");
        let mut file = WatermarkFile::open(&path).unwrap();
        assert_eq!(file.get(), Watermark::default());
        for end in 1..=5 {
            file.set(Watermark { end, votes: 9 }, end == 3).unwrap();
        }
        assert_eq!(WatermarkFile::open(&path).unwrap().get(), Watermark { end: 5, votes: 9 });
        file.file.write_all_at(b"torn", file.sequence % 2 * STRIDE + 8).unwrap();
        assert_eq!(WatermarkFile::open(&path).unwrap().get(), Watermark { end: 4, votes: 9 });
    }
}
