//! DRBD's metadata of a disk, in the format of version 8.4.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::extents::MIB;
use super::tools::{Failure, run_with};

/// The bitmap has a bit for each 4 KiB.
const BYTES_PER_BITMAP_BYTE: u64 = 8 * 4096;
const BITMAP_WORDS_PER_MIB: u64 = MIB / BYTES_PER_BITMAP_BYTE / 8;
/// The exit code of `drbdmeta outdate` for a disk that is not even whole.
const INCONSISTENT: i32 = 5;
/// The flags of a disk that is whole and was up to date.
const UP_TO_DATE_FLAGS: u32 = 0x11;
/// DRBD keeps a flag in the lowest bit of a generation.
const GENERATION_MASK: u64 = !1;

/// What the metadata of a new disk says.
#[derive(Debug, Clone)]
pub(super) struct Beginning {
    pub(super) generation: u64,
    /// With the size on record, the first attachment marks no block as changed.
    pub(super) size_bytes: u64,
    /// The parts that it lacks, as in `DiskSeed.bounds_mib`. `None` if it is whole.
    pub(super) missing: Option<Vec<u64>>,
}

/// The first fields of the metadata.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) size_bytes: u64,
    pub(super) generation: u64,
    /// The generation since which the disk has been written alone, or 0.
    pub(super) parent: u64,
}

impl Header {
    pub(super) fn read(file: &File) -> io::Result<Self> {
        let mut fields = [[0; 8]; 3];
        file.read_exact_at(fields.as_flattened_mut(), 0)?;
        let [sectors, generation, parent] = fields.map(u64::from_be_bytes);
        Ok(Self {
            size_bytes: sectors.saturating_mul(512),
            generation: generation & GENERATION_MASK,
            parent: parent & GENERATION_MASK,
        })
    }
}

/// The size of the metadata for a disk.
pub(super) const fn size_for(data_bytes: u64) -> u64 {
    (data_bytes / BYTES_PER_BITMAP_BYTE).next_multiple_of(MIB) + MIB
}

impl Beginning {
    /// What `drbdmeta restore-md` reads.
    fn text(&self) -> String {
        let Self { generation, size_bytes, missing } = self;
        let flags = if missing.is_none() { UP_TO_DATE_FLAGS } else { 0 };
        let sectors = size_bytes / 512;
        let mut bitmap = String::new();
        let mut position = 0;
        for (bound, word) in missing.iter().flatten().zip([0, u64::MAX].into_iter().cycle()) {
            let length = bound.min(&(size_bytes / MIB)).saturating_sub(position);
            position += length;
            if length > 0 {
                let _infallible = writeln!(bitmap, "{} times 0x{word:016X};", length * BITMAP_WORDS_PER_MIB);
            }
        }
        let unused = "0x0000000000000000;";
        format!(
            "version \"v08\";\nuuid {{ 0x{generation:016X}; {unused} {unused} {unused} flags 0x{flags:08X}; }}\n\
             la-size-sect {sectors};\nbm-byte-per-bit 4096;\ndevice-uuid 0x{generation:016X};\nla-peer-max-bio-size 0;\n\
             al-stripes 1;\nal-stripe-size-4k 8;\nbm {{\n{bitmap}}}\n"
        )
    }
}

/// Fills a file. Without a `beginning`, the disk needs a full copy.
pub(super) async fn create(file: &Path, beginning: Option<Beginning>) -> Result<(), Failure> {
    command(file, &["create-md".as_ref()]).await?;
    let Some(beginning) = beginning else { return Ok(()) };
    // It is read twice, which a pipe does not allow.
    let text = tempfile::NamedTempFile::new_in(file.parent().unwrap_or(file))?;
    fs::write(&text, beginning.text())?;
    command(file, &["restore-md".as_ref(), text.path().as_os_str()]).await
}

/// Marks the blocks that a crashed primary may have been writing, which the kernel requires.
pub(super) async fn apply_activity_log(file: &Path) -> Result<(), Failure> {
    command(file, &["apply-al".as_ref()]).await
}

/// For a disk that the kernel has given up.
pub(super) async fn outdate(file: &Path) -> Result<(), Failure> {
    match command(file, &["outdate".as_ref()]).await {
        Err(failure) if failure.code != Some(INCONSISTENT) => Err(failure),
        _ => Ok(()),
    }
}

async fn command(file: &Path, words: &[&OsStr]) -> Result<(), Failure> {
    let arguments = [&[file.as_os_str(), "flex-external".as_ref()], words].concat();
    run_with("drbdmeta --force - v08", &arguments, "").await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_marks_its_parts_and_nothing_beyond_the_disk() {
        let missing = Some(vec![0, 2, 10, 500]);
        let text = Beginning { generation: 8, size_bytes: 32 * MIB, missing }.text();
        let bitmap =
            "8 times 0xFFFFFFFFFFFFFFFF;\n32 times 0x0000000000000000;\n88 times 0xFFFFFFFFFFFFFFFF;\n";
        assert!(text.ends_with(&format!("bm {{\n{bitmap}}}\n")), "{text}");
        assert!(text.contains("flags 0x00000000;"), "{text}");
    }
}
