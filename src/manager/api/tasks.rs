//! `TaskService`.

use std::sync::Arc;

use quorate_model::{Invalid, JobId, NodeId, Revision, Selector, Slot, Task, TaskId};
use quorate_state::{Command, Rejection, State, TaskOrder};
use quorate_wire::{
    api::{
        self as pb, Page, namespace, parse_task_etag,
        task_service_client::TaskServiceClient,
        task_service_server::{TaskService, TaskServiceServer},
    },
    status::ApiError,
};
use tonic::{Request, Response, Status, Streaming, codec::CompressionEncoding::Gzip};

use crate::{
    access::principal,
    api::{
        Context,
        common::{
            check_restartable, dry_run, replayed,
            written::{self, with_request_id},
        },
    },
    core::{Core, pages::choices, proposer::Committed, routing::Router, scans},
    relay::{Relays, signal_name},
    request::{
        MAX_RESPONSE_BYTES, invalid,
        leader::{LeaderRequest, writes},
        lookup::{find_task, job_not_found},
        name,
        output::ResponseStream,
        request_hash_of,
    },
    watch::hub::filter::labelled,
};

/// Approximate size of an `OrderTask` command.
const SMALL: usize = 64;

/// Implements `TaskService`.
#[derive(Clone)]
pub(super) struct TaskApi {
    core: Core,
    router: Router,
    relays: Relays,
}

pub(super) fn server(context: &Context<'_>) -> TaskServiceServer<TaskApi> {
    let api = TaskApi {
        core: context.core.clone(),
        router: context.router.clone(),
        relays: context.relays.clone(),
    };
    TaskServiceServer::new(api).accept_compressed(Gzip)
}

writes!(StopTaskRequest, RestartTaskRequest);

impl LeaderRequest for pb::SignalTaskRequest {
    fn request_id(&self) -> &str {
        &self.request_id
    }

    /// Signal delivery happens outside the log.
    fn is_idempotent(&self) -> bool {
        false
    }
}

/// Parameters common to all task writes.
struct WriteParams {
    id: String,
    order: TaskOrder,
    etag: String,
    idempotency: Option<quorate_state::Request>,
    validate_only: bool,
}

/// The result of a task write.
struct WriteResult {
    task: Option<pb::Task>,
    /// Zero for a dry run.
    revision: Revision,
    /// Whether this replays an earlier attempt.
    again: bool,
}

impl TaskApi {
    /// Commits or validates the order. A retry refers to the task that the first attempt resolved.
    async fn order(&self, params: WriteParams) -> Result<WriteResult, ApiError> {
        let expect = parse_task_etag(&params.etag)?;
        let view = self.core.view(None).await?;
        let refused = |refusal: Rejection| self.core.write_failed(refusal.into());
        let idempotency = params.idempotency.filter(|_| !params.validate_only);
        if let Some(record) = replayed(&view, idempotency.as_ref()) {
            let record = record.map_err(refused)?;
            let receipt = record.answer.clone().map_err(refused)?;
            return Ok(WriteResult {
                task: written::task(&view, &receipt),
                revision: record.revision,
                again: true,
            });
        }
        let task = find_task(&view, &params.id)?;
        if matches!(params.order, TaskOrder::Restart)
            && let Some(spec) = view.spec_of(&task)
        {
            check_restartable(spec)?;
        }
        let command = Command::OrderTask { task: task.id, order: params.order, expect };
        if params.validate_only {
            let (copy, receipt) = dry_run(&self.core, command)?;
            return Ok(WriteResult {
                task: written::task(&copy, &receipt),
                revision: Revision(0),
                again: false,
            });
        }
        let done = self.core.proposer.submit(principal(), idempotency, command, SMALL).await;
        let Committed { revision, receipt } = done.map_err(|e| self.core.write_failed(e))?;
        let task = written::task(&self.core.node.view(), &receipt);
        Ok(WriteResult { task, revision, again: false })
    }

    async fn stop(&self, request: pb::StopTaskRequest) -> Result<pb::StopTaskResponse, ApiError> {
        let sent = pb::StopTaskRequest { request_id: String::new(), ..request.clone() };
        let idempotency = request_hash_of(&request.request_id, || pb::fingerprint("StopTask", &sent))?;
        let order = TaskOrder::Stop;
        let validate_only = request.validate_only;
        let params = WriteParams { id: request.id, order, etag: request.etag, idempotency, validate_only };
        let WriteResult { task, revision, .. } = self.order(params).await?;
        let meta = Some(self.core.meta(&self.core.node.view()));
        Ok(pb::StopTaskResponse { meta, task, revision: revision.0 })
    }

