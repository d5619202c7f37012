//! `JobService`.

pub(super) mod plan;
mod versions;

use std::sync::Arc;

use prost::Message;
use quorate_model::{Invalid, Job, JobSpec, Name, Revision, Selector};
use quorate_state::{Command, Receipt, Rejection, State, pb::ImageOperation};
use quorate_wire::{
    api::{
        self as pb, Page,
        job_service_client::JobServiceClient,
        job_service_server::{JobService, JobServiceServer},
        namespace, parse_etag,
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use super::common::{client_addresses, conditions::site_warnings};
use crate::{
    access::{confidential, principal},
    api::{
        Context,
        common::{
            admission, dry_run, replayed, version_gate,
            written::{self, WrittenJob, on_leader, with_request_id},
        },
    },
    core::{
        Core,
        pages::choices,
        proposer::{Committed, WriteError},
        routing::Router,
        scans,
    },
    keys,
    relay::{Lookups, Relays, as_planned, drop_stale},
    request::{
        MAX_RESPONSE_BYTES, idempotency_key, invalid,
        leader::{LeaderRequest, writes},
        lookup::job_not_found,
        name, request_hash_of,
    },
    transport::intake::MAX_API_MESSAGE,
};

/// Implements `JobService`, and the two services that plan jobs: `StackService` and `SchedulingService`.
#[derive(Clone)]
pub struct JobApi {
    pub(super) core: Core,
    pub(super) router: Router,
    pub(super) relays: Relays,
}

pub(super) fn server(context: &Context<'_>) -> JobServiceServer<JobApi> {
    let api = JobApi::new(context.core.clone(), context.router.clone(), context.relays.clone());
    JobServiceServer::new(api).max_decoding_message_size(MAX_API_MESSAGE).accept_compressed(Gzip)
}

writes!(ApplyJobRequest, ScaleJobRequest, DeleteJobRequest, RevertJobRequest, RestartJobRequest);
impl LeaderRequest for pb::PlanJobRequest {}

/// The approximate encoded size of a small command, in bytes.
const SMALL_COMMAND_BYTES: usize = 512;
/// The maximum number of attempts to merge a mask under concurrent writes.
const MAX_MERGE_ATTEMPTS: u32 = 32;

impl JobApi {
    /// The service.
    #[must_use]
    pub(crate) fn new(core: Core, router: Router, relays: Relays) -> Self {
        Self { core, router, relays }
    }

    /// See [`admission::job`].
    pub(super) fn admit(&self, view: &State, spec: &JobSpec) -> Result<(), ApiError> {
        admission::job(view, spec, || keys::data_key(&self.core).ok())
    }

    /// Writes one command about a job.
    async fn write(
        &self,
        command: Command,
        idempotency: Option<quorate_state::Request>,
        bytes: usize,
    ) -> Result<Committed, WriteError> {
        self.core.proposer.submit(principal(), idempotency, command, bytes).await
    }

    /// Applies a job. A masked update is merged again after a concurrent write, unless the caller sent an etag.
    async fn apply(&self, request: pb::ApplyJobRequest) -> Result<pb::ApplyJobResponse, ApiError> {
        let merges = request.etag.is_empty() && request.update_mask.is_some();
        if !merges {
            return self.apply_once(request, 0).await;
        }
        for attempt in 0..MAX_MERGE_ATTEMPTS {
            match self.apply_once(request.clone(), attempt).await {
                Err(moved) if moved.reason == Reason::EtagMismatch => {}
                done => return done,
            }
        }
        let text = format!(
            "other writes of the job came first {MAX_MERGE_ATTEMPTS} times: try again with a fresh request id, or send all of the \
             job instead of a mask"
        );
        Err(ApiError::new(Reason::StateMoved, text))
    }

    async fn apply_once(
        &self,
        mut request: pb::ApplyJobRequest,
        attempt: u32,
    ) -> Result<pb::ApplyJobResponse, ApiError> {
        let bytes = request.encoded_len();
        let seen = parse_etag(&request.etag)?;
        let (expect, images) = seen.map(|seen| (seen.edited, seen.images)).unzip();
        let images = images.unwrap_or_default();
        let idempotency = apply_idempotency_key(&mut request, attempt)?.filter(|_| !request.validate_only);
        let paths = request.update_mask.unwrap_or_default().paths;
        // Detect a retry first: merging or resolving digests may give a different result by now.
        let moves = !paths.is_empty() || !images.is_empty();
        let view = if moves { self.core.view(None).await? } else { self.core.node.view() };
        let refused =
            |refusal| self.core.write_failed(same_etag(refusal, expect, idempotency.as_ref(), &paths).into());
        if let Some(record) = replayed(&view, idempotency.as_ref()) {
            let record = record.map_err(refused)?;
            let receipt = record.answer.clone().map_err(refused)?;
            let spec = request.spec.unwrap_or_default();
            let key = (namespace(&spec.namespace)?, name("spec.name", &spec.name)?);
            return Ok(self.applied(&receipt, record.revision, (&key.0, &key.1), &Lookups::default()));
        }
        let (mut spec, edited) = merged(&view, request.spec, &paths)?;
        self.admit(&view, &spec)?;
        let ns = spec.namespace.clone();
        let job_name = spec.name.clone();
        let lookups = if request.validate_only && images.is_empty() {
            Lookups::default()
        } else {
            self.relays.pin(&view, &mut spec).await
        };
        settle_stop_signals(&view, &mut spec);
        // If the job itself changed, the state machine rejects the write and names the editor.
        if expect == Some(view.job_named(&ns, &job_name).map_or(Revision(0), |job| job.edited)) {
            as_planned(&images, &spec, &lookups)?;
        }
        let forecast = Box::pin(self.admit_promise(&view, &spec, &lookups)).await?;
        let devices = spec.device_paths().map(str::to_owned).collect();
        // The merge is only valid for the revision that was read.
        let command = Command::ApplyJob { spec: Arc::new(spec), expect: expect.or(edited) };
        if request.validate_only {
            return self.checked(command, (&ns, &job_name));
        }
        self.relays.record_devices(devices).await?;
        self.core
            .record_images(ImageOperation { put_platforms: lookups.platforms.clone(), ..Default::default() })
            .await?;
        let committed =
            self.write(command, idempotency.clone(), bytes).await.map_err(|error| match error {
                WriteError::Rejected(refusal) => refused(refusal),
                error => self.core.write_failed(error),
            })?;
        let mut response = self.applied(&committed.receipt, committed.revision, (&ns, &job_name), &lookups);
        response.warnings.extend(forecast.as_ref().and_then(super::survival::warning));
        Ok(response)
    }

    /// The response to a successful apply, whether by this attempt or an earlier one.
    fn applied(
        &self,
        receipt: &Receipt,
        revision: Revision,
        key: (&Name, &Name),
        lookups: &Lookups,
    ) -> pb::ApplyJobResponse {
        let view = self.core.node.view();
        let WrittenJob { job, spec, since } = written::job(&view, key, receipt);
        let mut warnings = Vec::new();
        if let Some(spec) = spec {
            warnings.extend(lookups.warnings(&spec));
            warnings.extend(site_warnings(&self.core, &view, &spec));
            warnings.extend(client_addresses::warning(&view, &spec));
        }
        warnings.extend(since);
        let (created, unchanged) = receipt_flags(receipt);
        let meta = Some(self.core.meta(&view));
        let job = Some(job);
        pb::ApplyJobResponse { meta, job, created, unchanged, revision: revision.0, warnings }
    }

    /// The response to `validate_only`.
    fn checked(&self, command: Command, key: (&Name, &Name)) -> Result<pb::ApplyJobResponse, ApiError> {
        let meta = Some(self.core.meta(&self.core.node.view()));
        let (copy, receipt) = dry_run(&self.core, command)?;
        let (created, unchanged) = receipt_flags(&receipt);
        let job = Some(stored(&copy, key));
        Ok(pb::ApplyJobResponse { meta, job, created, unchanged, revision: 0, warnings: Vec::new() })
    }

    /// Commits or only validates a small job command. Returns the job and the write's revision, or 0 without a write.
    async fn edit(
        &self,
        command: Command,
        request_id: &str,
        validate_only: bool,
        key: (&Name, &Name),
    ) -> Result<(pb::Job, u64), ApiError> {
        let idempotency = idempotency_key(request_id, &command)?;
        if validate_only {
            let (copy, _) = dry_run(&self.core, command)?;
            return Ok((stored(&copy, key), 0));
        }
        let committed = self
            .write(command, idempotency, SMALL_COMMAND_BYTES)
            .await
            .map_err(|e| self.core.write_failed(e))?;
        Ok((written::job(&self.core.node.view(), key, &committed.receipt).job, committed.revision.0))
    }

    async fn scale(&self, request: pb::ScaleJobRequest) -> Result<pb::ScaleJobResponse, ApiError> {
        let ns = namespace(&request.namespace)?;
        let job = name("name", &request.name)?;
        let expect = parse_etag(&request.etag)?.map(|seen| seen.edited);
        let command = Command::ScaleJob {
            namespace: ns.clone(),
            name: job.clone(),
            replicas: request.replicas,
            expect,
        };
        let key = (&ns, &job);
        let (job, revision) = self.edit(command, &request.request_id, request.validate_only, key).await?;
        let meta = Some(self.core.meta(&self.core.node.view()));
        Ok(pb::ScaleJobResponse { meta, job: Some(job), revision })
    }

    async fn delete(&self, request: pb::DeleteJobRequest) -> Result<pb::DeleteJobResponse, ApiError> {
        let ns = namespace(&request.namespace)?;
        let job = name("name", &request.name)?;
        let expect = parse_etag(&request.etag)?.map(|seen| seen.edited);
        let command =
            Command::DeleteJob { namespace: ns.clone(), name: job.clone(), purge: request.purge, expect };
        let key = (&ns, &job);
        let (job, revision) = self.edit(command, &request.request_id, request.validate_only, key).await?;
        let meta = Some(self.core.meta(&self.core.node.view()));
        Ok(pb::DeleteJobResponse { meta, job: Some(confidential::job(job)), revision })
    }

    async fn list(
        &self,
        request: pb::ListJobsRequest,
        page: &Page,
    ) -> Result<pb::ListJobsResponse, ApiError> {
        let ns = if request.namespace.is_empty() { None } else { Some(namespace(&request.namespace)?) };
        let selector = Selector::parse("selector", &request.selector).map_err(invalid)?;
        let statuses = choices("statuses", &request.statuses, pb::JobStatus::Unspecified)?;
        let after: Option<(Name, Name)> = page.key(|key| {
            let (ns, job) = key.split_once('/')?;
            Some((ns.parse().ok()?, job.parse().ok()?))
        })?;
        let pages = self.router.pages();
        let view = pages.view(page, request.read.as_ref()).await?;
        let stack = request.stack.as_str();
        let wanted = |job: &&Arc<Job>| {
            (statuses.is_empty() || statuses.contains(&pb::job_status(job.status)))
                && (selector.is_empty() || job.spec().is_some_and(|spec| selector.matches(&spec.labels)))
                && (stack.is_empty() || job.spec().is_some_and(|spec| spec.job_options.stack == stack))
        };
        let rest = |after| candidates(&view, ns.as_ref(), stack, after).filter(wanted);
        let is_large = scans::are_large(&view, rest(after.clone()).take(page.size).map(|job| job.id));
        let show = |job: &Arc<Job>| Some(confidential::job(pb::job(&view, job)));
        let cut = || pages.cut(&view, rest(after), page, |job| job.key(), show);
        let (jobs, next_page_token) = scans::LISTINGS.run(is_large, cut).await;
        Ok(pb::ListJobsResponse { meta: Some(self.core.meta(&view)), jobs, next_page_token })
    }
}

/// The jobs that a listing has to look at, by name. Those of one stack come from its index.
fn candidates<'a>(
    view: &'a State,
    namespace: Option<&'a Name>,
    stack: &str,
    after: Option<(Name, Name)>,
) -> Box<dyn Iterator<Item = &'a Arc<Job>> + 'a> {
    let Some(own) = namespace.filter(|_| !stack.is_empty()) else {
        return Box::new(view.jobs_by_name(namespace, after));
    };
    Box::new(
        view.stack_jobs(own, stack)
            .filter(move |job| after.as_ref().is_none_or(|(_, last)| job.name > *last)),
    )
}

/// The idempotency key of one apply attempt. It covers what the caller sent, so a newly resolved digest does not change
/// it. It excludes the etag, so a caller that plans again still finds its first write.
///
/// Clears the request's id and etag.
fn apply_idempotency_key(
    request: &mut pb::ApplyJobRequest,
    attempt: u32,
) -> Result<Option<quorate_state::Request>, ApiError> {
    let id = attempt_id(request, attempt);
    (request.request_id, request.etag) = Default::default();
    request_hash_of(&id, || pb::fingerprint("ApplyJob", request))
}

/// Returns the rejection unless it was cached for a different etag: correcting the etag makes it a new write.
fn same_etag(
    refusal: Rejection,
    expect: Option<Revision>,
    idempotency: Option<&quorate_state::Request>,
    paths: &[String],
) -> Rejection {
    match (&refusal, idempotency) {
        // A merge expects what it read, whatever the caller sent.
        (Rejection::EtagMismatch { sent, .. }, Some(idempotency))
            if expect != Some(*sent) && (expect.is_some() || paths.is_empty()) =>
        {
            Rejection::RequestReused { id: idempotency.id.clone() }
        }
        _ => refusal,
    }
}

/// The request id of one merge attempt. Rejections are cached by id, so each attempt needs its own. A retried call
/// replays them in order until it finds the one that succeeded.
fn attempt_id(request: &pb::ApplyJobRequest, attempt: u32) -> String {
    let id = &request.request_id;
    if id.is_empty() || attempt == 0 {
        return id.clone();
    }
    let begin = id.get(..40).unwrap_or(id);
    format!("{begin}~{:016x}~{attempt}", pb::fingerprint("ApplyJob", request))
}

/// Whether the job was created, and whether it was unchanged.
fn receipt_flags(receipt: &Receipt) -> (bool, bool) {
    match receipt {
        Receipt::Job { created, unchanged, .. } => (*created, *unchanged),
        _ => (false, false),
    }
}

/// The effective spec: the one sent, or the stored one with the masked fields replaced, together with the revision of
/// the job's last edit. Digests of replaced images are dropped.
///
/// # Errors
/// `JOB_INVALID` and other spec errors, `ARGUMENT_INVALID` for an unknown path, `JOB_NOT_FOUND` if there is no job to
/// merge into.
pub(super) fn merged(
    view: &State,
    sent: Option<pb::JobSpec>,
    paths: &[String],
) -> Result<(JobSpec, Option<Revision>), ApiError> {
    if paths.is_empty() || paths == ["*"] {
        let mut spec = pb::accept_spec(sent)?;
        if let Some(job) = view.job_named(&spec.namespace, &spec.name) {
            drop_stale(job, &mut spec, &[]);
        }
        return Ok((spec, None));
    }
    let sent = sent.unwrap_or_default();
    let ns = namespace(&sent.namespace)?;
    let job = name("spec.name", &sent.name)?;
    let found = view.job_named(&ns, &job).ok_or_else(|| job_not_found(&ns, &job))?;
    let stored = found.spec().ok_or_else(|| job_not_found(&ns, &job))?;
    let mut spec = pb::accept_spec(Some(pb::merge_spec(stored, &sent, paths)?))?;
    if (&spec.namespace, &spec.name) != (&ns, &job) {
        let why = "namespace and name identify the job and cannot be replaced";
        return Err(invalid(Invalid::new("update_mask", why)));
    }
    drop_stale(found, &mut spec, paths);
    Ok((spec, Some(found.edited)))
}

/// Fills in the stop signals that cannot be left to the image. Must follow pinning, since it compares digests too.
pub(super) fn settle_stop_signals(view: &State, spec: &mut JobSpec) {
    let stored = view.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
    spec.settle_stop_signals(stored.map(AsRef::as_ref));
}

/// The job that a request names.
pub(super) fn find<'a>(view: &'a State, (ns, job): &(Name, Name)) -> Result<&'a Arc<Job>, ApiError> {
    view.job_named(ns, job).ok_or_else(|| job_not_found(ns, job))
}

