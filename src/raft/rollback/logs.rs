//! Compares the logs of two managers that do not trust each other's position.

use std::time::Duration;

use openraft::entry::RaftEntry as _;
use quorate_storage::LogStore;
use quorate_wire::raft::{DescribeLogRequest, DescribeLogResponse, EntryDigest};
use tonic::Status;

use crate::codec::{Candidacy, decode_entry, put_log_id};
use crate::core::Core;
use crate::types::{LogId, term_of};

/// How long a vote waits for the candidate's log, on a fast network. A candidate with a blocked port must still be able to win.
const CANDIDATE_TIMEOUT: Duration = Duration::from_millis(300);

/// How another log relates to an entry that is committed here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Contains,
    /// It went on without the entry, which no log of the same history does.
    Forked,
    /// It lags, or has compacted that part.
    Unknown,
}

impl Relation {
    /// `theirs` describes the index of `committed`.
    pub(super) fn of(theirs: &DescribeLogResponse, committed: EntryDigest) -> Relation {
        let own = committed.id.unwrap_or_default();
        let last = theirs.last.and_then(|last| last.id).unwrap_or_default();
        match theirs.entry {
            Some(entry) if entry == committed => Relation::Contains,
            // A log that ends in an earlier term may have entries that were never committed.
            Some(_) if last.term >= own.term => Relation::Forked,
            None if last.term > own.term && last.index < own.index => Relation::Forked,
            _ => Relation::Unknown,
        }
    }
}

/// `None` unless the entry is in the log.
pub(crate) async fn digest(log: &LogStore, index: u64) -> Option<EntryDigest> {
    let (_, entries) = log.read(index..index.saturating_add(1), 1).await.ok()?;
    let stored = entries.into_iter().next()?;
    let crc = crc32fast::hash(&stored);
    let id = decode_entry(stored).ok()?.log_id();
    (id.index == index).then(|| EntryDigest { id: Some(put_log_id(&id)), crc })
}

/// `None` if the log is empty.
async fn last_digest(log: &LogStore) -> Option<EntryDigest> {
    digest(log, log.bounds().end.saturating_sub(1)).await
}

impl Core {
    pub(crate) async fn describe_log(&self, request: DescribeLogRequest) -> DescribeLogResponse {
        let witness = &self.peers.witness;
        let log = &witness.log;
        let has_leader = self.leadership.borrow().leader.is_some();
        // The log may change between these reads. In this order, a replaced entry is never paired with what came after it.
        let applied = match self.known_applied() {
            Some(applied) => digest(log, applied.index).await,
            None => None,
        };
        let last = last_digest(log).await;
        let entry = digest(log, request.index).await;
        DescribeLogResponse {
            raft_id: self.id,
            evidence: Some(witness.evidence(Some(request.caller))),
            entry,
            last,
            suspended: witness.is_suspended() && !has_leader,
            applied,
        }
    }

    /// The last entry that this store is known to have applied, also before a restart.
    pub(super) fn known_applied(&self) -> Option<LogId> {
        self.published.last_applied().max(self.peers.witness.saved_applied())
    }

    /// The last entry of this log that `member` has applied, and that is therefore committed.
    pub(super) async fn applied_by(&self, member: u64) -> Option<EntryDigest> {
        let log = &self.peers.witness.log;
        let last_index = last_digest(log).await?.id?.index;
        let theirs = self.ask_member_for_log(member, last_index).await?;
        let applied = theirs.applied?;
        let committed = if applied.id?.index > last_index { theirs.entry? } else { applied };
        (digest(log, committed.id?.index).await? == committed).then_some(committed)
    }

    /// How the log of a `member` relates to the last applied entry; `None` if it does not respond.
    pub(super) async fn relation_of(&self, member: u64) -> Option<Relation> {
        let index = self.known_applied()?.index;
        let theirs = self.ask_member_for_log(member, index).await?;
        Some(Relation::of(&theirs, digest(&self.peers.witness.log, index).await?))
    }

    /// Refuses a candidate whose log only looks newer, like that of a rehearsed copy in its original's place. Only one
    /// with entries of a later term can be such, so an ordinary failover asks nobody.
    pub(crate) async fn refuse_forked_candidate(&self, candidacy: &Candidacy) -> Result<(), Status> {
        let terms = candidacy.last_log_id.zip(self.known_applied());
        if terms.is_none_or(|(theirs, own)| term_of(&theirs) <= term_of(&own)) {
            return Ok(());
        }
        let candidate = candidacy.vote.leader_id.voted_for;
        let relation =
            tokio::time::timeout(self.timing.extend(CANDIDATE_TIMEOUT), self.relation_of(candidate));
        if relation.await != Ok(Some(Relation::Forked)) {
            return Ok(());
        }
        let name = self.membership().get_node(&candidate).map(|peer| peer.name.clone()).unwrap_or_default();
        let now = self.clock.monotonic();
        self.peers.witness.update(|findings| findings.find_forked_candidate(format!("manager {name}"), now));
        Err(Status::unavailable("the candidate lacks committed entries"))
    }

    /// Like `ask_for_log`, at the address that this manager has for `member`.
    pub(crate) async fn ask_member_for_log(&self, member: u64, index: u64) -> Option<DescribeLogResponse> {
        let addr = self.peers.locate(member, &self.membership().get_node(&member)?.addr);
        self.ask_for_log(member, &addr, index).await
    }

    /// Asks the `member` at `addr` about its log and the entry at `index`.
    pub(super) async fn ask_for_log(
        &self,
        member: u64,
        addr: &str,
        index: u64,
    ) -> Option<DescribeLogResponse> {
        let mut client = self.peers.non_member(addr).ok()?;
        let call = client.describe_log(DescribeLogRequest { caller: self.id, index });
        let response = tokio::time::timeout(self.read_timeout(), call).await.ok()?.ok()?.into_inner();
        (response.raft_id == member).then_some(response)
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::raft::LogId;

    use super::*;

    fn entry(term: u64, index: u64, crc: u32) -> EntryDigest {
        EntryDigest { id: Some(LogId { term, index }), crc }
    }

    #[test]
    fn only_a_log_that_went_on_without_a_committed_entry_has_forked() {
        let committed = entry(3, 50, 1);
        for (at_index, last, expected, what) in [
            (Some(committed), entry(5, 70, 0), Relation::Contains, "a later state"),
            (Some(entry(4, 50, 1)), entry(5, 70, 0), Relation::Forked, "another leader's entry"),
            (Some(entry(3, 50, 2)), entry(3, 70, 0), Relation::Forked, "a term that was led twice"),
            (None, entry(4, 45, 0), Relation::Forked, "a shorter log of a later term"),
            (Some(entry(2, 50, 0)), entry(2, 51, 0), Relation::Unknown, "a deposed leader's entry"),
            (None, entry(3, 45, 0), Relation::Unknown, "a lagging log"),
            (None, entry(5, 9000, 0), Relation::Unknown, "a compacted log"),
        ] {
            let theirs = DescribeLogResponse { entry: at_index, last: Some(last), ..Default::default() };
            assert_eq!(Relation::of(&theirs, committed), expected, "{what}");
        }
    }
}