    async fn restart(&self, request: pb::RestartTaskRequest) -> Result<pb::RestartTaskResponse, ApiError> {
        let sent = pb::RestartTaskRequest { request_id: String::new(), ..request.clone() };
        let idempotency = request_hash_of(&request.request_id, || pb::fingerprint("RestartTask", &sent))?;
        let order = TaskOrder::Restart;
        let validate_only = request.validate_only;
        let params = WriteParams { id: request.id, order, etag: request.etag, idempotency, validate_only };
        let WriteResult { task, revision, .. } = self.order(params).await?;
        let meta = Some(self.core.meta(&self.core.node.view()));
        Ok(pb::RestartTaskResponse { meta, task, revision: revision.0 })
    }

    /// Commits the target task before sending the signal, so that every retry reaches the same agent.
    async fn signal(&self, request: pb::SignalTaskRequest) -> Result<pb::SignalTaskResponse, ApiError> {
        let signal = signal_name("signal", &request.signal)?;
        let validate_only = request.validate_only;
        if request.request_id.is_empty() && !validate_only {
            let why = "required: without it a retry would send the signal twice";
            return Err(invalid(Invalid::new("request_id", why)));
        }
        let sent = pb::SignalTaskRequest { request_id: String::new(), ..request.clone() };
        let idempotency = request_hash_of(&request.request_id, || pb::fingerprint("SignalTask", &sent))?;
        let order = TaskOrder::Signal(signal.clone());
        let params = WriteParams { id: request.id, order, etag: request.etag, idempotency, validate_only };
        let WriteResult { task, revision, again } = self.order(params).await?;
        if let Some(task) = task.as_ref().filter(|_| !validate_only) {
            // Request IDs can be reused by other callers or after they expire. The revision makes this one unique.
            let request_id = format!("{}@{revision}", request.request_id);
            self.relays.signal(&task.id, signal, request_id, again).await?;
        }
        let meta = Some(self.core.meta(&self.core.node.view()));
        Ok(pb::SignalTaskResponse { meta, task, revision: revision.0 })
    }

    async fn list(
        &self,
        request: pb::ListTasksRequest,
        page: &Page,
    ) -> Result<pb::ListTasksResponse, ApiError> {
        let pages = self.router.pages();
        let view = pages.view(page, request.read.as_ref()).await?;
        let filter = Filter::read(&request, &view)?;
        let after = page.key(|key| {
            let (slot, id) = key.split_once('.')?;
            Some((Slot(slot.parse().ok()?), TaskId(id.parse().ok()?)))
        })?;
        let key = |task: &Arc<Task>| {
            // A job's tasks are ordered by slot, then ID. Other listings are ordered by ID.
            let slot = if filter.job.is_some() { task.slot.0 } else { 0 };
            format!("{slot}.{}", task.id.0)
        };
        let rest = filter.tasks(&view, after);
        let cut = || pages.cut(&view, rest, page, key, |task| Some(pb::task(&view, task)));
        let (tasks, next_page_token) = scans::LISTINGS.run(filter.is_large(&view), cut).await;
        Ok(pb::ListTasksResponse { meta: Some(self.core.meta(&view)), tasks, next_page_token })
    }
}

/// The filters of a task listing.
struct Filter {
    job: Option<JobId>,
    namespace: Option<quorate_model::Name>,
    node: Option<NodeId>,
    ended: bool,
    selector: Selector,
    states: Vec<pb::TaskState>,
}

impl Filter {
    fn read(request: &pb::ListTasksRequest, view: &State) -> Result<Self, ApiError> {
        let selector = Selector::parse("selector", &request.selector).map_err(invalid)?;
        let states = choices("states", &request.states, pb::TaskState::Unspecified)?;
        let ended = |state: &pb::TaskState| *state > pb::TaskState::Running;
        if let Some(at) = states.iter().position(ended).filter(|_| !request.include_ended) {
            let why = "filtering by a terminal state requires include_ended";
            return Err(invalid(Invalid::new(format!("states[{at}]"), why)));
        }
        let ns = if request.namespace.is_empty() { None } else { Some(namespace(&request.namespace)?) };
        let job = if request.job.is_empty() {
            None
        } else {
            let ns = namespace(&request.namespace)?;
            let job = name("job", &request.job)?;
            Some(view.job_named(&ns, &job).ok_or_else(|| job_not_found(&ns, &job))?.id)
        };
        let node = if request.node.is_empty() {
            None
        } else {
            let node = name("node", &request.node)?;
            Some(view.node_named(&node).ok_or_else(|| super::nodes::not_found(&node))?.id)
        };
        Ok(Self { job, namespace: ns, node, ended: request.include_ended, selector, states })
    }

    fn takes(&self, view: &State, task: &Task) -> bool {
        self.node.is_none_or(|node| task.node == Some(node))
            && (self.ended || !task.status.state.is_terminal())
            && (self.states.is_empty() || self.states.contains(&pb::task_state(task.status.state)))
            && self
                .namespace
                .as_ref()
                .is_none_or(|ns| view.job(task.job).is_some_and(|job| job.namespace == *ns))
            && (self.selector.is_empty() || self.selects(view, task))
    }

