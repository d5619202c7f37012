//! Checks both ends of a call between managers before Raft sees it.

use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use quorate_storage::LogStore;
use quorate_wire::raft::{Evidence, Promise};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::callers::Standing;
use super::findings::{CallerRole, Situation, Sponsor, Word};
use super::promises::is_kept;
use super::witness::{BROKEN, EVIDENCE, get, put, stored_term};
use super::{index_of, is_sole_voter, outreach};
use crate::core::Core;
use crate::node::Node;
use crate::transport::peers::{CallMetadata, caller, epoch_of};
use crate::types::{LogId, StoredMembership, TypeConfig, term_of};

/// What a manager seems to have forgotten.
#[derive(Debug, Clone, Copy)]
pub(super) enum Forgotten {
    Promise(Promise),
    Membership,
}

/// Where a manager's evidence came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Call,
    /// The rejection of a call, so the sender does respond at its address.
    Rejection,
}

impl Core {
    /// Hears what the sender of `metadata` knows about this manager's disk.
    ///
    /// # Errors
    /// The sender is a copy of a member, or accuses this manager. Raft must not see its call.
    pub(super) async fn hear_sender(&self, source: Source, metadata: &MetadataMap) -> Result<(), Status> {
        let (Ok(call), Some(evidence)) = (CallMetadata::read(metadata), get::<Evidence>(metadata, EVIDENCE))
        else {
            return Ok(());
        };
        let is_same_epoch = |cluster| cluster == call.cluster && epoch_of(self.header.epoch()) == call.epoch;
        if !self.header.cluster().is_none_or(is_same_epoch) {
            return Ok(());
        }
        let membership = self.membership();
        let known = membership.get_node(&call.from);
        // The cluster has gone on without such a sender, whatever it knows.
        let was_removed = known.is_none() && evidence.membership_index < index_of(&membership);
        if was_removed {
            return Ok(());
        }
        if let Some(address) = outreach::agent_port(metadata).filter(|_| known.is_none()) {
            self.peers.learn_leader(address);
        }
        let forgotten = self.accusation(&evidence, call.to).await;
        let (addr, who) = match known {
            Some(peer) => (self.peers.locate(call.from, &peer.addr), format!("manager {}", peer.name)),
            None => {
                let addr = caller(metadata).unwrap_or("another address");
                (addr.to_owned(), format!("the manager at {addr}"))
            }
        };
        let run = evidence.caller_at_start.unwrap_or_default().run;
        let standing = match source {
            Source::Rejection => Standing::Verified,
            Source::Call if known.is_some() || forgotten.is_some() => {
                self.standing(call.from, run, &addr).await
            }
            Source::Call => Standing::Unknown,
        };
        if standing == Standing::Copy {
            return Err(Status::unavailable(format!("another process runs as {who}, at {addr}")));
        }
        let Promise { term, log_end, .. } = evidence.caller_now.unwrap_or_default();
        let sponsor = Sponsor { member: call.from, term, log_end: evidence.confirmed_log_end };
        let is_confirmed = evidence.confirmed_log_end > 0;
        let witness = &self.peers.witness;
        let is_unanimous = evidence.unanimous_term == term && term > 0;
        let Some(forgotten) = forgotten else {
            if is_confirmed {
                witness.update(|findings| {
                    findings.accept_sponsor(sponsor);
                    findings.hear_confirmed_leader(call.from);
                });
            } else if is_unanimous && witness.is_suspended() && term > stored_term(&witness.log) {
                witness.update(|findings| findings.accept_candidate(sponsor, log_end));
            }
            return Ok(());
        };
        let (reason, promise) = match forgotten {
            Forgotten::Promise(promise) => (describe(&who, &promise), Some(promise)),
            Forgotten::Membership => (format!("{who} knows members that it has forgotten"), None),
        };
        let refusal = Status::unavailable(format!("manager {} may be rolled back: {reason}", self.peer.name));
        let is_verified = standing == Standing::Verified;
        // The loss predates an election in which the sender had every voter's log.
        let is_waived = is_unanimous && is_verified && promise.is_some_and(|promise| promise.term < term);
        let word = Word {
            member: call.from,
            run,
            addr,
            who,
            reason,
            promise,
            is_member: known.is_some(),
            is_verified,
            is_confirmed: is_confirmed && !is_waived,
        };
        let situation = self.situation();
        witness.update(|findings| {
            findings.hear(word, situation, self.clock.monotonic());
            if is_waived {
                findings.accept_candidate(sponsor, log_end);
            }
        });
        if is_waived { Ok(()) } else { Err(refusal) }
    }

    /// Like [`Self::hear_sender`], for a call.
    pub(crate) async fn hear_caller(&self, metadata: &MetadataMap) -> Result<(), Status> {
        self.hear_sender(Source::Call, metadata).await
    }

