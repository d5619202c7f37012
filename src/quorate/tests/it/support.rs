//! A scriptable fake manager.

pub(crate) mod cluster;
pub(crate) mod home;
mod members;
pub(crate) mod raft;
mod stacks;
pub(crate) mod terminal;

use std::collections::VecDeque;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use futures::StreamExt as _;
use quorate_base::sync::lock;
use quorate_base::{Clock, Mono, TaskGroup, TaskKind};
use quorate_manager::{Listeners, ManagerConfig};
use quorate_pki::{Profile, Security};
use quorate_telemetry::logging::LogHandle;
use quorate_wire::api::cluster_service_server::{ClusterService, ClusterServiceServer};
use quorate_wire::api::job_service_server::{JobService, JobServiceServer};
use quorate_wire::api::job_spec::Kind;
use quorate_wire::api::node_service_server::{NodeService, NodeServiceServer};
use quorate_wire::api::raft_service_server::RaftServiceServer;
use quorate_wire::api::stack_service_server::StackServiceServer;
use quorate_wire::api::task_service_server::{TaskService, TaskServiceServer};
use quorate_wire::api::watch_service_server::{WatchService, WatchServiceServer};
use quorate_wire::api::*;
use quorate_wire::common::{Consistency, ResponseMeta};
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::Notify;
use tonic::{Request, Response, Status, Streaming};

/// Revision of every write.
pub(crate) const WRITTEN: u64 = 10;

/// A scripted response: the job at a revision, or an error.
pub(crate) type View = Result<(u64, Job), Reason>;

#[derive(Default)]
pub(crate) struct State {
    pub(crate) refusal: Option<ApiError>,
    pub(crate) views: VecDeque<View>,
    pub(crate) reads: Vec<bool>,
    /// When the job was first judged in a converged view.
    pub(crate) converged_at: Option<Mono>,
    pub(crate) tasks: Vec<Task>,
    pub(crate) applied: Vec<ApplyJobRequest>,
    /// Whether applies report no change.
    pub(crate) unchanged: bool,
    pub(crate) jobs: Vec<Job>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) plan: Option<PlanJobResponse>,
    /// Watch responses. If empty, watches are rejected.
    pub(crate) watch: Vec<WatchResponse>,
    pub(crate) watched: Vec<WatchRequest>,
    pub(crate) status: GetClusterStatusResponse,
    /// Responses of the Raft service.
    pub(crate) raft: raft::RaftState,
    /// Exec responses. If empty, exec is not expected.
    pub(crate) exec: Vec<ExecResponse>,
    /// An error that replaces the last exec response.
    pub(crate) exec_lost: Option<ApiError>,
    /// The usage response, if the call is expected.
    pub(crate) usage: Option<ListUsageResponse>,
    /// Recorded task list requests.
    pub(crate) listed: Vec<ListTasksRequest>,
    /// Errors to inject into successive task list calls; `None` lets a call succeed.
    pub(crate) interludes: VecDeque<Option<ApiError>>,
}

#[derive(Clone)]
pub(crate) struct Fake {
    pub(crate) address: String,
    pub(crate) state: Arc<Mutex<State>>,
    pub(crate) read: Arc<Notify>,
}

