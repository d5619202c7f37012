//! Responses to candidates and to heartbeats, by this node's own lease rather than openraft's.

use openraft::ServerState;
use openraft::raft::VoteResponse;
use quorate_base::sync::lock;
use tonic::Status;

use crate::codec::Candidacy;
use crate::core::Core;
use crate::transport::service::stopped;
use crate::types::{TypeConfig, Vote};

impl Core {
    /// Records a message from the leader of `vote` as it arrives, before it waits for the disk. Returns false
    /// if that leader is outdated.
    pub(crate) fn heard(&self, vote: Vote) -> bool {
        let now = self.clock.monotonic();
        if !lock(&self.election).heard(vote, now) {
            return false;
        }
        self.record_leader_contact(vote.leader_id.term, now);
        true
    }

    /// Whether this node follows a live leader, or leads with a quorum.
    fn is_led(&self) -> bool {
        let metrics = self.metrics();
        if metrics.state == ServerState::Leader {
            let is_transferring = lock(&self.election).is_released(metrics.vote);
            return !is_transferring && self.unconfirmed(&metrics) < self.silence();
        }
        lock(&self.election).has_leader(&self.timing.timers(), self.clock.monotonic())
    }

    /// Reports whether this node would vote for the candidate.
    pub(crate) async fn on_pre_vote(&self, request: Candidacy) -> Result<VoteResponse<TypeConfig>, Status> {
        // Checked first as well, because the Raft core does not respond while it stores a vote.
        self.refuse_while_voting()?;
        let state = self.vote_and_last_log().await;
        let (vote, last_log) = state.ok_or_else(|| stopped("Raft has stopped"))?;
        self.refuse_while_voting()?;
        let granted = !self.is_led() && request.last_log_id >= last_log && request.vote >= vote;
        if granted {
            lock(&self.election).supported(request.vote.leader_id.voted_for, self.clock.monotonic());
        }
        Ok(VoteResponse::new(vote, last_log, granted))
    }

    /// An error rather than a rejection: the caller would adopt the vote in a rejection, and could split the
    /// election with it.
    fn refuse_while_voting(&self) -> Result<(), Status> {
        if lock(&self.election).is_voting(&self.timing.timers(), self.clock.monotonic()) {
            return Err(Status::unavailable("an election is in progress"));
        }
        Ok(())
    }

    /// Votes, if the candidate qualifies.
    pub(crate) async fn on_vote(&self, request: Candidacy) -> Result<VoteResponse<TypeConfig>, Status> {
        let is_led = self.is_led();
        // The metrics would not do: they show a vote only once it is flushed.
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
        self.raft.vote(request.into_request(own, is_led)).await.map_err(stopped)
    }
}
