//! A scripted fake manager.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::test_util::ReservedPort;
use quorate_base::{Clock, Mono, TaskGroup, TaskKind};
use quorate_model::ClusterVersion;
use quorate_pki::{Profile, Security};
use quorate_wire::api::cluster_service_server::{ClusterService, ClusterServiceServer};
use quorate_wire::api::job_service_server::{JobService, JobServiceServer};
use quorate_wire::api::raft_service_server::{RaftService, RaftServiceServer};
use quorate_wire::api::*;
use quorate_wire::common::ResponseMeta;
use quorate_wire::status::ApiError;
use tonic::{Request, Response, Status};

/// What the fake does with one call.
#[derive(Clone, Debug)]
pub(crate) enum Act {
    /// Responds successfully.
    Answer,
    /// Refuses.
    Refuse(ApiError),
    /// Never responds.
    Hang,
    /// Responds after the next call arrives.
    AfterNext,
}

/// A call that arrived.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    /// Its request id; empty for reads.
    pub(crate) request_id: String,
    /// When it came.
    pub(crate) at: Mono,
    /// What its `grpc-timeout` said.
    pub(crate) timeout: Option<String>,
}

#[derive(Default)]
struct State {
    script: VecDeque<Act>,
    seen: Vec<Seen>,
    leader: String,
    managers: Vec<Manager>,
    /// `None` stands for a cluster at the floor.
    raft: Option<GetRaftStatusResponse>,
    version_checks: usize,
}

/// A running fake; stops with its group.
#[derive(Clone)]
pub(crate) struct Fake {
    pub(crate) address: String,
    state: Arc<Mutex<State>>,
}

impl Fake {
    /// Starts one on a free port of the loopback.
    pub(crate) async fn start(group: &TaskGroup) -> Self {
        let security = Security::PlaintextLoopback;
        let listener = security.listen(Profile::Api, "127.0.0.1:0".parse().unwrap()).await.unwrap();
        let fake = Self { address: listener.local_addr().to_string(), state: Arc::default() };
        let router = security
            .server(Profile::Api)
            .add_service(JobServiceServer::new(fake.clone()))
            .add_service(RaftServiceServer::new(fake.clone()))
            .add_service(ClusterServiceServer::new(fake.clone()));
        group.spawn(TaskKind::critical("fake"), router.serve_with_incoming(listener.incoming()));
        fake
    }

    /// Scripts the next calls. Later calls succeed.
    pub(crate) fn script(&self, acts: impl IntoIterator<Item = Act>) {
        lock(&self.state).script.extend(acts);
    }

    /// Sets the leader reported in responses.
    pub(crate) fn follows(&self, leader: &str) {
        lock(&self.state).leader = leader.to_owned();
    }

    /// Sets the managers listed in responses.
    pub(crate) fn knows(&self, addresses: &[&str]) {
        let manager = |address: &&str| Manager { api_address: (*address).to_owned(), ..Manager::default() };
        lock(&self.state).managers = addresses.iter().map(manager).collect();
    }

    /// Sets the Raft status.
    pub(crate) fn reports(&self, status: GetRaftStatusResponse) {
        lock(&self.state).raft = Some(status);
    }

    /// How often it was asked for the Raft status.
    pub(crate) fn version_checks(&self) -> usize {
        lock(&self.state).version_checks
    }

    /// The other calls so far.
    pub(crate) fn seen(&self) -> Vec<Seen> {
        lock(&self.state).seen.clone()
    }

    async fn act<Q>(&self, request: &Request<Q>, request_id: &str) -> Result<Option<ResponseMeta>, Status> {
        let timeout = request.metadata().get("grpc-timeout").map(|value| value.to_str().unwrap().to_owned());
        let (act, leader, calls) = {
            let mut state = lock(&self.state);
            let at = Clock::system().monotonic();
            state.seen.push(Seen { request_id: request_id.to_owned(), at, timeout });
            (state.script.pop_front().unwrap_or(Act::Answer), state.leader.clone(), state.seen.len())
        };
        while matches!(act, Act::AfterNext) && lock(&self.state).seen.len() == calls {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        match act {
            Act::Answer | Act::AfterNext => Ok(Some(ResponseMeta {
                leader_address: leader,
                manager: self.address.clone(),
                ..Default::default()
            })),
            Act::Refuse(error) => Err(error.into()),
            Act::Hang => std::future::pending().await,
        }
    }
}

/// An address that refuses connections until the process exits.
pub(crate) fn dead_address() -> String {
    ReservedPort::new().unwrap().leak().to_string()
}

/// Options under which a slow test machine does not cause retries.
pub(crate) fn options() -> crate::Options {
    crate::Options { try_limit: Duration::from_secs(30), ..crate::Options::default() }
}

#[tonic::async_trait]
impl JobService for Fake {
    async fn list_job_versions(
        &self,
        request: Request<ListJobVersionsRequest>,
    ) -> Result<Response<ListJobVersionsResponse>, Status> {
        let meta = self.act(&request, "").await?;
        Ok(Response::new(ListJobVersionsResponse { meta, ..Default::default() }))
    }

    async fn diff_job_versions(
        &self,
        request: Request<DiffJobVersionsRequest>,
    ) -> Result<Response<DiffJobVersionsResponse>, Status> {
        let meta = self.act(&request, "").await?;
        Ok(Response::new(DiffJobVersionsResponse { meta, ..Default::default() }))
    }

    async fn revert_job(
        &self,
        request: Request<RevertJobRequest>,
    ) -> Result<Response<RevertJobResponse>, Status> {
        let meta = self.act(&request, &request.get_ref().request_id).await?;
        Ok(Response::new(RevertJobResponse { meta, ..Default::default() }))
    }