/// Looks up the stored job.
fn stored(view: &State, (ns, name): (&Name, &Name)) -> pb::Job {
    let gone = || pb::Job { namespace: ns.to_string(), name: name.to_string(), ..pb::Job::default() };
    view.job_named(ns, name).map_or_else(gone, |job| pb::job(view, job))
}

#[quorate_service_macro::service]
impl JobService for JobApi {
    async fn plan_job(
        &self,
        request: Request<pb::PlanJobRequest>,
    ) -> Result<Response<pb::PlanJobResponse>, Status> {
        version_gate::check(&self.core, request.get_ref().spec.as_ref()).await?;
        let local = |body| self.plan(body);
        let forward = async |channel, request| {
            JobServiceClient::new(channel)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .plan_job(request)
                .await
        };
        Box::pin(self.router.write(request, local, forward)).await
    }

    async fn apply_job(
        &self,
        request: Request<pb::ApplyJobRequest>,
    ) -> Result<Response<pb::ApplyJobResponse>, Status> {
        version_gate::check(&self.core, request.get_ref().spec.as_ref()).await?;
        let local = |body| self.apply(body);
        let forward = async |channel, request| JobServiceClient::new(channel).apply_job(request).await;
        let id = request.get_ref().request_id.clone();
        Box::pin(self.router.write(request, local, forward)).await.map_err(with_request_id(id))
    }

