//! `BatchService`.

use std::sync::Arc;

use prost::Message as _;
use quorate_model::{
    Job, JobStatus, Name, Selector,
    batch::{Schedule, check_input_size},
};
use quorate_state::{
    Receipt, State,
    pb::{BatchDispatch, BatchPause, batch_operation::Action},
};
use quorate_wire::{
    api::{
        self as pb, Page,
        batch_service_client::BatchServiceClient,
        batch_service_server::{BatchService, BatchServiceServer},
        namespace,
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    access::principal,
    api::{
        Context,
        common::{
            admission, dry_run,
            written::{self, on_leader},
        },
        jobs::find,
    },
    core::{Core, routing::Router},
    request::{idempotency_key, invalid, leader::writes, name, request_hash_of},
};

/// Keeps a page of runs with the largest parameters within gRPC's default message size.
const MAX_PAGE_SIZE: u32 = 200;

/// Implements `BatchService`.
#[derive(Clone)]
pub(super) struct BatchApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> BatchServiceServer<BatchApi> {
    let api = BatchApi { core: context.core.clone(), router: context.router.clone() };
    BatchServiceServer::new(api).accept_compressed(Gzip)
}

writes!(DispatchJobRequest, PauseJobRequest);

impl BatchApi {
    async fn dispatch(&self, request: pb::DispatchJobRequest) -> Result<pb::DispatchJobResponse, ApiError> {
        let ns = namespace(&request.namespace)?;
        let job = name("name", &request.name)?;
        check_input_size(&request.parameters, request.payload.len()).map_err(invalid)?;
        // The command contains the time, so it differs between retries.
        let idempotency = request_hash_of(&request.request_id, || pb::fingerprint("DispatchJob", &request))?;
        let view = self.core.view(None).await?;
        let now = self.core.clock.now().max(view.now());
        // `apply` reports a missing job, unless this is a retry.
        let spec = view.job_named(&ns, &job).and_then(|job| job.spec());
        // The run has the template's spec, which may have come to need more since it was stored.
        spec.map(|spec| admission::job(&view, spec, || None)).transpose()?;
        let times = spec.map(|spec| Schedule::of(spec).map_err(|error| error.invalid)?.times(spec, now));
        let dispatch = BatchDispatch {
            namespace: ns.to_string(),
            job: job.to_string(),
            parameters: request.parameters,
            payload: request.payload,
            time_ms: now.as_millis(),
            times: times.transpose().map_err(invalid)?.unwrap_or_default(),
        };
        let bytes = dispatch.encoded_len();
        let command = Action::Dispatch(dispatch).into();
        let ((view, receipt), revision) = if request.validate_only {
            (dry_run(&self.core, command)?, 0)
        } else {
            let committed = self.core.proposer.submit(principal(), idempotency, command, bytes).await;
            let committed = committed.map_err(|error| self.core.write_failed(error))?;
            ((self.core.node.view(), committed.receipt), committed.revision.0)
        };
        Ok(pb::DispatchJobResponse {
            meta: Some(self.core.meta(&view)),
            run: started(&view, &ns, receipt),
            revision,
        })
    }

    async fn pause(&self, request: pb::PauseJobRequest) -> Result<pb::PauseJobResponse, ApiError> {
        let ns = namespace(&request.namespace)?;
        let job = name("name", &request.name)?;
        let pause = BatchPause { namespace: ns.to_string(), job: job.to_string(), paused: !request.resume };
        let command = Action::Pause(pause).into();
        let idempotency = idempotency_key(&request.request_id, &command)?;
        let done = written::operation(&self.core, command, idempotency, request.validate_only).await?;
        Ok(pb::PauseJobResponse {
            meta: Some(self.core.meta(&done.view)),
            template: done.view.job_named(&ns, &job).and_then(|job| pb::template_status(&done.view, job)),
            unchanged: matches!(done.receipt, Receipt::Job { unchanged: true, .. }),
            revision: done.revision,
        })
    }

    async fn list(
        &self,
        request: pb::ListRunsRequest,
        page: &Page,
    ) -> Result<pb::ListRunsResponse, ApiError> {
        let key = (namespace(&request.namespace)?, name("name", &request.name)?);
        let selector = Selector::parse("selector", &request.selector).map_err(invalid)?;
        let after = page.key(|key| key.parse::<u32>().ok())?;
        let pages = self.router.pages();
        let view = pages.view(page, request.read.as_ref()).await?;
        let job = find(&view, &key)?;
        if view.template(job.id).is_none() {
            let text = format!("job {} is neither periodic nor parameterized, so it has no runs", job.key());
            return Err(ApiError::new(Reason::WrongState, text));
        }
        let wanted = |run: &&Arc<Job>| {
            Some(run.id.0) > after
                && run.status != JobStatus::Purging
                && run.spec().is_some_and(|spec| selector.matches(&spec.labels))
        };
        let rest = view.runs_of(job.id).filter(wanted);
        let (runs, next_page_token) =
            pages.cut(&view, rest, page, |run| run.id.0.to_string(), |run| pb::run(&view, run));
        Ok(pb::ListRunsResponse {
            meta: Some(self.core.meta(&view)),
            runs,
            next_page_token,
            template: pb::template_status(&view, job),
        })
    }
}

/// The run that a dispatch started. A retry may find it deleted.
fn started(view: &State, ns: &Name, receipt: Receipt) -> Option<pb::Run> {
    let Receipt::Resource { key: name, version: number, .. } = receipt else { return None };
    let stored = view.job_named(ns, &name.parse().ok()?).and_then(|job| pb::run(view, job));
    stored.or_else(|| Some(pb::Run { namespace: ns.to_string(), name, number, ..pb::Run::default() }))
}

#[quorate_service_macro::service]
impl BatchService for BatchApi {
    async fn dispatch_job(
        &self,
        request: Request<pb::DispatchJobRequest>,
    ) -> Result<Response<pb::DispatchJobResponse>, Status> {
        on_leader!(self.dispatch(request), BatchServiceClient::dispatch_job)
    }

    async fn pause_job(
        &self,
        request: Request<pb::PauseJobRequest>,
    ) -> Result<Response<pb::PauseJobResponse>, Status> {
        on_leader!(self.pause(request), BatchServiceClient::pause_job)
    }

    async fn list_runs(
        &self,
        request: Request<pb::ListRunsRequest>,
    ) -> Result<Response<pb::ListRunsResponse>, Status> {
        let asked = request.get_ref();
        let by = ["runs", &asked.namespace, &asked.name, &asked.selector];
        let page = Page::of(&by, asked.page_size.min(MAX_PAGE_SIZE), &asked.page_token)?;
        if let Some(owner) = self.router.page_owner(&request, &page)? {
            let forward = async |channel, request| BatchServiceClient::new(channel).list_runs(request).await;
            return self.router.forward_page(&owner, request.into_inner(), forward).await;
        }
        Ok(Response::new(self.list(request.into_inner(), &page).await?))
    }
}
