//! A low-level client for one manager: one connection, no retries, and every failure classified.
//!
//! Drills need to know which manager responded, so this bypasses the leader-aware client.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use prost::Message as _;
use prost::bytes::Bytes;
use quorate_base::RequestId;
use quorate_pki::{Profile, Security};
use quorate_wire::api::{
    ApplyJobRequest, DeleteJobRequest, GetClusterStatusRequest, GetClusterStatusResponse, GetJobRequest, Job,
    JobSpec, JobStatus, ListJobsRequest, ListNodesRequest, ListTasksRequest, ManagerState, Node, NoticeTopic,
    SaveSnapshotRequest, Task, WatchRequest, WatchResponse, cluster_service_client::ClusterServiceClient,
    job_service_client::JobServiceClient, node_service_client::NodeServiceClient,
    snapshot_service_client::SnapshotServiceClient, task_service_client::TaskServiceClient,
    watch_service_client::WatchServiceClient,
};
use quorate_wire::common::{Consistency, ReadOptions, ResponseMeta};
use quorate_wire::json::Encoded;
use quorate_wire::status::{ApiError, Reason};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

use crate::check::calls::Outcome;
use crate::harness::clients::credentials::{Bearer, Credentials};
use crate::harness::clients::with_deadline;

/// Some drills put managers on non-loopback addresses.
pub const SECURITY: Security = Security::PlaintextAnywhere;
/// Deadline of read-only calls.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Path of the watch RPC.
const WATCH: &str = "/quorate.api.v1.WatchService/Watch";
/// Items per page.
const PAGE: u32 = 1_000;
/// Maximum size of a page.
const PAGE_BYTES: usize = 16 << 20;

/// A connection to one manager.
#[derive(Clone, Debug)]
pub struct Api {
    /// The manager's name.
    pub name: String,
    /// Where its API listens.
    pub address: String,
    /// How it authenticates.
    pub credentials: Credentials,
    channel: InterceptedService<Channel, Bearer>,
}

/// An acknowledged write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    /// Revision of the write.
    pub revision: u64,
    /// The manager that answered.
    pub manager: String,
}

/// A write that was not acknowledged.
#[derive(Clone, Debug)]
pub struct Refused {
    /// Whether it may still have taken effect. Never [`Outcome::Ok`].
    pub outcome: Outcome,
    /// The error: the reason first.
    pub error: String,
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error)
    }
}

impl std::error::Error for Refused {}

impl Refused {
    fn of(status: &Status) -> Self {
        if !ApiError::is_ours(status) {
            // A transport error: the outcome is unknown.
            let error = format!("transport: {:?}: {}", status.code(), status.message());
            return Self { outcome: Outcome::Unknown, error };
        }
        Self::by(&ApiError::from_status(status))
    }

    /// Classifies a manager's error. Except for timeouts and internal errors, the write had no effect.
    pub fn by(error: &ApiError) -> Self {
        let outcome = match error.reason {
            Reason::CommitTimeout | Reason::ReadTimeout | Reason::Internal => Outcome::Unknown,
            _ => Outcome::Fail,
        };
        Self { outcome, error: format!("{}: {}", error.reason, error.message) }
    }
}

