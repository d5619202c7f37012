//! The daemon's input on disk: a snapshot, and a journal of the changes since.
//!
//! A record of the journal is its length, its checksum and a frame of changes. The checksum is seeded with that of the snapshot,
//! so the records of another snapshot are ignored like a torn one.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{files, protocol};
use crate::Desired;

const SNAPSHOT: &str = "map";
const JOURNAL: &str = "map-changes";
/// The journal grows to the snapshot's size, or to this. Snapshots then cost no more than the changes between them.
const MIN_JOURNAL_BYTES: usize = 64 << 10;

/// The input that the daemon in `dir` saved last, unless it is missing or damaged.
#[must_use]
pub fn load(dir: &Path) -> Option<Desired> {
    // In this order, a snapshot that is taken meanwhile makes the result newer instead of older.
    let journal = fs::read(dir.join(JOURNAL)).unwrap_or_default();
    let snapshot = fs::read(dir.join(SNAPSHOT)).ok()?;
    let seed = xxh3_64(&snapshot);
    let mut desired = protocol::decode(&snapshot, None).ok()?;
    let mut rest = journal.as_slice();
    while let Some(next) =
        next_frame(&mut rest, seed).and_then(|frame| protocol::decode(frame, Some(&desired)).ok())
    {
        desired = next;
    }
    Some(desired)
}

fn record(frame: &[u8], seed: u64) -> Vec<u8> {
    [&(frame.len() as u64).to_be_bytes()[..], &xxh3_64_with_seed(frame, seed).to_be_bytes(), frame].concat()
}

fn next_frame<'j>(journal: &mut &'j [u8], seed: u64) -> Option<&'j [u8]> {
    let (length, rest) = journal.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (frame, rest) = rest.split_at_checked(usize::try_from(u64::from_be_bytes(*length)).ok()?)?;
    *journal = rest;
    (u64::from_be_bytes(*checksum) == xxh3_64_with_seed(frame, seed)).then_some(frame)
}

/// Tells whether a file has been replaced.
fn identity(path: &Path) -> io::Result<(u64, SystemTime)> {
    let metadata = fs::metadata(path)?;
    Ok((metadata.ino(), metadata.modified()?))
}

struct Journal {
    file: File,
    /// What the snapshot and the records add up to.
    saved: Desired,
    seed: u64,
    free_bytes: usize,
    /// Of the snapshot and the journal. A daemon that is being replaced may still write either.
    identities: [(u64, SystemTime); 2],
}

/// Saves the daemon's input.
pub(crate) struct Saver {
    dir: PathBuf,
    /// `None` at first and after a failure, which may have left a torn record.
    journal: Option<Journal>,
}

impl Saver {
    pub(crate) const fn new(dir: PathBuf) -> Self {
        Self { dir, journal: None }
    }

    /// Saves everything but the certificates, whose keys must not reach a disk.
    pub(crate) fn save(&mut self, desired: Desired) -> Result<(), String> {
        let desired = Desired { tls: None, ..desired };
        let appended = self.journal.take().and_then(|journal| self.append(journal, &desired));
        self.journal = Some(appended.map_or_else(|| self.snapshot(desired), Ok)?);
        Ok(())
    }

    /// Whether [`Self::save`] should be called even without a change.
    pub(crate) fn is_due(&self) -> bool {
        self.journal.is_none()
    }

    fn identities(&self) -> io::Result<[(u64, SystemTime); 2]> {
        Ok([identity(&self.dir.join(SNAPSHOT))?, identity(&self.dir.join(JOURNAL))?])
    }

    /// Returns `None` if a snapshot is needed instead. That also reports a failing disk.
    fn append(&self, mut journal: Journal, desired: &Desired) -> Option<Journal> {
        if self.identities().ok()? != journal.identities {
            return None;
        }
        let record = record(&protocol::encode_changes(&journal.saved, desired), journal.seed);
        journal.free_bytes = journal.free_bytes.checked_sub(record.len())?;
        journal.file.write_all(&record).and_then(|()| journal.file.sync_data()).ok()?;
        Some(Journal { saved: desired.clone(), identities: self.identities().ok()?, ..journal })
    }

    fn snapshot(&self, desired: Desired) -> Result<Journal, String> {
        let snapshot = protocol::encode(&desired);
        let path = self.dir.join(JOURNAL);
        files::replace(&self.dir.join(SNAPSHOT), &snapshot)?;
        files::replace(&path, &[])?;
        let failed = |error| format!("cannot open {}: {error}", path.display());
        Ok(Journal {
            file: File::options().append(true).open(&path).map_err(failed)?,
            saved: desired,
            seed: xxh3_64(&snapshot),
            free_bytes: snapshot.len().max(MIN_JOURNAL_BYTES),
            identities: self.identities().map_err(failed)?,
        })
    }
}
