//! Read-only inspection of a stopped manager's data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use openraft::entry::{EntryPayload, RaftEntry};
use prost::Message;
use quorate_base::ClusterId;
use quorate_base::time::Timestamp;
use quorate_model::{Epoch, RaftId, Revision, Term};
use quorate_pki::{EndpointError, Profile, Security};
use quorate_state::{Position, State};
use quorate_storage::{ReadOnlyStore, SnapshotFile, StorageError};
use quorate_wire::raft as pb;
use quorate_wire::raft::raft_service_client::RaftServiceClient;
use quorate_wire::store::decode_batch;
use tonic::Request;

use crate::codec::{decode_entry, get_meta};
use crate::recovery::new_epoch::RecoveryError;
use crate::store::state_machine::StateMachine;
use crate::transport::service::get_cluster;
use crate::types::{Commands, Entry, LogId, Peer, StoredMembership, term_of};

/// Timeout for probing a manager.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A voter recorded in a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// Its Raft id.
    pub id: RaftId,
    /// Its manager's name.
    pub name: String,
    /// `host:port` of its Raft listener.
    pub addr: String,
}

/// The contents of a stopped manager's data directory.
#[derive(Debug)]
pub struct OfflineStore {
    /// The directory.
    pub path: PathBuf,
    /// The manager's name.
    pub manager: String,
    /// Identity of its disk.
    pub id: RaftId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its epoch.
    pub epoch: Epoch,
    /// The newest term that it knows.
    pub term: Term,
    /// The end of its log.
    pub last: Position,
    /// The last revision known to be committed. Later ones may be committed too.
    pub committed: Revision,
    /// When the newest write in its log was made.
    pub newest: Option<Timestamp>,
    /// The voters in its membership.
    pub voters: Vec<Voter>,
    /// Descriptions of any damage.
    pub damage: Vec<String>,
    found: ReadOnlyStore,
    pub(crate) membership: StoredMembership,
}

/// The position and membership reached while scanning.
#[derive(Clone, Default)]
struct Reached {
    last: Option<LogId>,
    membership: StoredMembership,
    newest: Option<Timestamp>,
}

impl OfflineStore {
    /// Opens a stopped manager's data directory without modifying it. Blocks.
    ///
    /// # Errors
    /// The directory is in use, is unreadable, or contains no cluster data.
    pub fn open(path: &Path) -> Result<OfflineStore, RecoveryError> {
        let unreadable = |e: &dyn fmt::Display| RecoveryError::unreadable(path, e);
        let mut found = ReadOnlyStore::open(path)?;
        let header = found.header.clone();
        let mut damage: Vec<String> =
            found.damaged_snapshots.iter().map(|snapshot| snapshot.reason.clone()).collect();
        let mut reached = Reached::default();
        if let Some(snapshot) = found.snapshots.newest() {
            let meta = get_meta(snapshot.meta()).map_err(|e| unreadable(&e))?;
            reached = Reached { last: meta.last_log_id, membership: meta.last_membership, newest: None };
        }
        let (vote, noted) = bookkeeping(&found).map_err(|e| unreadable(&e))?;
        let committed = noted.max(index(reached.last));
        damage.extend(follow(&mut found, &mut reached));
        let (Some(last), Some(cluster)) = (reached.last, header.cluster) else {
            return Err(match damage.as_slice() {
                [] => RecoveryError::NothingThere { path: path.to_owned() },
                damage => unreadable(&damage.join("; ")),
            });
        };
        let last = Position { term: Term(term_of(&last)), index: Revision(last.index) };
        Ok(OfflineStore {
            path: path.to_owned(),
            manager: header.node,
            id: RaftId(header.raft_id),
            cluster,
            epoch: Epoch(header.epoch.max(header.retired.unwrap_or(0)).max(found.later_epoch)),
            term: last.term.max(Term(vote)),
            last,
            committed: Revision(committed.min(last.index.0)),
            newest: reached.newest,
            voters: voters(&reached.membership),
            damage,
            found,
            membership: reached.membership,
        })
    }

