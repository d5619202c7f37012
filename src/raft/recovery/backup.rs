//! Backups: snapshot files that also record their origin.

use std::io::{self, Write};
use std::path::Path;

use futures::future::join_all;
use quorate_base::time::Timestamp;
use quorate_pki::{EndpointError, Security};
use quorate_snapshot::{BackupFile, write_state};
use quorate_state::State;
use quorate_storage::{StorageError, write_snapshot};
use quorate_wire::raft as pb;
use quorate_wire::store::digest;

use crate::codec::{get_head, put_head};
use crate::recovery::offline::member_at;
use crate::store::state_machine::Inner;

/// The state and membership at one revision.
#[derive(Debug, Clone)]
pub struct Backup {
    pub(crate) inner: Inner,
    /// When it was taken; `None` for a snapshot from a data directory.
    pub taken_at: Option<Timestamp>,
    /// The manager that wrote it; may be empty.
    pub manager: String,
    /// Version of its binary; may be empty.
    pub version: String,
}

impl Backup {
    pub(crate) fn of(inner: Inner, now: Timestamp, manager: &str, version: &str) -> Backup {
        Backup { inner, taken_at: Some(now), manager: manager.to_owned(), version: version.to_owned() }
    }

    /// The state.
    pub fn state(&self) -> &State {
        &self.inner.state
    }

    /// The names and Raft addresses of the managers at the time of the backup.
    pub fn managers(&self) -> impl Iterator<Item = (&str, &str)> + '_ {
        self.inner.membership.nodes().map(|(_, peer)| (peer.name.as_str(), peer.addr.as_str()))
    }

    /// Returns those of `managers` (name, Raft address) that are running in this backup's cluster. A restored
    /// cluster that can reach them would fence them off.
    ///
    /// # Errors
    /// `security` forbids contacting one of them, so its status is unknown.
    pub async fn still_running<'a>(
        &self,
        managers: impl IntoIterator<Item = (&'a str, &'a str)>,
        security: &Security,
    ) -> Result<Vec<&'a str>, EndpointError> {
        let Some(cluster) = self.state().cluster() else { return Ok(Vec::new()) };
        let asked = managers.into_iter().map(async |(name, addr)| {
            let alive = member_at(addr, cluster, security).await?;
            Ok(alive.map(|_| name))
        });
        join_all(asked).await.into_iter().filter_map(Result::transpose).collect()
    }

    /// Writes the backup to `out` without syncing it. Traverses the state twice, because the digest comes
    /// first. Blocks.
    ///
    /// # Errors
    /// Writing to `out` fails.
    pub fn write(&self, out: impl Write + Send + 'static) -> io::Result<()> {
        let state = self.state();
        let origin = pb::Origin {
            digest: digest(state),
            taken_ms: self.taken_at.unwrap_or(Timestamp::EPOCH).as_millis(),
            manager: self.manager.clone(),
            version: self.version.clone(),
        };
        let head = put_head(&self.inner.meta(), Some(origin));
        write_snapshot(out, self.inner.snapshot_id(), &head, |out| write_state(state, out))
    }

    /// Reads and verifies the file at `path`, as [`BackupFile::read`] does. Blocks.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn read(path: &Path) -> Result<Backup, StorageError> {
        let file = BackupFile::read(path)?;
        let taken_at = file.taken_at();
        let pb::Origin { manager, version, .. } = file.head.origin.clone().unwrap_or_default();
        let damaged = |why: String| StorageError::damaged(format!("the backup {}", path.display()), why);
        let meta = get_head(file.head).map_err(|e| damaged(e.to_string()))?;
        Ok(Backup { inner: Inner::restored(file.state, meta), taken_at, manager, version })
    }
}
