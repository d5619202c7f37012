//! `RaftService`: this manager's Raft status. Works without a leader.

use std::time::Duration;

use quorate_model::{ClusterVersion, Revision, task::cut};
use quorate_raft::{Content, LogEntry, MemberStatus, Topic};
use quorate_state::{Command, Envelope};
use quorate_wire::{
    api::{
        self as pb, raft_id,
        raft_service_client::RaftServiceClient,
        raft_service_server::{RaftService, RaftServiceServer},
    },
    common::{duration, timestamp},
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    access::principal,
    api::{Context, cluster::raft_status},
    core::{Core, routing::Router},
    request::leader::LeaderRequest,
};

/// Default number of entries per response.
const ENTRIES: u32 = 20;
/// Maximum number of entries per response.
const MAX_ENTRIES: u32 = 1000;
/// Maximum log bytes per response, not counting the first entry.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of commands listed per entry.
const MAX_COMMANDS: usize = 100;
/// Maximum length of a command summary in bytes.
const MAX_SUMMARY_BYTES: usize = 256;
/// How long a caller may wait for a digest.
const DIGEST_DEADLINE: Duration = Duration::from_secs(8);
/// Approximate size of a `MarkState` command.
const SMALL: usize = 64;

/// Implements `RaftService`.
#[derive(Clone)]
pub(super) struct RaftApi {
    core: Core,
    router: Router,
    version: String,
}

pub(super) fn server(context: &Context<'_>) -> RaftServiceServer<RaftApi> {
    let api = RaftApi {
        core: context.core.clone(),
        router: context.router.clone(),
        version: context.config.version.clone(),
    };
    RaftServiceServer::new(api).accept_compressed(Gzip)
}

impl LeaderRequest for pb::MarkStateRequest {}
impl LeaderRequest for pb::GetReplicationRequest {}

/// Formats a digest.
fn hex(digest: u64) -> String {
    format!("{digest:016x}")
}

/// The managers whose state differs from this one's.
pub(super) fn divergences(core: &Core) -> Vec<pb::StateDivergence> {
    let diverged = core.node.state_check().diverged.into_iter();
    let reported = diverged.map(|one| pb::StateDivergence {
        manager: one.name,
        revision: one.revision.0,
        digest: hex(one.ours),
        other_digest: hex(one.theirs),
    });
    reported.collect()
}

/// Operator warnings about the managers.
pub(super) fn notices(core: &Core) -> Vec<pb::ManagerNotice> {
    let reported = core.node.notices().into_iter().map(|notice| pb::ManagerNotice {
        manager: notice.manager,
        topic: match notice.topic {
            Topic::Clock => pb::NoticeTopic::Clock,
            Topic::Timers => pb::NoticeTopic::Timers,
            Topic::StepDown => pb::NoticeTopic::StepDown,
            Topic::Claimed => pb::NoticeTopic::Claimed,
            Topic::Rollback => pb::NoticeTopic::Rollback,
            Topic::Availability => pb::NoticeTopic::Availability,
        }
        .into(),
        words: notice.message,
        ago: notice.ago.map(duration),
    });
    let reported =
        reported.chain(super::clock_notice::notice(core)).chain(core.backups.notice(core.name.as_str()));
    let below_floor = core.floor_blocked().map(|error| pb::ManagerNotice {
        manager: core.name.to_string(),
        topic: pb::NoticeTopic::Availability.into(),
        words: format!("it cannot serve: {}", error.message),
        ago: None,
    });
    reported.chain(below_floor).chain(super::process_notices::notices(core)).collect()
}

impl RaftApi {
    /// The members and their RPC statistics.
    fn members(&self, members: &[MemberStatus]) -> Vec<pb::RaftMember> {
        let leadership = self.core.node.leadership().borrow().clone();
        let leader = leadership.leader.map(|leader| leader.id);
        let leads = leadership.me;
        let calls = self.core.node.peer_calls();
        let reported = members.iter().map(|member| {
            let calls = calls.get(&member.id).copied().unwrap_or_default();
            let role = if member.voter { pb::ManagerRole::Voter } else { pb::ManagerRole::Learner };
            pb::RaftMember {
                name: member.name.clone(),
                raft_id: raft_id(member.id),
                raft_address: member.addr.clone(),
                api_address: member.api_addr.clone(),
                role: role.into(),
                leader: leader == Some(member.id),
                binary_version: member.version.clone(),
                follows_version: member.supports.0,
                matched_index: member.matched.map(|matched| matched.0),
                last_answer: member.last_answer.map(duration),
                round_trip: calls.round_trip.filter(|_| leads).map(duration),
                failed_calls: calls.failures,
            }
        });
        let mut reported: Vec<pb::RaftMember> = reported.collect();
        reported.sort_by(|a, b| a.name.cmp(&b.name));
        reported
    }

    /// Proposes a consistency check. Runs on the leader.
    async fn propose_check(&self, _: pb::MarkStateRequest) -> Result<pb::MarkStateResponse, ApiError> {
        let written = self.core.proposer.submit(principal(), None, Command::MarkState, SMALL).await;
        let revision = written.map_err(|error| self.core.write_failed(error))?.revision.0;
        Ok(pb::MarkStateResponse { meta: Some(self.core.meta(&self.core.node.view())), revision })
    }
}