    /// Orders directories of one cluster: the greatest holds every acknowledged write that any of them holds.
    pub fn rank(&self) -> (u64, Position) {
        // A retired store ranks by its own epoch, not the one that retired it.
        (self.found.header.epoch, self.last)
    }

    /// How many voters had to have a write before it was acknowledged.
    pub fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Whether a recovery or restore created this store and its manager has not run since.
    pub fn is_unused(&self) -> bool {
        let alone = self.voters.iter().map(|voter| voter.id).eq([self.id]);
        alone && self.found.log.as_ref().is_ok_and(|log| log.is_new())
    }

    /// The location of the store that a recovery replaced with this one.
    pub fn replaced(&self) -> Option<&Path> {
        self.found.replaced.as_deref()
    }

    /// The other members as the directory knows them, by Raft id.
    pub(crate) fn others(&self) -> BTreeMap<u64, Peer> {
        let others = self.membership.nodes().filter(|(_, peer)| peer.name != self.manager);
        others.map(|(id, peer)| (*id, peer.clone())).collect()
    }

    /// The voters missing from `given` (which includes this store), if they form a quorum and could have
    /// committed other writes. Empty if no committed write can be missing.
    ///
    /// If the log ends in a joint configuration, both halves are checked.
    pub fn may_miss(&self, given: &[OfflineStore]) -> Vec<Voter> {
        let whole = |id: &u64| given.iter().any(|one| one.id.0 == *id && one.damage.is_empty());
        let configs = self.membership.get_joint_config().iter();
        let absent = configs.map(|config| (config.iter().copied().filter(|id| !whole(id)), config.len()));
        let absent = absent.map(|(ids, voters)| (ids.collect::<BTreeSet<u64>>(), voters));
        let enough = absent.filter(|(ids, voters)| ids.len() * 2 > *voters).flat_map(|(ids, _)| ids);
        let enough: BTreeSet<u64> = enough.collect();
        self.voters.iter().filter(|voter| enough.contains(&voter.id.0)).cloned().collect()
    }

    /// The state with every entry of the log, acknowledged or not. Blocks.
    ///
    /// # Errors
    /// A snapshot or an entry cannot be read by this version.
    pub fn state(&self) -> Result<State, RecoveryError> {
        let published = StateMachine::open(self.found.snapshots.clone(), 1)?.published();
        let applied = each_entry(&self.found, |entry| {
            let done = published.apply_entry(&entry).map(drop);
            done.map_err(|e| {
                StorageError::damaged(format!("log entry {}", entry.log_id.index), e.to_string())
            })
        });
        applied.map_err(|e| RecoveryError::unreadable(&self.path, e))?;
        Ok(published.view())
    }

    /// The voters that are running with the same Raft id and cluster.
    ///
    /// # Errors
    /// `security` forbids contacting one of them, so its status is unknown.
    pub async fn answering(&self, security: &Security) -> Result<Vec<Voter>, EndpointError> {
        let asked = self.voters.iter().map(|voter| async {
            let alive = member_at(&voter.addr, self.cluster, security).await?;
            Ok(alive.filter(|alive| [voter.id.0, 0].contains(&alive.raft_id)).map(|_| voter.clone()))
        });
        join_all(asked).await.into_iter().filter_map(Result::transpose).collect()
    }

    /// The current leader according to any reachable member. The voters may have changed since this store was
    /// written.
    ///
    /// # Errors
    /// As [`OfflineStore::answering`].
    pub async fn leader(&self, security: &Security) -> Result<Option<String>, EndpointError> {
        let asked = self.membership.nodes().map(async |(_, peer)| {
            let alive = member_at(&peer.addr, self.cluster, security).await?;
            Ok(alive.map(|alive| alive.leader).filter(|leader| !leader.is_empty()))
        });
        join_all(asked).await.into_iter().filter_map(Result::transpose).next().transpose()
    }
}