    async fn get_job(
        &self,
        request: Request<pb::GetJobRequest>,
    ) -> Result<Response<pb::GetJobResponse>, Status> {
        let request = request.into_inner();
        let ns = namespace(&request.namespace)?;
        let job = name("name", &request.name)?;
        let view = self.core.view(request.read.as_ref()).await?;
        let found = view.job_named(&ns, &job).ok_or_else(|| job_not_found(&ns, &job))?;
        let is_large = scans::are_large(&view, [found.id]);
        let job = Some(confidential::job(scans::LISTINGS.run(is_large, || pb::job(&view, found)).await));
        Ok(Response::new(pb::GetJobResponse { meta: Some(self.core.meta(&view)), job }))
    }

    async fn list_jobs(
        &self,
        request: Request<pb::ListJobsRequest>,
    ) -> Result<Response<pb::ListJobsResponse>, Status> {
        let asked = request.get_ref();
        let filters = format!("{:?}{}", asked.statuses, asked.stack);
        let by = ["jobs", &asked.namespace, &asked.selector, &filters];
        let page = Page::of(&by, asked.page_size, &asked.page_token)?;
        if let Some(keeper) = self.router.page_owner(&request, &page)? {
            let forward = async |channel, request| {
                JobServiceClient::new(channel)
                    .max_decoding_message_size(MAX_RESPONSE_BYTES)
                    .list_jobs(request)
                    .await
            };
            return self.router.forward_page(&keeper, request.into_inner(), forward).await;
        }
        Ok(Response::new(self.list(request.into_inner(), &page).await?))
    }

