//! Reads and verifies a backup: a snapshot file that also records its origin.

use std::path::Path;

use quorate_base::Timestamp;
use quorate_state::State;
use quorate_storage::{SnapshotFile, StorageError};
use quorate_wire::raft::ImageHead;
use quorate_wire::store::digest;

use crate::body::{head, read_state};

/// The verified contents of a backup.
#[derive(Debug, Clone)]
pub struct BackupFile {
    /// The replicated state.
    pub state: State,
    /// The position, the membership and the origin. A snapshot from a data directory has no origin.
    pub head: ImageHead,
}

impl BackupFile {
    /// Reads the file at `path` and verifies its checksums and state digest. Also accepts a snapshot from a
    /// data directory. Blocks.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn read(path: &Path) -> Result<Self, StorageError> {
        let snapshot = SnapshotFile::load(path)?;
        let backup = Self { head: head(&snapshot)?, state: read_state(&snapshot)? };
        let Some(origin) = &backup.head.origin else { return Ok(backup) };
        let saved = origin.digest;
        let rebuilt = digest(&backup.state);
        if rebuilt != saved {
            let reason =
                format!("state digest {rebuilt:016x} does not match the recorded digest {saved:016x}");
            return Err(StorageError::damaged(format!("the backup {}", path.display()), reason));
        }
        Ok(backup)
    }

    /// When it was taken; `None` for a snapshot from a data directory.
    pub fn taken_at(&self) -> Option<Timestamp> {
        self.head.origin.as_ref().map(|origin| Timestamp::from_millis(origin.taken_ms))
    }

    /// The names and Raft addresses of the managers at the time of the backup.
    pub fn managers(&self) -> impl Iterator<Item = (&str, &str)> + '_ {
        let membership = self.head.membership.iter().flat_map(|stored| &stored.membership);
        let members = membership.flat_map(|membership| &membership.members);
        members.map(|member| (member.name.as_str(), member.addr.as_str()))
    }
}
