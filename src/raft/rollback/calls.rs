//! Checks both ends of a call between managers before Raft sees it.

use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use quorate_storage::LogStore;
use quorate_wire::raft::{Evidence, Promise};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::promises::is_kept;
use super::witness::{EVIDENCE, Finding, broken, get, stored_term};
use super::{index_of, is_sole_voter, outreach};
use crate::core::Core;
use crate::node::Node;
use crate::transport::peers::{CallMetadata, caller, epoch_of};
use crate::types::{LogId, StoredMembership, TypeConfig, term_of};

/// The caller's part in a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallerRole {
    /// It asks for a vote or sends entries.
    LeaderOrCandidate,
    /// Any other call. It may be overtaken by the caller's own acknowledgements.
    Member,
}

impl Core {
    /// Stops this manager if the caller knows more than its disk can explain.
    pub(crate) async fn check_own_disk(&self, call: &CallMetadata, metadata: &MetadataMap) {
        let Some(evidence) = get::<Evidence>(metadata, EVIDENCE) else { return };
        let is_same_epoch = |cluster| cluster == call.cluster && epoch_of(self.header.epoch()) == call.epoch;
        if !self.header.cluster().is_none_or(is_same_epoch) {
            return;
        }
        let witness = &self.peers.witness;
        let membership = self.membership();
        let known = membership.get_node(&call.from);
        // The cluster has gone on without such a caller, whatever it knows.
        let was_removed = known.is_none() && evidence.membership_index < index_of(&membership);
        if was_removed {
            return;
        }
        if let Some(address) = outreach::agent_port(metadata).filter(|_| known.is_none()) {
            self.peers.learn_leader(address);
        }
        let who = || match known {
            Some(peer) => format!("manager {}", peer.name),
            None => format!("the manager at {}", caller(metadata).unwrap_or("another address")),
        };
        if let Some(promise) = evidence.callee.filter(|promise| call.to == self.id && !witness.keeps(promise))
        {
            witness.find(Finding::RolledBack(describe(&who(), &promise)));
        } else if self.missed_own_membership(evidence.membership_index).await {
            witness.find(Finding::RolledBack(format!("{} knows members that it has forgotten", who())));
        }
    }

    /// Whether this is the only voter, and yet lacks a membership that was committed at `index`. Nobody else could have
    /// committed it. Unlike a promise, this holds however much the manager has written since its rollback.
    pub(super) async fn missed_own_membership(&self, index: u64) -> bool {
        let me = self.id;
        let lacks = move |own: &StoredMembership| is_sole_voter(own, me) && index > index_of(own);
        // The metrics can lag, so the Raft core confirms the rare suspicion.
        let confirmed = || self.raft.with_raft_state(move |state| lacks(state.membership_state.effective()));
        lacks(&self.membership()) && confirmed().await.unwrap_or(false)
    }

    /// Rejects a caller that has broken a promise, and a call that this manager may no longer take part in.
    pub(crate) fn check_caller(
        &self,
        id: u64,
        role: CallerRole,
        metadata: &MetadataMap,
    ) -> Result<(), Status> {
        let evidence = get::<Evidence>(metadata, EVIDENCE).unwrap_or_default();
        let promise = self.peers.witness.promise_of(id);
        if let (Some(promise), Some(at_start), Some(now)) =
            (promise, evidence.caller_at_start, evidence.caller_now)
        {
            let may_be_overtaken = role == CallerRole::Member && promise.run == at_start.run;
            if !may_be_overtaken && !is_kept(&promise, &at_start, &now) {
                return Err(broken(describe(&format!("manager {}", self.peer.name), &promise), &promise));
            }
        }
        self.check_participation(role)
    }

    fn check_participation(&self, role: CallerRole) -> Result<(), Status> {
        match self.peers.witness.finding() {
            None | Some(Finding::BehindNodes(_)) => Ok(()),
            Some(Finding::LeaderLacks(_)) if role == CallerRole::Member => Ok(()),
            Some(finding) => Err(Status::unavailable(format!("manager {}: {finding}", self.peer.name))),
        }
    }

    /// Rejects a leader that would overwrite committed entries. Only members that were rolled back unnoticed can have
    /// elected one, and this disk may then have the only copy of acknowledged writes.
    pub(crate) fn check_leader(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        log: &LogStore,
    ) -> Result<(), Status> {
        if let Some(applied) = self.published.last_applied().max(self.peers.witness.saved_applied()) {
            let mut ids =
                request.prev_log_id.into_iter().chain(request.entries.iter().map(RaftEntry::log_id));
            // A deposed leader may lack what its successors committed.
            if ids.any(|id| overwrites(&id, &applied)) && request.vote.leader_id.term >= stored_term(log) {
                self.peers.witness.find(Finding::LeaderLacks(applied.index));
            }
        }
        self.check_participation(CallerRole::LeaderOrCandidate)
    }
}

impl Node {
    /// Takes the evidence from the call of a manager that the state does not know, but the cluster's CA vouches for. A
    /// rolled-back state lacks the keys of the very managers that can show it.
    pub async fn hear_unregistered_manager(&self, metadata: &MetadataMap) {
        if let Ok(call) = CallMetadata::read(metadata) {
            self.core.check_own_disk(&call, metadata).await;
        }
    }
}

/// Whether a log with the entry `id` cannot have the entry `applied`, because terms never fall along a log.
fn overwrites(id: &LogId, applied: &LogId) -> bool {
    term_of(id) > term_of(applied) && id.index <= applied.index
}

fn describe(who: &str, promise: &Promise) -> String {
    match promise.log_end.checked_sub(1) {
        Some(revision) => format!("{who} saw it store revision {revision} in term {}", promise.term),
        None => format!("{who} saw it vote in term {}", promise.term),
    }
}