fn command(envelope: &Envelope) -> pb::LogCommand {
    pb::LogCommand {
        kind: format!("{:?}", envelope.command.kind()),
        words: cut(&envelope.command.summary(), MAX_SUMMARY_BYTES).to_owned(),
        time: Some(timestamp(envelope.proposed_at)),
        actor: envelope.actor.display_name().to_string(),
        request_id: envelope.request.as_ref().map(|request| request.id.to_string()).unwrap_or_default(),
    }
}

fn entry(entry: LogEntry) -> pb::LogEntry {
    let (words, commands) = match entry.content {
        Content::Blank => ("a new term begins".to_owned(), Vec::new()),
        Content::Members { voters, learners } => {
            let voters = voters.join(", ");
            let learners = learners.join(", ");
            let without = if learners.is_empty() { String::new() } else { format!("; learners: {learners}") };
            (format!("members: {voters}{without}"), Vec::new())
        }
        Content::Commands(envelopes) => (String::new(), envelopes),
        Content::Unreadable(halt) => (halt.to_string(), Vec::new()),
    };
    pb::LogEntry {
        index: entry.index.0,
        term: entry.term.0,
        bytes: entry.bytes as u64,
        words,
        command_count: u32::try_from(commands.len()).unwrap_or(u32::MAX),
        commands: commands.iter().take(MAX_COMMANDS).map(command).collect(),
    }
}

#[quorate_service_macro::service]
impl RaftService for RaftApi {
    async fn get_raft_status(
        &self,
        _request: Request<pb::GetRaftStatusRequest>,
    ) -> Result<Response<pb::GetRaftStatusResponse>, Status> {
        let view = self.core.node.view();
        let status = self.core.node.status();
        Ok(Response::new(pb::GetRaftStatusResponse {
            meta: Some(self.core.meta(&view)),
            raft: Some(raft_status(&self.core, &status)),
            raft_id: raft_id(status.id),
            voted_for: raft_id(status.vote.0),
            binary_version: self.version.clone(),
            follows_version: ClusterVersion::NEWEST.0,
            cluster_version: view.settings().version.0,
            members: self.members(&status.members),
            members_changing: status.changing,
            agreed_revision: self.core.node.state_check().agreed.map_or(0, |agreed| agreed.0),
            divergences: divergences(&self.core),
            notices: notices(&self.core),
        }))
    }

    async fn get_replication(
        &self,
        request: Request<pb::GetReplicationRequest>,
    ) -> Result<Response<pb::GetReplicationResponse>, Status> {
        let local = |_| {
            let status = self.core.node.status();
            std::future::ready(Ok(pb::GetReplicationResponse {
                meta: Some(self.core.meta(&self.core.node.view())),
                committed_index: status.committed.map_or(0, |committed| committed.0),
                members: self.members(&status.members),
                failure_tolerance: self.core.node.failure_tolerance().map(|count| count as u32),
            }))
        };
        let forward = async |channel, request| RaftServiceClient::new(channel).get_replication(request).await;
        self.router.write(request, local, forward).await
    }

    async fn list_log_entries(
        &self,
        request: Request<pb::ListLogEntriesRequest>,
    ) -> Result<Response<pb::ListLogEntriesResponse>, Status> {
        let pb::ListLogEntriesRequest { first_index, limit } = request.into_inner();
        let count = u64::from(if limit == 0 { ENTRIES } else { limit.min(MAX_ENTRIES) });
        let status = self.core.node.status();
        let last = status.last_log.map_or(0, |last| last.0);
        let first = first_index.unwrap_or_else(|| last.saturating_add(1).saturating_sub(count));
        let part = self.core.node.log_entries(Revision(first), count, MAX_BYTES).await;
        let part = part.map_err(|error| ApiError::new(Reason::ShuttingDown, error.to_string()))?;
        Ok(Response::new(pb::ListLogEntriesResponse {
            meta: Some(self.core.meta(&self.core.node.view())),
            entries: pb::ByteBudget::default().take(part.entries.into_iter().map(entry)),
            first_index: part.first.0,
            last_index: part.end.0.saturating_sub(1),
            committed_index: status.committed.map_or(0, |committed| committed.0),
        }))
    }

    async fn mark_state(
        &self,
        request: Request<pb::MarkStateRequest>,
    ) -> Result<Response<pb::MarkStateResponse>, Status> {
        let local = |body| self.propose_check(body);
        let forward = async |channel, request| RaftServiceClient::new(channel).mark_state(request).await;
        self.router.write(request, local, forward).await
    }

    async fn list_state_digests(
        &self,
        request: Request<pb::ListStateDigestsRequest>,
    ) -> Result<Response<pb::ListStateDigestsResponse>, Status> {
        let revision = match Revision(request.into_inner().revision) {
            Revision(0) => self.core.node.mark_state(),
            wanted => wanted,
        };
        let wait = self.core.at_most(DIGEST_DEADLINE);
        // On timeout, return the digests that are available.
        let _late = tokio::time::timeout(wait, self.core.node.digest_taken(revision)).await;
        let digests = self.core.node.state_check().digests.into_iter();
        let reported = digests.map(|one| pb::StateDigest {
            revision: one.revision.0,
            digest: hex(one.digest),
            took: Some(duration(one.took)),
        });
        Ok(Response::new(pb::ListStateDigestsResponse {
            meta: Some(self.core.meta(&self.core.node.view())),
            digests: reported.collect(),
        }))
    }
}