impl Api {
    /// Creates a client that connects lazily and reconnects.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn new(name: &str, address: &str) -> Result<Self> {
        Self::through(name, address, &Credentials::PLAINTEXT, |endpoint| endpoint)
    }

    /// Another connection to the same manager.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn again(&self) -> Result<Self> {
        Self::through(&self.name, &self.address, &self.credentials, |endpoint| endpoint)
    }

    /// Like [`Self::new`], with credentials and custom endpoint settings.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn through(
        name: &str,
        address: &str,
        credentials: &Credentials,
        tune: impl FnOnce(Endpoint) -> Endpoint,
    ) -> Result<Self> {
        let channel = credentials.security.dialer(Profile::Api, address)?.tune(tune).connect_lazy();
        let channel = InterceptedService::new(channel, credentials.bearer()?);
        Ok(Self {
            name: name.to_owned(),
            address: address.to_owned(),
            credentials: credentials.clone(),
            channel,
        })
    }

    /// The manager's status. Works without a leader.
    ///
    /// # Errors
    /// It does not respond.
    pub async fn status(&self) -> Result<ManagerStatus> {
        let request = with_deadline(GetClusterStatusRequest {}, REQUEST_TIMEOUT);
        let response = ClusterServiceClient::new(self.channel.clone()).get_cluster_status(request).await;
        Ok(ManagerStatus::from(self.message_of("its status", response)?))
    }

    /// Downloads a backup, discards it and returns its size in bytes.
    ///
    /// # Errors
    /// The download fails.
    pub async fn backup(&self) -> Result<usize> {
        let mut client = SnapshotServiceClient::new(self.channel.clone());
        let mut saving = client.save_snapshot(SaveSnapshotRequest::default()).await?.into_inner();
        let mut bytes = 0;
        while let Some(part) = saving.message().await? {
            bytes += part.encoded_len();
        }
        Ok(bytes)
    }

    /// Creates a job that must not exist.
    ///
    /// # Errors
    /// When no acknowledgement came within `deadline`.
    pub async fn create(&self, spec: JobSpec, id: &RequestId, deadline: Duration) -> Result<Ack, Refused> {
        bounded(deadline, Box::pin(self.try_create(spec, id, deadline))).await
    }

    /// Like [`Self::create`], with the details of a failure.
    ///
    /// # Errors
    /// The call's status.
    pub async fn try_create(&self, spec: JobSpec, id: &RequestId, deadline: Duration) -> Result<Ack, Status> {
        let request = create_request(spec, id);
        let mut client = JobServiceClient::new(self.channel.clone());
        let response = client.apply_job(with_deadline(request, deadline)).await?.into_inner();
        Ok(self.ack(response.meta, response.revision))
    }

    /// Stops and purges a job.
    ///
    /// # Errors
    /// When no acknowledgement came within `deadline`.
    pub async fn delete(
        &self,
        namespace: &str,
        name: &str,
        id: &RequestId,
        deadline: Duration,
    ) -> Result<Ack, Refused> {
        let request = delete_request(namespace, name, id);
        let call = async {
            let mut client = JobServiceClient::new(self.channel.clone());
            let response = client.delete_job(with_deadline(request, deadline)).await?.into_inner();
            Ok(self.ack(response.meta, response.revision))
        };
        bounded(deadline, call).await
    }

    /// Reads a job linearizably.
    ///
    /// # Errors
    /// When the manager does not respond or there is no such job.
    pub async fn job(&self, namespace: &str, name: &str) -> Result<Job> {
        self.job_as_of(namespace, name, fresh()).await
    }

    /// Reads a job from this manager's local state.
    ///
    /// # Errors
    /// When the manager does not respond or has no such job.
    pub async fn stale_job(&self, namespace: &str, name: &str) -> Result<Job> {
        let read = ReadOptions { consistency: Consistency::Stale.into(), ..ReadOptions::default() };
        self.job_as_of(namespace, name, Some(read)).await
    }

    /// Reads a job linearizably and returns the name of the manager that responded.
    ///
    /// # Errors
    /// The call fails or the job does not exist.
    pub async fn answered_by(&self, namespace: &str, name: &str) -> Result<String> {
        let request = with_deadline(get_request(namespace, name), REQUEST_TIMEOUT);
        let response = JobServiceClient::new(self.channel.clone()).get_job(request).await;
        Ok(self.message_of("the job", response)?.meta.unwrap_or_default().manager)
    }

    /// Whether a linearizable read finds the job.
    ///
    /// # Errors
    /// The call times out or fails for another reason.
    pub async fn sees(&self, namespace: &str, name: &str, deadline: Duration) -> Result<bool> {
        let request = with_deadline(get_request(namespace, name), deadline);
        let mut client = JobServiceClient::new(self.channel.clone());
        match tokio::time::timeout(deadline, client.get_job(request)).await? {
            Ok(_) => Ok(true),
            Err(status) if ApiError::from_status(&status).reason == Reason::JobNotFound => Ok(false),
            Err(status) => bail!("{}", Refused::of(&status).error),
        }
    }

    async fn job_as_of(&self, namespace: &str, name: &str, read: Option<ReadOptions>) -> Result<Job> {
        let request = GetJobRequest { namespace: namespace.to_owned(), name: name.to_owned(), read };
        let response = JobServiceClient::new(self.channel.clone())
            .get_job(with_deadline(request, REQUEST_TIMEOUT))
            .await;
        self.message_of("the job", response)?
            .job
            .with_context(|| format!("{} answered without the job", self.name))
    }

    /// All jobs of a namespace (of all, when it is empty).
    ///
    /// # Errors
    /// The manager does not respond.
    pub async fn jobs(&self, namespace: &str) -> Result<Vec<Job>> {
        let mut client = JobServiceClient::new(self.channel.clone());
        let mut all = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = ListJobsRequest {
                namespace: namespace.to_owned(),
                page_size: PAGE,
                page_token,
                read: fresh(),
                ..ListJobsRequest::default()
            };
            let response =
                self.message_of("its jobs", client.list_jobs(with_deadline(request, REQUEST_TIMEOUT)).await)?;
            all.extend(response.jobs);
            page_token = response.next_page_token;
            if page_token.is_empty() {
                return Ok(all);
            }
        }
    }

    /// The first page of a namespace's jobs that have one of `statuses`, or any if that is empty.
    ///
    /// # Errors
    /// The manager does not respond.
    pub async fn first_jobs(&self, namespace: &str, statuses: &[JobStatus]) -> Result<Vec<Job>> {
        let request = ListJobsRequest {
            namespace: namespace.to_owned(),
            statuses: statuses.iter().copied().map(i32::from).collect(),
            page_size: PAGE,
            read: fresh(),
            ..ListJobsRequest::default()
        };
        let mut client = JobServiceClient::new(self.channel.clone());
        Ok(self.message_of("its jobs", client.list_jobs(with_deadline(request, REQUEST_TIMEOUT)).await)?.jobs)
    }

    /// The tasks of a job that fit on one page, without those that ended.
    ///
    /// # Errors
    /// The manager does not respond, or there is no such job.
    pub async fn tasks_of(&self, namespace: &str, job: &str) -> Result<Vec<Task>> {
        let request = ListTasksRequest {
            namespace: namespace.to_owned(),
            job: job.to_owned(),
            page_size: PAGE,
            read: fresh(),
            ..ListTasksRequest::default()
        };
        let mut client = TaskServiceClient::new(self.channel.clone()).max_decoding_message_size(PAGE_BYTES);
        Ok(self
            .message_of("its tasks", client.list_tasks(with_deadline(request, REQUEST_TIMEOUT)).await)?
            .tasks)
    }

    /// The tasks of a namespace (of all, when it is empty), without those that ended.
    ///
    /// # Errors
    /// The manager does not respond.
    pub async fn tasks(&self, namespace: &str) -> Result<Vec<Task>> {
        self.tasks_that(namespace, false).await
    }

    /// Like [`Self::tasks`], including ended tasks that are still retained.
    ///
    /// # Errors
    /// The manager does not respond.
    pub async fn all_tasks(&self, namespace: &str) -> Result<Vec<Task>> {
        self.tasks_that(namespace, true).await
    }

    async fn tasks_that(&self, namespace: &str, include_ended: bool) -> Result<Vec<Task>> {
        let mut all = Vec::new();
        let mut token = String::new();
        loop {
            let (page, next) = self.page_of_tasks(namespace, include_ended, token).await?;
            all.extend(page);
            token = next;
            if token.is_empty() {
                return Ok(all);
            }
        }
    }

    /// One page of tasks and the next page token, which is empty on the last page.
    ///
    /// # Errors
    /// The manager does not respond.
    pub async fn page_of_tasks(
        &self,
        namespace: &str,
        include_ended: bool,
        page_token: String,
    ) -> Result<(Vec<Task>, String)> {
        let request = ListTasksRequest {
            namespace: namespace.to_owned(),
            include_ended,
            page_size: PAGE,
            page_token,
            read: fresh(),
            ..ListTasksRequest::default()
        };
        let mut client = TaskServiceClient::new(self.channel.clone()).max_decoding_message_size(PAGE_BYTES);
        let response = client.list_tasks(with_deadline(request, REQUEST_TIMEOUT)).await;
        let page = self.message_of("its tasks", response)?;
        Ok((page.tasks, page.next_page_token))
    }

    /// Opens a watch stream.
    ///
    /// # Errors
    /// The call times out or is rejected.
    pub async fn watch(&self, request: WatchRequest) -> Result<Streaming<WatchResponse>, Status> {
        let mut client = WatchServiceClient::new(self.channel.clone()).max_decoding_message_size(PAGE_BYTES);
        let opened = tokio::time::timeout(REQUEST_TIMEOUT, client.watch(request)).await;
        Ok(opened.map_err(|_| Status::deadline_exceeded("timed out"))??.into_inner())
    }

    /// Opens a watch stream whose messages are not decoded.
    ///
    /// # Errors
    /// The call times out or is rejected.
    pub async fn watch_encoded(&self, request: &WatchRequest) -> Result<Streaming<Bytes>, Status> {
        let mut client = Grpc::new(self.channel.clone());
        let request = Request::new(request.encode_to_vec().into());
        let opening = async {
            client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            client.server_streaming(request, PathAndQuery::from_static(WATCH), Encoded).await
        };
        let opened = tokio::time::timeout(REQUEST_TIMEOUT, opening).await;
        Ok(opened.map_err(|_| Status::deadline_exceeded("timed out"))??.into_inner())
    }

    /// The nodes.
    ///
    /// # Errors
    /// The manager does not respond.
    pub async fn nodes(&self) -> Result<Vec<Node>> {
        let request = ListNodesRequest { page_size: PAGE, read: fresh(), ..ListNodesRequest::default() };
        let response = NodeServiceClient::new(self.channel.clone())
            .list_nodes(with_deadline(request, REQUEST_TIMEOUT))
            .await;
        Ok(self.message_of("its nodes", response)?.nodes)
    }

    fn ack(&self, meta: Option<ResponseMeta>, revision: u64) -> Ack {
        let manager = meta.map_or_else(|| self.name.clone(), |meta| meta.manager);
        Ack { revision, manager }
    }

    fn message_of<T>(&self, what: &str, response: Result<tonic::Response<T>, Status>) -> Result<T> {
        let response = response.map_err(|status| anyhow::anyhow!("{}", Refused::of(&status).error));
        Ok(response
            .with_context(|| format!("cannot ask {} ({}) for {what}", self.name, self.address))?
            .into_inner())
    }
}

