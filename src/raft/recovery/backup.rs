//! Backups: snapshot files that also record their origin.

use std::io::{self, Write};
use std::path::Path;

use futures::future::join_all;
use quorate_base::time::Timestamp;
use quorate_pki::{EndpointError, Security};
use quorate_state::State;
use quorate_storage::{SnapshotFile, StorageError, write_snapshot};
use quorate_wire::raft as pb;
use quorate_wire::store::digest;

use crate::codec::{get_origin, put_head};
use crate::recovery::offline::member_at;
use crate::store::state_machine::{Inner, load, write_state};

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

    /// Reads the file at `path` and verifies its checksums and state digest. Also accepts a snapshot from a
    /// data directory. Blocks.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn read(path: &Path) -> Result<Backup, StorageError> {
        let snapshot = SnapshotFile::load(path)?;
        let damaged = |why: String| StorageError::damaged(format!("the backup {}", path.display()), why);
        let origin = get_origin(snapshot.meta()).map_err(|e| damaged(e.to_string()))?;
        let inner = load(&snapshot)?;
        let Some(pb::Origin { digest: saved, taken_ms, manager, version }) = origin else {
            return Ok(Backup { inner, taken_at: None, manager: String::new(), version: String::new() });
        };
        let rebuilt = digest(&inner.state);
        if rebuilt != saved {
            return Err(damaged(format!(
                "state digest {rebuilt:016x} does not match the recorded digest {saved:016x}"
            )));
        }
        Ok(Backup { inner, taken_at: Some(Timestamp::from_millis(taken_ms)), manager, version })
    }
}