    async fn restart_job(
        &self,
        request: Request<RestartJobRequest>,
    ) -> Result<Response<RestartJobResponse>, Status> {
        let meta = self.act(&request, &request.get_ref().request_id).await?;
        Ok(Response::new(RestartJobResponse { meta, ..Default::default() }))
    }

    async fn plan_job(&self, request: Request<PlanJobRequest>) -> Result<Response<PlanJobResponse>, Status> {
        let meta = self.act(&request, "").await?;
        Ok(Response::new(PlanJobResponse { meta, ..Default::default() }))
    }

    async fn apply_job(
        &self,
        request: Request<ApplyJobRequest>,
    ) -> Result<Response<ApplyJobResponse>, Status> {
        let meta = self.act(&request, &request.get_ref().request_id).await?;
        Ok(Response::new(ApplyJobResponse { meta, ..Default::default() }))
    }

    async fn get_job(&self, request: Request<GetJobRequest>) -> Result<Response<GetJobResponse>, Status> {
        let meta = self.act(&request, "").await?;
        Ok(Response::new(GetJobResponse { meta, ..Default::default() }))
    }

    async fn list_jobs(
        &self,
        request: Request<ListJobsRequest>,
    ) -> Result<Response<ListJobsResponse>, Status> {
        let meta = self.act(&request, "").await?;
        Ok(Response::new(ListJobsResponse { meta, ..Default::default() }))
    }

    async fn scale_job(
        &self,
        request: Request<ScaleJobRequest>,
    ) -> Result<Response<ScaleJobResponse>, Status> {
        let meta = self.act(&request, &request.get_ref().request_id).await?;
        Ok(Response::new(ScaleJobResponse { meta, ..Default::default() }))
    }

    async fn delete_job(
        &self,
        request: Request<DeleteJobRequest>,
    ) -> Result<Response<DeleteJobResponse>, Status> {
        let meta = self.act(&request, &request.get_ref().request_id).await?;
        Ok(Response::new(DeleteJobResponse { meta, ..Default::default() }))
    }
}

#[tonic::async_trait]
impl RaftService for Fake {
    async fn get_raft_status(
        &self,
        _: Request<GetRaftStatusRequest>,
    ) -> Result<Response<GetRaftStatusResponse>, Status> {
        let mut state = lock(&self.state);
        state.version_checks += 1;
        let at_floor =
            || GetRaftStatusResponse { cluster_version: ClusterVersion::FLOOR.0, ..Default::default() };
        Ok(Response::new(state.raft.clone().unwrap_or_else(at_floor)))
    }

    async fn get_replication(
        &self,
        _: Request<GetReplicationRequest>,
    ) -> Result<Response<GetReplicationResponse>, Status> {
        Err(Status::internal("the test does not expect this call"))
    }

    async fn list_log_entries(
        &self,
        _: Request<ListLogEntriesRequest>,
    ) -> Result<Response<ListLogEntriesResponse>, Status> {
        Err(Status::internal("the test does not expect this call"))
    }

    async fn mark_state(&self, _: Request<MarkStateRequest>) -> Result<Response<MarkStateResponse>, Status> {
        Err(Status::internal("the test does not expect this call"))
    }

    async fn list_state_digests(
        &self,
        _: Request<ListStateDigestsRequest>,
    ) -> Result<Response<ListStateDigestsResponse>, Status> {
        Err(Status::internal("the test does not expect this call"))
    }
}

#[tonic::async_trait]
impl ClusterService for Fake {
    async fn get_cluster_status(
        &self,
        request: Request<GetClusterStatusRequest>,
    ) -> Result<Response<GetClusterStatusResponse>, Status> {
        let meta = self.act(&request, "").await?;
        let managers = lock(&self.state).managers.clone();
        Ok(Response::new(GetClusterStatusResponse { meta, managers, ..Default::default() }))
    }

    async fn list_managers(
        &self,
        request: Request<ListManagersRequest>,
    ) -> Result<Response<ListManagersResponse>, Status> {
        let meta = self.act(&request, "").await?;
        let managers = lock(&self.state).managers.clone();
        Ok(Response::new(ListManagersResponse { meta, managers }))
    }

    async fn add_manager(
        &self,
        request: Request<AddManagerRequest>,
    ) -> Result<Response<AddManagerResponse>, Status> {
        let meta = self.act(&request, &request.get_ref().request_id).await?;
        Ok(Response::new(AddManagerResponse { meta, ..Default::default() }))
    }

    async fn set_manager_role(
        &self,
        request: Request<SetManagerRoleRequest>,
    ) -> Result<Response<SetManagerRoleResponse>, Status> {
        let meta = self.act(&request, &request.get_ref().request_id).await?;
        Ok(Response::new(SetManagerRoleResponse { meta, ..Default::default() }))
    }

    async fn remove_managers(
        &self,
        request: Request<RemoveManagersRequest>,
    ) -> Result<Response<RemoveManagersResponse>, Status> {
        let meta = self.act(&request, &request.get_ref().request_id).await?;
        Ok(Response::new(RemoveManagersResponse { meta, ..Default::default() }))
    }

    async fn replace_manager(
        &self,
        request: Request<ReplaceManagerRequest>,
    ) -> Result<Response<ReplaceManagerResponse>, Status> {
        let meta = self.act(&request, &request.get_ref().request_id).await?;
        Ok(Response::new(ReplaceManagerResponse { meta, ..Default::default() }))
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipResponse>, Status> {
        let meta = self.act(&request, &request.get_ref().request_id).await?;
        Ok(Response::new(TransferLeadershipResponse { meta }))
    }
}
