//! Starts a new epoch with one voter, after quorum loss or from a backup.
//!
//! Both write a snapshot whose membership is that voter plus, as learners, the managers that may rejoin by
//! name. The epoch fences off all earlier members.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};

use prost::Message;
use quorate_base::time::Timestamp;
use quorate_base::{ClusterId, Rng};
use quorate_model::{ClusterVersion, Epoch, RaftId, Revision, Term};
use quorate_snapshot::write_state;
use quorate_state::State;
use quorate_storage::{OpenError, StagedStore, StorageError};

use crate::codec::{put_meta, put_vote};
use crate::node::Advertised;
use crate::recovery::backup::Backup;
use crate::recovery::offline::OfflineStore;
use crate::store::state_machine::Inner;
use crate::types::{Membership, Peer, StoredMembership, Vote, log_id};

/// Why a recovery or restore failed. The data directories are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The disk failed, or a file is damaged.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// Its manager never belonged to a cluster, or lost all that it held.
    #[error("data directory {} contains no cluster data to recover", path.display())]
    NothingThere {
        /// The directory.
        path: PathBuf,
    },
    /// What it holds cannot be read.
    #[error("cannot read data directory {}: {reason}", path.display())]
    Unreadable {
        /// The directory.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// A backup of a cluster that had no identity yet.
    #[error("the backup is of a cluster that was not formed yet: there is nothing to restore")]
    NotFormed,
}

impl RecoveryError {
    pub(crate) fn unreadable(path: &Path, reason: impl fmt::Display) -> RecoveryError {
        RecoveryError::Unreadable { path: path.to_owned(), reason: reason.to_string() }
    }
}

/// The configuration of the manager to restore into.
#[derive(Debug, Clone)]
pub struct RestoreTarget {
    /// Its data directory: empty or missing.
    pub path: PathBuf,
    /// Its name.
    pub name: String,
    /// Its other addresses and its version.
    pub advertised: Advertised,
    /// `host:port` of its Raft listener.
    pub addr: String,
    /// The managers that may join, with Raft addresses. If it lists no others, the backup's are used.
    pub managers: BTreeMap<String, String>,
}

/// The result of a recovery or restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewEpoch {
    /// The only voter.
    pub manager: String,
    /// The new identity of its disk.
    pub id: RaftId,
    /// The cluster.
    pub cluster: ClusterId,
    /// Its epoch.
    pub epoch: Epoch,
    /// The revision with which it begins.
    pub revision: Revision,
    /// The managers that may rejoin with empty data directories.
    pub others: Vec<String>,
    /// Where the previous store was moved.
    pub kept: Option<PathBuf>,
}

/// Recovers the cluster from `chosen`, with its manager as the only voter. `epoch` and `term` are the newest
/// found in any of the cluster's directories.
///
/// # Errors
/// [`RecoveryError`]
pub async fn recover(
    chosen: OfflineStore,
    (epoch, term): (Epoch, Term),
    now: Timestamp,
    rng: &mut Rng,
) -> Result<NewEpoch, RecoveryError> {
    let state = chosen.state()?;
    let others = chosen.others();
    let me = chosen.membership.nodes().find(|(id, _)| **id == chosen.id.0).map(|(_, peer)| peer.clone());
    let me = me.unwrap_or_else(|| Peer { name: chosen.manager.clone(), ..Peer::default() });
    let path = chosen.path.clone();
    let cluster = chosen.cluster;
    // Release the directory lock for the staged store.
    drop(chosen);
    let staged = StagedStore::begin(&path, &me.name, rng)?;
    let epoch = next_epoch(epoch.max(state.epoch()), now);
    begin(staged, me, others, state.renewed(cluster, epoch, term)).await
}