/// Identifies the manager at `addr` if it belongs to `cluster`. Fails if `security` forbids the call.
///
/// A manager that has a certificate of the cluster but refuses the caller's is running too. Its response is empty.
pub(crate) async fn member_at(
    addr: &str,
    cluster: ClusterId,
    security: &Security,
) -> Result<Option<pb::IdentifyResponse>, EndpointError> {
    let dialer = security.dialer(Profile::Peer, addr)?;
    let mut client = RaftServiceClient::new(dialer.connect_lazy());
    let call = client
        .identify(Request::new(pb::IdentifyRequest { name: "recovery".to_owned(), ..Default::default() }));
    let response = match tokio::time::timeout(RESPONSE_TIMEOUT, call).await {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(_)) if security.requires_authentication() => {
            let handshake = tokio::time::timeout(RESPONSE_TIMEOUT, Box::pin(dialer.stream())).await;
            return Ok(matches!(handshake, Ok(Ok(_))).then(pb::IdentifyResponse::default));
        }
        _ => return Ok(None),
    };
    Ok(Some(response)
        .filter(|response| matches!(get_cluster(&response.cluster), Ok(Some(theirs)) if theirs == cluster)))
}

/// The term of the last vote and the commit hint; zero if unknown.
fn bookkeeping(found: &ReadOnlyStore) -> Result<(u64, u64), StorageError> {
    let Ok(log) = &found.log else { return Ok((0, 0)) };
    let damaged = |e: &dyn fmt::Display| StorageError::damaged("the log's metadata", e.to_string());
    let vote = log.recovered.vote.clone().map(pb::Vote::decode).transpose().map_err(|e| damaged(&e))?;
    let noted =
        log.recovered.committed.clone().map(pb::LogId::decode).transpose().map_err(|e| damaged(&e))?;
    Ok((vote.map_or(0, |vote| vote.term), noted.map_or(0, |id| id.index)))
}

/// Scans the log after the snapshot and limits it to the readable part. Returns a description of any damage.
fn follow(found: &mut ReadOnlyStore, reached: &mut Reached) -> Option<String> {
    let mut written = None;
    let read = each_entry(found, |entry| {
        let id = entry.log_id();
        reached.last = Some(id);
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(Commands(bytes)) => written = Some((bytes, id)),
            EntryPayload::Membership(members) => {
                reached.membership = StoredMembership::new(Some(id), members);
            }
        }
        Ok(())
    });
    // Informational only; rebuilding the state reports undecodable entries.
    let newest = written.and_then(|(bytes, id)| decode_batch(&bytes, Revision(id.index)).ok());
    reached.newest = newest.and_then(|batch| batch.last().map(|envelope| envelope.proposed_at));
    let log = match &mut found.log {
        Ok(log) => log,
        Err(e) => return Some(format!("{e}; its log is unusable")),
    };
    let end = reached.last.map_or(0, |id| id.index + 1);
    log.recovered.end = log.recovered.end.min(end);
    let damage = log.damage.clone().or(read.err())?;
    Some(format!("{damage}; its log is used up to revision {}", end.saturating_sub(1)))
}

fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

fn voters(membership: &StoredMembership) -> Vec<Voter> {
    let ids: Vec<u64> = membership.voter_ids().collect();
    let voter = |(id, peer): (&u64, &Peer)| {
        ids.contains(id).then(|| Voter { id: RaftId(*id), name: peer.name.clone(), addr: peer.addr.clone() })
    };
    let mut voters: Vec<Voter> = membership.nodes().filter_map(voter).collect();
    voters.sort_by(|a, b| a.name.cmp(&b.name));
    voters
}

/// Reads what the log holds beyond the newest snapshot; nothing of a damaged one.
fn each_entry(
    found: &ReadOnlyStore,
    mut take: impl FnMut(Entry) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let Ok(log) = &found.log else { return Ok(()) };
    let covered = found.snapshots.newest().as_ref().map(SnapshotFile::id);
    let mut next = covered.map_or(0, |id| id.index + 1);
    loop {
        let entries = log.read(next)?;
        if entries.is_empty() {
            return Ok(());
        }
        for bytes in entries {
            let entry = decode_entry(bytes);
            take(entry.map_err(|e| StorageError::damaged(format!("log entry {next}"), e.to_string()))?)?;
            next += 1;
        }
    }
}