    async fn list_job_versions(
        &self,
        request: Request<pb::ListJobVersionsRequest>,
    ) -> Result<Response<pb::ListJobVersionsResponse>, Status> {
        Ok(Response::new(self.versions(request.into_inner()).await?))
    }

    async fn diff_job_versions(
        &self,
        request: Request<pb::DiffJobVersionsRequest>,
    ) -> Result<Response<pb::DiffJobVersionsResponse>, Status> {
        Ok(Response::new(self.diff(request.into_inner()).await?))
    }

    async fn revert_job(
        &self,
        request: Request<pb::RevertJobRequest>,
    ) -> Result<Response<pb::RevertJobResponse>, Status> {
        on_leader!(self.revert(request), JobServiceClient::revert_job)
    }

    async fn restart_job(
        &self,
        request: Request<pb::RestartJobRequest>,
    ) -> Result<Response<pb::RestartJobResponse>, Status> {
        on_leader!(self.restart(request), JobServiceClient::restart_job)
    }

    async fn scale_job(
        &self,
        request: Request<pb::ScaleJobRequest>,
    ) -> Result<Response<pb::ScaleJobResponse>, Status> {
        let local = |body| self.scale(body);
        let forward = async |channel, request| JobServiceClient::new(channel).scale_job(request).await;
        let id = request.get_ref().request_id.clone();
        self.router.write(request, local, forward).await.map_err(with_request_id(id))
    }

    async fn delete_job(
        &self,
        request: Request<pb::DeleteJobRequest>,
    ) -> Result<Response<pb::DeleteJobResponse>, Status> {
        let local = |body| self.delete(body);
        let forward = async |channel, request| JobServiceClient::new(channel).delete_job(request).await;
        let id = request.get_ref().request_id.clone();
        self.router.write(request, local, forward).await.map_err(with_request_id(id))
    }
}