impl Fake {
    pub(crate) async fn start(group: &TaskGroup) -> Self {
        let security = Security::PlaintextLoopback;
        let listener = security.listen(Profile::Api, "127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().to_string();
        let fake = Self { address, state: Arc::default(), read: Arc::default() };
        let router = security
            .server(Profile::Api)
            .add_service(JobServiceServer::new(fake.clone()))
            .add_service(TaskServiceServer::new(fake.clone()))
            .add_service(NodeServiceServer::new(fake.clone()))
            .add_service(ClusterServiceServer::new(fake.clone()))
            .add_service(RaftServiceServer::new(fake.clone()))
            .add_service(StackServiceServer::new(fake.clone()))
            .add_service(WatchServiceServer::new(fake.clone()));
        group.spawn(TaskKind::critical("fake"), router.serve_with_incoming(listener.incoming()));
        fake
    }

    /// Sets the responses to successive reads. The last one repeats.
    pub(crate) fn respond_with(&self, views: impl IntoIterator<Item = View>) {
        let mut state = lock(&self.state);
        state.views = views.into_iter().collect();
        state.converged_at = None;
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.env("QUORATE_MANAGERS", &self.address).env("XDG_CONFIG_HOME", "/nonexistent").args(args);
        command.env("QUORATE_LOOKUP_TIMEOUT", "20s");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub(crate) async fn quorate(&self, args: &[&str]) -> (i32, String, String) {
        let mut command = self.command(args);
        let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    /// The task with an id, or the newest of a slot.
    fn named(&self, id: &str) -> Result<Task, Status> {
        let tasks = lock(&self.state).tasks.clone();
        let named = |task: &Task| format!("{}/{}[{}]", task.namespace, task.job, task.slot) == id;
        let missing = || ApiError::new(Reason::TaskNotFound, format!("there is no task {id}")).into();
        tasks.into_iter().rev().find(|task| task.id == id || named(task)).ok_or_else(missing)
    }

    pub(crate) fn write(&self) -> Result<Option<ResponseMeta>, Status> {
        lock(&self.state).refusal.clone().map_or(Ok(Some(meta(WRITTEN))), |error| Err(error.into()))
    }
}

pub(crate) fn meta(applied_revision: u64) -> ResponseMeta {
    ResponseMeta { applied_revision, manager: "m1".into(), leader: "m1".into(), ..ResponseMeta::default() }
}

pub(crate) fn job(running: u32, desired: u32) -> Job {
    let counts = TaskCounts { desired, running, pending: desired - running, ..TaskCounts::default() };
    Job {
        namespace: "default".into(),
        name: "web".into(),
        version: 1,
        status: JobStatus::Active.into(),
        spec: Some(JobSpec {
            kind: Some(Kind::Service(ServiceSpec { replicas: desired })),
            ..JobSpec::default()
        }),
        counts: Some(counts),
        converged: running == desired,
        ..Job::default()
    }
}

#[tonic::async_trait]
impl JobService for Fake {
    async fn apply_job(
        &self,
        request: Request<ApplyJobRequest>,
    ) -> Result<Response<ApplyJobResponse>, Status> {
        let unchanged = {
            let mut state = lock(&self.state);
            state.applied.push(request.into_inner());
            state.unchanged
        };
        let meta = self.write()?;
        let job = Some(job(0, 2));
        Ok(Response::new(ApplyJobResponse {
            meta,
            job,
            created: !unchanged,
            unchanged,
            revision: WRITTEN,
            warnings: Vec::new(),
        }))
    }

    async fn plan_job(&self, _: Request<PlanJobRequest>) -> Result<Response<PlanJobResponse>, Status> {
        lock(&self.state).plan.clone().map(Response::new).ok_or_else(unasked)
    }

    async fn get_job(&self, request: Request<GetJobRequest>) -> Result<Response<GetJobResponse>, Status> {
        let request = request.into_inner();
        let stale = request.read.is_some_and(|read| read.consistency() == Consistency::Stale);
        let view = {
            let mut state = lock(&self.state);
            state.reads.push(stale);
            match state.views.len() {
                0 | 1 => state.views.front().cloned(),
                _ => state.views.pop_front(),
            }
        };
        self.read.notify_one();
        match view {
            Some(Ok((revision, job))) => {
                Ok(Response::new(GetJobResponse { meta: Some(meta(revision)), job: Some(job) }))
            }
            Some(Err(reason)) => {
                let job = format!("{}/{}", request.namespace, request.name);
                Err(ApiError::new(reason, format!("there is no job {job}")).with("job", job).into())
            }
            None => Err(ApiError::new(Reason::Internal, "the test says nothing").into()),
        }
    }

    async fn list_jobs(&self, _: Request<ListJobsRequest>) -> Result<Response<ListJobsResponse>, Status> {
        let jobs = lock(&self.state).jobs.clone();
        Ok(Response::new(ListJobsResponse { meta: Some(meta(WRITTEN)), jobs, ..ListJobsResponse::default() }))
    }

    async fn list_job_versions(
        &self,
        _: Request<ListJobVersionsRequest>,
    ) -> Result<Response<ListJobVersionsResponse>, Status> {
        Err(unasked())
    }

    async fn diff_job_versions(
        &self,
        _: Request<DiffJobVersionsRequest>,
    ) -> Result<Response<DiffJobVersionsResponse>, Status> {
        Err(unasked())
    }

    async fn revert_job(&self, _: Request<RevertJobRequest>) -> Result<Response<RevertJobResponse>, Status> {
        Err(unasked())
    }

    async fn restart_job(
        &self,
        _: Request<RestartJobRequest>,
    ) -> Result<Response<RestartJobResponse>, Status> {
        Err(unasked())
    }

    async fn scale_job(&self, _: Request<ScaleJobRequest>) -> Result<Response<ScaleJobResponse>, Status> {
        Ok(Response::new(ScaleJobResponse { meta: self.write()?, job: None, revision: WRITTEN }))
    }

    async fn delete_job(
        &self,
        request: Request<DeleteJobRequest>,
    ) -> Result<Response<DeleteJobResponse>, Status> {
        if request.into_inner().name == "nothing" {
            return Err(ApiError::new(Reason::JobNotFound, "there is no job default/nothing").into());
        }
        Ok(Response::new(DeleteJobResponse { meta: self.write()?, job: None, revision: WRITTEN }))
    }
}

#[tonic::async_trait]
impl TaskService for Fake {
    type ReadLogsStream = futures::stream::Empty<Result<ReadLogsResponse, Status>>;
    type ExecStream = futures::stream::BoxStream<'static, Result<ExecResponse, Status>>;
    type AttachStream = futures::stream::Empty<Result<AttachResponse, Status>>;
    type ForwardPortStream = futures::stream::Empty<Result<ForwardPortResponse, Status>>;

    async fn attach(
        &self,
        _: Request<Streaming<AttachRequest>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        Err(unasked())
    }

    async fn forward_port(
        &self,
        _: Request<Streaming<ForwardPortRequest>>,
    ) -> Result<Response<Self::ForwardPortStream>, Status> {
        Err(unasked())
    }

    async fn stop_task(
        &self,
        request: Request<StopTaskRequest>,
    ) -> Result<Response<StopTaskResponse>, Status> {
        let StopTaskRequest { id, validate_only, .. } = request.into_inner();
        let task = Some(self.named(&id)?);
        let revision = if validate_only { 0 } else { WRITTEN };
        Ok(Response::new(StopTaskResponse { meta: self.write()?, task, revision }))
    }

    async fn restart_task(
        &self,
        request: Request<RestartTaskRequest>,
    ) -> Result<Response<RestartTaskResponse>, Status> {
        let RestartTaskRequest { id, validate_only, .. } = request.into_inner();
        let task = Some(self.named(&id)?);
        let revision = if validate_only { 0 } else { WRITTEN };
        Ok(Response::new(RestartTaskResponse { meta: self.write()?, task, revision }))
    }

    async fn signal_task(
        &self,
        request: Request<SignalTaskRequest>,
    ) -> Result<Response<SignalTaskResponse>, Status> {
        let SignalTaskRequest { id, validate_only, .. } = request.into_inner();
        let task = Some(self.named(&id)?);
        let revision = if validate_only { 0 } else { WRITTEN };
        Ok(Response::new(SignalTaskResponse { meta: self.write()?, task, revision }))
    }

    async fn read_logs(&self, _: Request<ReadLogsRequest>) -> Result<Response<Self::ReadLogsStream>, Status> {
        Err(unasked())
    }

    /// Sends all output except the last message before reading any input.
    async fn exec(
        &self,
        request: Request<Streaming<ExecRequest>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        let mut said = lock(&self.state).exec.clone();
        let Some(last) = said.pop() else { return Err(unasked()) };
        let last = lock(&self.state).exec_lost.clone().map_or(Ok(last), |lost| Err(Status::from(lost)));
        let mut input = request.into_inner();
        let reads = async move {
            while let Some(message) = input.message().await? {
                if let Some(exec_request::Body::StdinClosed(_)) = message.body {
                    break;
                }
            }
            last
        };
        let said = futures::stream::iter(said.into_iter().map(Ok));
        Ok(Response::new(said.chain(futures::stream::once(reads)).boxed()))
    }

    async fn get_task(&self, request: Request<GetTaskRequest>) -> Result<Response<GetTaskResponse>, Status> {
        let task = Some(self.named(&request.into_inner().id)?);
        Ok(Response::new(GetTaskResponse { meta: Some(meta(WRITTEN)), task }))
    }

    /// Always returns two tasks per page.
    async fn list_tasks(
        &self,
        request: Request<ListTasksRequest>,
    ) -> Result<Response<ListTasksResponse>, Status> {
        let request = request.into_inner();
        let from: usize = request.page_token.parse().unwrap_or(0);
        let tasks = {
            let mut state = lock(&self.state);
            state.listed.push(request);
            if let Some(Some(error)) = state.interludes.pop_front() {
                return Err(error.into());
            }
            state.tasks.clone()
        };
        let page: Vec<Task> = tasks.iter().skip(from).take(2).cloned().collect();
        let next = from + page.len();
        let next_page_token = if next < tasks.len() { next.to_string() } else { String::new() };
        Ok(Response::new(ListTasksResponse { meta: Some(meta(WRITTEN)), tasks: page, next_page_token }))
    }
}

/// The response to unexpected calls.
pub(crate) fn unasked() -> Status {
    ApiError::new(Reason::Internal, "the test does not expect this call").into()
}

#[tonic::async_trait]
impl NodeService for Fake {
    async fn get_node(&self, request: Request<GetNodeRequest>) -> Result<Response<GetNodeResponse>, Status> {
        let name = request.into_inner().name;
        let nodes = lock(&self.state).nodes.clone();
        match nodes.into_iter().find(|node| node.name == name) {
            Some(node) => Ok(Response::new(GetNodeResponse { meta: Some(meta(WRITTEN)), node: Some(node) })),
            None => {
                let error = ApiError::new(Reason::NodeNotFound, format!("there is no node {name}"));
                Err(error.with("node", name).into())
            }
        }
    }

    async fn list_nodes(&self, _: Request<ListNodesRequest>) -> Result<Response<ListNodesResponse>, Status> {
        let nodes = lock(&self.state).nodes.clone();
        Ok(Response::new(ListNodesResponse {
            meta: Some(meta(WRITTEN)),
            nodes,
            ..ListNodesResponse::default()
        }))
    }

    async fn cordon_node(
        &self,
        _: Request<CordonNodeRequest>,
    ) -> Result<Response<CordonNodeResponse>, Status> {
        Err(unasked())
    }

    async fn drain_node(&self, _: Request<DrainNodeRequest>) -> Result<Response<DrainNodeResponse>, Status> {
        Err(unasked())
    }

    async fn plan_drain(&self, _: Request<PlanDrainRequest>) -> Result<Response<PlanDrainResponse>, Status> {
        Err(unasked())
    }

    async fn label_node(&self, _: Request<LabelNodeRequest>) -> Result<Response<LabelNodeResponse>, Status> {
        Err(unasked())
    }

    async fn remove_node(
        &self,
        _: Request<RemoveNodeRequest>,
    ) -> Result<Response<RemoveNodeResponse>, Status> {
        Err(unasked())
    }

    async fn list_usage(&self, _: Request<ListUsageRequest>) -> Result<Response<ListUsageResponse>, Status> {
        lock(&self.state).usage.clone().map(Response::new).ok_or_else(unasked)
    }
}

#[tonic::async_trait]
impl ClusterService for Fake {
    async fn get_cluster_status(
        &self,
        _: Request<GetClusterStatusRequest>,
    ) -> Result<Response<GetClusterStatusResponse>, Status> {
        let mut status = lock(&self.state).status.clone();
        for manager in status.managers.iter_mut().filter(|manager| manager.api_address.is_empty()) {
            manager.api_address.clone_from(&self.address);
        }
        Ok(Response::new(status))
    }

    async fn list_managers(
        &self,
        _: Request<ListManagersRequest>,
    ) -> Result<Response<ListManagersResponse>, Status> {
        let managers = lock(&self.state).status.managers.clone();
        Ok(Response::new(ListManagersResponse { meta: Some(meta(WRITTEN)), managers }))
    }

    async fn add_manager(
        &self,
        request: Request<AddManagerRequest>,
    ) -> Result<Response<AddManagerResponse>, Status> {
        members::add(self, request.into_inner())
    }

    async fn set_manager_role(
        &self,
        request: Request<SetManagerRoleRequest>,
    ) -> Result<Response<SetManagerRoleResponse>, Status> {
        members::set_role(self, request.into_inner())
    }

    async fn remove_managers(
        &self,
        request: Request<RemoveManagersRequest>,
    ) -> Result<Response<RemoveManagersResponse>, Status> {
        members::remove(self, request.into_inner())
    }

    async fn replace_manager(
        &self,
        request: Request<ReplaceManagerRequest>,
    ) -> Result<Response<ReplaceManagerResponse>, Status> {
        members::replace(self, request.into_inner())
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipResponse>, Status> {
        members::transfer(self, request.into_inner())
    }
}

#[tonic::async_trait]
impl WatchService for Fake {
    type WatchStream = futures::stream::BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let mut state = lock(&self.state);
        state.watched.push(request.into_inner());
        if state.watch.is_empty() {
            return Err(unasked());
        }
        let told = state.watch.clone().into_iter().map(Ok);
        Ok(Response::new(futures::stream::iter(told).chain(futures::stream::pending()).boxed()))
    }
}

/// Starts a real single-manager cluster with its data in `dir`.
pub(crate) async fn manager(dir: &Path, log: LogHandle) -> quorate_manager::Manager {
    let at = ManagerConfig::on_loopback("m1".parse().unwrap(), dir.join("m1"));
    let mut config = ManagerConfig { log: Some(log), ..at };
    let listeners = Listeners::bind(&config).await.unwrap();
    config.managers = [(config.name.clone(), listeners.addresses().raft.to_string())].into();
    let manager =
        quorate_manager::Manager::start_on(config, listeners, Clock::system(), group()).await.unwrap();
    let mut applied = manager.node().applied();
    // Wait until it has registered itself.
    while manager.node().view().managers().next().is_none() {
        applied.changed().await.unwrap();
    }
    manager
}

pub(crate) fn group() -> TaskGroup {
    TaskGroup::new("test", |_| {})
}