/// Restores a backup as a new epoch of the same cluster.
///
/// # Errors
/// [`RecoveryError`]; above all [`OpenError::NotEmpty`].
pub async fn restore(
    backup: Backup,
    target: RestoreTarget,
    now: Timestamp,
    rng: &mut Rng,
) -> Result<NewEpoch, RecoveryError> {
    let known: BTreeMap<String, String> =
        backup.managers().map(|(name, addr)| (name.to_owned(), addr.to_owned())).collect();
    let Inner { state, .. } = backup.inner;
    let cluster = state.cluster().ok_or(RecoveryError::NotFormed)?;
    let RestoreTarget {
        path,
        name,
        advertised: Advertised { api_addr, agent_addr, version, zone: _ },
        addr,
        managers,
    } = target;
    let staged = StagedStore::begin_empty(&path, &name, rng)?;
    let mut managers = if managers.keys().any(|other| *other != name) { managers } else { known };
    managers.remove(&name);
    // Random ids ensure that original managers that still run accept no call.
    let others =
        managers.into_iter().map(|(name, addr)| (rng.next_u64(), Peer { name, addr, ..Peer::default() }));
    let supports = ClusterVersion::NEWEST.0;
    let me = Peer { name, addr, api_addr, agent_addr, version, supports, ..Peer::default() };
    let epoch = next_epoch(state.epoch(), now);
    let term = state.applied().term;
    begin(staged, me, others.collect(), state.renewed(cluster, epoch, term)).await
}

/// Uses the current Unix time, so the epoch also exceeds those of unknown earlier attempts.
fn next_epoch(past: Epoch, now: Timestamp) -> Epoch {
    Epoch((past.0 + 1).max(now.as_millis() / 1000))
}

/// Writes the epoch's first snapshot and installs the store.
async fn begin(
    staged: StagedStore,
    me: Peer,
    others: BTreeMap<u64, Peer>,
    state: State,
) -> Result<NewEpoch, RecoveryError> {
    let storage = staged.storage();
    let id = storage.header.get().raft_id;
    let term = state.applied().term;
    let revision = state.applied().index;
    let epoch = state.epoch();
    let Some(cluster) = state.cluster() else { return Err(RecoveryError::NotFormed) };
    let mut new_epoch = NewEpoch {
        manager: me.name.clone(),
        id: RaftId(id),
        cluster,
        epoch,
        revision,
        others: others.values().map(|peer| peer.name.clone()).collect(),
        kept: None,
    };
    // The others must join again, which none below the floor can. So an old state is raised, and served, without them.
    let supports = state.settings().version.max(ClusterVersion::FLOOR).0;
    let awaited = |(id, peer): (u64, Peer)| (id, Peer { supports, ..peer });
    let peers: BTreeMap<u64, Peer> = others.into_iter().map(awaited).chain([(id, me)]).collect();
    let members = Membership::new(vec![[id].into()], peers);
    let members = members.map_err(|e| StorageError::damaged("the list of members", e.to_string()))?;
    let last = log_id(term.0, revision.0);
    let membership = StoredMembership::new(Some(last), members);
    let inner = Inner { state, applied: Some(last), membership, unsaved: 0 };
    // Terms in this epoch must exceed those of all earlier entries.
    let vote = put_vote(&Vote::new(term.0, id)).encode_to_vec();
    let _proof = storage.log.save_vote(vote.into()).await?;
    let place = inner.snapshot_id();
    let head = put_meta(&inner.meta());
    storage.snapshots.write(place, head, move |out: &mut dyn Write| write_state(&inner.state, out)).await?;
    storage.header.join_cluster(cluster, epoch.0)?;
    new_epoch.kept = staged.install().await?;
    new_epoch.others.sort();
    Ok(new_epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_is_later_than_all_that_were_even_with_a_clock_behind() {
        let at = |seconds: u64| Timestamp::from_millis(seconds * 1000);
        assert_eq!(next_epoch(Epoch(1), at(1_800_000_000)), Epoch(1_800_000_000));
        assert_eq!(next_epoch(Epoch(1_800_000_000), at(1_800_000_000)), Epoch(1_800_000_001));
        assert_eq!(next_epoch(Epoch(1_800_000_000), at(0)), Epoch(1_800_000_001));
    }
}