/// The status that a manager reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ManagerStatus {
    /// The cluster id; empty until the first leader assigns it.
    pub cluster_id: String,
    /// Whether it is the leader.
    pub leads: bool,
    /// The leader that it knows; empty when it knows none.
    pub leader: String,
    /// Its term.
    pub term: u64,
    /// Index of its newest log entry.
    pub last_log: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Nodes that are ready.
    pub nodes_ready: u32,
    /// Tasks that run.
    pub tasks_running: u32,
    /// Tasks that wait for a node.
    pub tasks_pending: u32,
    /// On the leader, how many more managers may fail before writes stop.
    pub failure_tolerance: Option<u32>,
    /// Index of its newest snapshot.
    pub snapshot: u64,
    /// Its notices about clock skew.
    pub clock_notices: Vec<String>,
}

impl From<GetClusterStatusResponse> for ManagerStatus {
    fn from(response: GetClusterStatusResponse) -> Self {
        let meta = response.meta.unwrap_or_default();
        let raft = response.raft.unwrap_or_default();
        Self {
            cluster_id: meta.cluster_id,
            leads: raft.state == i32::from(ManagerState::Leader),
            leader: meta.leader,
            term: raft.term,
            last_log: raft.last_log_index,
            applied: raft.applied_index,
            nodes_ready: response.nodes_ready,
            tasks_running: response.tasks_running,
            tasks_pending: response.tasks_pending,
            failure_tolerance: response.failure_tolerance,
            snapshot: raft.image_index,
            clock_notices: response
                .notices
                .into_iter()
                .filter(|notice| notice.topic() == NoticeTopic::Clock && notice.ago.is_none())
                .map(|notice| format!("{}: {}", notice.manager, notice.words))
                .collect(),
        }
    }
}

