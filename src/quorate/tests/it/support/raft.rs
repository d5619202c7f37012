//! The fake manager's Raft service.

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_base::sync::lock;
use quorate_wire::api::raft_service_server::RaftService;
use quorate_wire::api::*;
use quorate_wire::common::{ResponseMeta, duration, timestamp};
use tonic::{Request, Response, Status};

use super::{Fake, WRITTEN, meta};

/// The scripted responses.
#[derive(Clone, Default)]
pub(crate) struct RaftState {
    pub(crate) status: GetRaftStatusResponse,
    pub(crate) log: Vec<LogEntry>,
    /// The state digest, the same at every revision.
    pub(crate) digest: String,
}

/// The Raft state of one of `members`, given as names and addresses. The first is the leader.
pub(crate) fn state_of(name: &str, members: &[(&str, &str)]) -> RaftState {
    let leads = name == "m1";
    let member = |(at, (name, address)): (usize, &(&str, &str))| RaftMember {
        name: (*name).into(),
        raft_id: format!("{:016x}", 0xa000 + at),
        raft_address: format!("10.0.0.{}:7422", at + 1),
        api_address: (*address).into(),
        role: ManagerRole::Voter.into(),
        leader: at == 0,
        binary_version: "0.5.0".into(),
        follows_version: 5,
        matched_index: leads.then(|| 48_213 - 93 * at as u64),
        last_answer: (leads && at > 0).then(|| duration(Duration::from_millis(38))),
        round_trip: (leads && at > 0).then(|| duration(Duration::from_micros(600))),
        failed_calls: 0,
    };
    let state = if leads { ManagerState::Leader } else { ManagerState::Follower };
    let figures = RaftStatus {
        state: state.into(),
        last_log_index: 48_213,
        committed_index: 48_213,
        applied_index: 48_213,
        image_index: 40_000,
        purged_index: 35_000,
        store_bytes: 84 << 20,
        ..RaftStatus::default()
    };
    let meta = ResponseMeta {
        manager: name.into(),
        leader: "m1".into(),
        term: 7,
        applied_revision: 48_213,
        ..ResponseMeta::default()
    };
    let status = GetRaftStatusResponse {
        meta: Some(meta),
        raft: Some(figures),
        raft_id: format!("{:016x}", 0xa000 + members.iter().position(|one| one.0 == name).unwrap()),
        voted_for: format!("{:016x}", 0xa000),
        binary_version: "0.5.0".into(),
        follows_version: 5,
        cluster_version: 5,
        members: members.iter().enumerate().map(member).collect(),
        agreed_revision: if members.len() > 1 { 48_000 } else { 0 },
        ..GetRaftStatusResponse::default()
    };
    RaftState { status, log: log(), digest: "9f86d081884c7d65".into() }
}

/// The tail of the log, identical on all managers.
fn log() -> Vec<LogEntry> {
    let command = |kind: &str, words: &str, actor: &str, request_id: &str| LogCommand {
        kind: kind.into(),
        words: words.into(),
        time: Some(timestamp(Timestamp::from_millis(1_764_500_000_000))),
        actor: actor.into(),
        request_id: request_id.into(),
    };
    let entry = |index, commands: Vec<LogCommand>| LogEntry {
        index,
        term: 7,
        bytes: 120,
        command_count: commands.len() as u32,
        commands,
        ..LogEntry::default()
    };
    vec![
        LogEntry { words: "a new term begins".into(), ..entry(48_211, Vec::new()) },
        entry(48_212, vec![command("ApplyJob", "submit service default/web", "alice", "01KBBX2Q4ZJ7")]),
        entry(
            48_213,
            vec![
                command("CreateTasks", "create 6 tasks of job #3 (version 8)", "manager m1", ""),
                command("ReportStatuses", "node #2 reports 1 task", "agent n2", ""),
            ],
        ),
    ]
}

#[tonic::async_trait]
impl RaftService for Fake {
    async fn get_replication(
        &self,
        _: Request<GetReplicationRequest>,
    ) -> Result<Response<GetReplicationResponse>, Status> {
        Err(Status::unimplemented("the command line asks each manager instead"))
    }

    async fn get_raft_status(
        &self,
        _: Request<GetRaftStatusRequest>,
    ) -> Result<Response<GetRaftStatusResponse>, Status> {
        let mut status = lock(&self.state).raft.status.clone();
        for member in status.members.iter_mut().filter(|member| member.api_address.is_empty()) {
            member.api_address.clone_from(&self.address);
        }
        Ok(Response::new(status))
    }

    async fn list_log_entries(
        &self,
        request: Request<ListLogEntriesRequest>,
    ) -> Result<Response<ListLogEntriesResponse>, Status> {
        let request = request.into_inner();
        let log = lock(&self.state).raft.log.clone();
        let first_index = log[0].index;
        let last_index = log[log.len() - 1].index;
        let from =
            request.first_index.unwrap_or_else(|| (last_index + 1).saturating_sub(request.limit.into()));
        let entries =
            log.into_iter().filter(|entry| entry.index >= from).take(request.limit as usize).collect();
        let committed_index = last_index - 1;
        let meta = Some(meta(WRITTEN));
        Ok(Response::new(ListLogEntriesResponse { meta, entries, first_index, last_index, committed_index }))
    }

    async fn mark_state(&self, _: Request<MarkStateRequest>) -> Result<Response<MarkStateResponse>, Status> {
        Ok(Response::new(MarkStateResponse { meta: Some(meta(WRITTEN)), revision: WRITTEN }))
    }

    async fn list_state_digests(
        &self,
        _: Request<ListStateDigestsRequest>,
    ) -> Result<Response<ListStateDigestsResponse>, Status> {
        let told = lock(&self.state).raft.clone();
        let digests = vec![StateDigest { revision: WRITTEN, digest: told.digest, took: None }];
        Ok(Response::new(ListStateDigestsResponse { meta: told.status.meta, digests }))
    }
}