    fn selects(&self, view: &State, task: &Task) -> bool {
        let spec = view.job(task.job).and_then(|job| labelled(job));
        spec.is_some_and(|spec| self.selector.matches(&spec.labels))
    }

    /// Whether filling one page may read many tasks.
    fn is_large(&self, view: &State) -> bool {
        match (self.job, self.node) {
            (Some(job), _) => scans::are_large(view, [job]),
            (None, Some(_)) => false,
            (None, None) => scans::is_large(view),
        }
    }

    /// Iterates from a cursor using the most selective index, so that a page does not scan the whole list.
    fn tasks<'a>(
        &'a self,
        view: &'a State,
        after: Option<(Slot, TaskId)>,
    ) -> Box<dyn Iterator<Item = &'a Arc<Task>> + Send + 'a> {
        let (slot, id) =
            after.map_or((Slot(0), TaskId(0)), |(slot, id)| (slot, TaskId(id.0.saturating_add(1))));
        let takes = |task: &&Arc<Task>| self.takes(view, task);
        match (self.job, self.node) {
            (Some(job), _) => Box::new(view.tasks_of_from(job, (slot, id)).filter(takes)),
            (None, Some(node)) => Box::new(view.tasks_on_from(node, id).filter(takes)),
            (None, None) => Box::new(view.tasks_from(id).filter(takes)),
        }
    }
}

#[quorate_service_macro::service]
impl TaskService for TaskApi {
    type ReadLogsStream = ResponseStream<pb::ReadLogsResponse>;
    type ExecStream = ResponseStream<pb::ExecResponse>;
    type AttachStream = ResponseStream<pb::AttachResponse>;
    type ForwardPortStream = ResponseStream<pb::ForwardPortResponse>;

    async fn stop_task(
        &self,
        request: Request<pb::StopTaskRequest>,
    ) -> Result<Response<pb::StopTaskResponse>, Status> {
        let local = |body| self.stop(body);
        let forward = async |channel, request| TaskServiceClient::new(channel).stop_task(request).await;
        let id = request.get_ref().request_id.clone();
        self.router.write(request, local, forward).await.map_err(with_request_id(id))
    }

    async fn restart_task(
        &self,
        request: Request<pb::RestartTaskRequest>,
    ) -> Result<Response<pb::RestartTaskResponse>, Status> {
        let local = |body| self.restart(body);
        let forward = async |channel, request| TaskServiceClient::new(channel).restart_task(request).await;
        let id = request.get_ref().request_id.clone();
        self.router.write(request, local, forward).await.map_err(with_request_id(id))
    }

    async fn signal_task(
        &self,
        request: Request<pb::SignalTaskRequest>,
    ) -> Result<Response<pb::SignalTaskResponse>, Status> {
        let local = |body| self.signal(body);
        let forward = async |channel, request| TaskServiceClient::new(channel).signal_task(request).await;
        let id = request.get_ref().request_id.clone();
        self.router.write(request, local, forward).await.map_err(with_request_id(id))
    }

    async fn read_logs(
        &self,
        request: Request<pb::ReadLogsRequest>,
    ) -> Result<Response<Self::ReadLogsStream>, Status> {
        self.relays.read_logs(request).await
    }

    async fn exec(
        &self,
        request: Request<Streaming<pb::ExecRequest>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        self.relays.exec(request).await
    }

    async fn attach(
        &self,
        request: Request<Streaming<pb::AttachRequest>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        self.relays.attach(request).await
    }

    async fn forward_port(
        &self,
        request: Request<Streaming<pb::ForwardPortRequest>>,
    ) -> Result<Response<Self::ForwardPortStream>, Status> {
        self.relays.forward_port(request).await
    }

    async fn get_task(
        &self,
        request: Request<pb::GetTaskRequest>,
    ) -> Result<Response<pb::GetTaskResponse>, Status> {
        let request = request.into_inner();
        let view = self.core.view(request.read.as_ref()).await?;
        let task = Some(pb::task(&view, &*find_task(&view, &request.id)?));
        Ok(Response::new(pb::GetTaskResponse { meta: Some(self.core.meta(&view)), task }))
    }

    async fn list_tasks(
        &self,
        request: Request<pb::ListTasksRequest>,
    ) -> Result<Response<pb::ListTasksResponse>, Status> {
        let asked = request.get_ref();
        let ended = if asked.include_ended { "ended" } else { "" };
        let states = format!("{:?}", asked.states);
        let by = ["tasks", &asked.namespace, &asked.job, &asked.node, ended, &asked.selector, &states];
        let page = Page::of(&by, asked.page_size, &asked.page_token)?;
        if let Some(owner) = self.router.page_owner(&request, &page)? {
            let forward = async |channel, request| {
                TaskServiceClient::new(channel)
                    .max_decoding_message_size(MAX_RESPONSE_BYTES)
                    .list_tasks(request)
                    .await
            };
            return self.router.forward_page(&owner, request.into_inner(), forward).await;
        }
        Ok(Response::new(self.list(request.into_inner(), &page).await?))
    }
}