/// Creates a job that must not exist.
pub fn create_request(spec: JobSpec, id: &RequestId) -> ApplyJobRequest {
    ApplyJobRequest {
        spec: Some(spec),
        etag: "0".to_owned(),
        request_id: id.to_string(),
        ..ApplyJobRequest::default()
    }
}

/// A linearizable read of a job.
pub fn get_request(namespace: &str, name: &str) -> GetJobRequest {
    GetJobRequest { namespace: namespace.to_owned(), name: name.to_owned(), read: fresh() }
}

/// Stops and purges a job.
pub fn delete_request(namespace: &str, name: &str, id: &RequestId) -> DeleteJobRequest {
    DeleteJobRequest {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        purge: true,
        request_id: id.to_string(),
        ..DeleteJobRequest::default()
    }
}

fn fresh() -> Option<ReadOptions> {
    Some(ReadOptions { consistency: Consistency::Linearizable.into(), ..ReadOptions::default() })
}

/// Enforces the deadline on the client too, because a dead connection does not.
async fn bounded(
    deadline: Duration,
    call: impl Future<Output = Result<Ack, Status>>,
) -> Result<Ack, Refused> {
    match tokio::time::timeout(deadline, call).await {
        Ok(response) => response.map_err(|status| Refused::of(&status)),
        Err(_) => Err(Refused {
            outcome: Outcome::Unknown,
            error: format!("no response within {} ms", deadline.as_millis()),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(reason: Reason) -> Outcome {
        Refused::of(&Status::from(ApiError::new(reason, "text"))).outcome
    }

    #[test]
    fn only_a_managers_own_refusal_proves_that_nothing_was_done() {
        assert_eq!(said(Reason::NoLeader), Outcome::Fail);
        assert_eq!(said(Reason::JobInvalid), Outcome::Fail);
        assert_eq!(said(Reason::CommitTimeout), Outcome::Unknown);
        assert_eq!(said(Reason::Internal), Outcome::Unknown);
        assert_eq!(Refused::of(&Status::unavailable("tcp connect error")).outcome, Outcome::Unknown);
        assert_eq!(Refused::of(&Status::deadline_exceeded("timeout")).outcome, Outcome::Unknown);
    }
}