    fn situation(&self) -> Situation {
        if is_sole_voter(&self.membership(), self.id) {
            Situation::SoleVoter
        } else if self.leadership.borrow().leader.is_some() {
            Situation::InQuorum
        } else {
            Situation::Leaderless
        }
    }

    /// What this manager has forgotten according to `evidence` about the member `callee`, if anything.
    pub(super) async fn accusation(&self, evidence: &Evidence, callee: u64) -> Option<Forgotten> {
        let broken =
            evidence.callee.filter(|promise| callee == self.id && !self.peers.witness.keeps(promise));
        match broken {
            Some(promise) => Some(Forgotten::Promise(promise)),
            None => {
                self.missed_own_membership(evidence.membership_index).await.then_some(Forgotten::Membership)
            }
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
        if let Some(promise) = self.broken_promise(id, role, &evidence) {
            return Err(self.accuse(id, self.describe_own(&promise), promise, 0));
        }
        self.check_participation(id, evidence.caller_now.unwrap_or_default().term, role)
    }

    /// Like [`Self::check_caller`] for a request to join. A former member gets no calls, so only here can a leader
    /// prove its rollback.
    pub(crate) async fn check_joiner(&self, id: u64, metadata: &MetadataMap) -> Result<(), Status> {
        let evidence = get::<Evidence>(metadata, EVIDENCE).unwrap_or_default();
        let is_accused =
            |promise: Promise| evidence.callee_id == self.id && !self.peers.witness.keeps(&promise);
        if evidence.callee.is_some_and(is_accused) {
            // A copy with a later history must not move its original's place to its own address.
            return Err(Status::unavailable(format!(
                "manager {} lacks what the caller has seen",
                self.peer.name
            )));
        }
        if let Some(promise) = self.broken_promise(id, CallerRole::Member, &evidence) {
            let confirmed_log_end = self.confirm_leadership().await.map_or(0, |led| led.index + 1);
            let rejection = self.accuse(id, self.describe_own(&promise), promise, confirmed_log_end);
            return Err(self.naming_leader(rejection));
        }
        self.check_participation(id, 0, CallerRole::Member)
    }

    fn broken_promise(&self, id: u64, role: CallerRole, evidence: &Evidence) -> Option<Promise> {
        let promise = self.peers.witness.promise_of(id)?;
        let at_start = evidence.caller_at_start?;
        let may_be_overtaken = role == CallerRole::Member && promise.run == at_start.run;
        (!may_be_overtaken && !is_kept(&promise, &at_start, &evidence.caller_now?)).then_some(promise)
    }

    fn describe_own(&self, promise: &Promise) -> String {
        describe(&format!("manager {}", self.peer.name), promise)
    }

    /// The rejection of the caller `id`, which seems to have broken `promise`. The caller checks that itself. See
    /// [`Evidence::confirmed_log_end`].
    pub(crate) fn accuse(&self, id: u64, reason: String, promise: Promise, confirmed_log_end: u64) -> Status {
        let mut status = Status::unavailable(reason);
        let evidence =
            Evidence { callee: Some(promise), confirmed_log_end, ..self.peers.witness.evidence(Some(id)) };
        self.peers.route(id, evidence).write(status.metadata_mut());
        put(status.metadata_mut(), BROKEN, &promise);
        status
    }

    fn check_participation(&self, id: u64, term: u64, role: CallerRole) -> Result<(), Status> {
        let witness = &self.peers.witness;
        if witness.findings.borrow().admits(id, term, role) {
            return Ok(());
        }
        let finding = witness.finding().map(|finding| finding.to_string()).unwrap_or_default();
        Err(Status::unavailable(format!("manager {}: {finding}", self.peer.name)))
    }

    /// Rejects a leader that would overwrite committed entries. Only members that were rolled back unnoticed can have
    /// elected one, and this disk may then have the only copy of acknowledged writes.
    pub(crate) fn check_leader(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        log: &LogStore,
    ) -> Result<(), Status> {
        let witness = &self.peers.witness;
        let leader = request.vote.leader_id;
        if let Some(applied) = self.known_applied() {
            let mut ids =
                request.prev_log_id.into_iter().chain(request.entries.iter().map(RaftEntry::log_id));
            // A deposed leader may lack what its successors committed.
            if ids.any(|id| overwrites(&id, &applied)) && leader.term >= stored_term(log) {
                witness.update(|findings| findings.find_lacking_leader(applied.index));
            }
        }
        self.check_participation(leader.voted_for, leader.term, CallerRole::LeaderOrCandidate)
    }
}

impl Node {
    /// Takes the evidence from the call of a manager that the state does not know, but the cluster's CA vouches for. A
    /// rolled-back state lacks the keys of the very managers that can show it.
    pub async fn hear_unregistered_manager(&self, metadata: &MetadataMap) {
        let _refused_anyway = self.core.hear_caller(metadata).await;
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
