//! `JobService`.

use std::sync::Arc;

use prost::Message;
use quorate_model::{Invalid, Job, JobSpec, Name, Revision, Selector};
use quorate_state::{Command, Receipt, Rejection, State};
use quorate_wire::{
    api::{
        self as pb, Page, job_service_client::JobServiceClient, job_service_server::JobService, namespace,
        parse_etag,
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status};

use crate::{
    api::{
        MAX_RESPONSE_BYTES, Relays, dry_run, invalid, mark, name,
        pages::choices,
        principal,
        relays::{Unpinned, as_planned, drop_stale},
        replayed, request_hash_of, version_gate,
        written::{self, WrittenJob, named},
    },
    core::Core,
    proposer::{Committed, WriteError},
    routing::Router,
};

/// Answers for jobs.
#[derive(Clone)]
pub struct JobApi {
    pub(super) core: Core,
    router: Router,
    pub(super) relays: Relays,
}

/// Bytes of a small command in the log, about.
const SMALL: usize = 512;
/// How often a mask is merged, at the most, while other writes of the job come first.
const MERGES: u32 = 32;

impl JobApi {
    /// The service.
    #[must_use]
    pub(crate) fn new(core: Core, router: Router, relays: Relays) -> Self {
        Self { core, router, relays }
    }

    /// Writes one command about a job.
    async fn write(
        &self,
        command: Command,
        mark: Option<quorate_state::Request>,
        bytes: usize,
    ) -> Result<Committed, WriteError> {
        self.core.proposer.submit(principal(), mark, command, bytes).await
    }

    /// Applies a job. What a mask merges into the stored job is merged anew when another write came between, unless the
    /// caller itself says which job it means.
    async fn apply(&self, request: pb::ApplyJobRequest) -> Result<pb::ApplyJobResponse, ApiError> {
        let merges = request.etag.is_empty() && request.update_mask.is_some();
        if !merges {
            return self.apply_once(request, 0).await;
        }
        for attempt in 0..MERGES {
            match self.apply_once(request.clone(), attempt).await {
                Err(moved) if moved.reason == Reason::EtagMismatch => {}
                done => return done,
            }
        }
        let text = format!(
            "other writes of the job came first {MERGES} times: try again with a fresh request id, or send all of the \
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
        let mark = apply_mark(&mut request, attempt)?.filter(|_| !request.validate_only);
        let paths = request.update_mask.unwrap_or_default().paths;
        // What is merged or looked up may be another by now: a retry must be known before.
        let moves = !paths.is_empty() || !images.is_empty();
        let view = if moves { self.core.view(None).await? } else { self.core.node.view() };
        let refused =
            |refusal| self.core.write_failed(same_etag(refusal, expect, mark.as_ref(), &paths).into());
        if let Some(record) = replayed(&view, mark.as_ref()) {
            let record = record.map_err(refused)?;
            let receipt = record.answer.clone().map_err(refused)?;
            let spec = request.spec.unwrap_or_default();
            let key = (namespace(&spec.namespace)?, name("spec.name", &spec.name)?);
            return Ok(self.applied(&receipt, record.revision, (&key.0, &key.1), &Unpinned::default()));
        }
        let (mut spec, edited) = merged(&view, request.spec, &paths)?;
        let (ns, job_name) = (spec.namespace.clone(), spec.name.clone());
        let unpinned = if request.validate_only && images.is_empty() {
            Unpinned::default()
        } else {
            self.relays.pin(&view, &mut spec).await
        };
        // Where the job itself moved, the state refuses, and says who edited it.
        if expect == Some(view.job_named(&ns, &job_name).map_or(Revision(0), |job| job.edited)) {
            as_planned(&images, &spec, &unpinned)?;
        }
        // What is merged holds for the job as it was read.
        let command = Command::ApplyJob { spec: Arc::new(spec), expect: expect.or(edited) };
        if request.validate_only {
            return self.checked(command, (&ns, &job_name));
        }
        let committed = self.write(command, mark.clone(), bytes).await.map_err(|error| match error {
            WriteError::Rejected(refusal) => refused(refusal),
            error => self.core.write_failed(error),
        })?;
        Ok(self.applied(&committed.receipt, committed.revision, (&ns, &job_name), &unpinned))
    }

    /// The answer to an application that was done, now or by an earlier try.
    fn applied(
        &self,
        receipt: &Receipt,
        revision: Revision,
        key: (&Name, &Name),
        unpinned: &Unpinned,
    ) -> pb::ApplyJobResponse {
        let view = self.core.node.view();
        let WrittenJob { job, spec, since } = written::job(&view, key, receipt);
        let mut warnings = spec.map(|spec| unpinned.warnings(&spec)).unwrap_or_default();
        warnings.extend(since);
        let (created, unchanged) = told(receipt);
        let (meta, job) = (Some(self.core.meta(&view)), Some(job));
        pb::ApplyJobResponse { meta, job, created, unchanged, revision: revision.0, warnings }
    }

    /// The answer to `validate_only`.
    fn checked(&self, command: Command, key: (&Name, &Name)) -> Result<pb::ApplyJobResponse, ApiError> {
        let meta = Some(self.core.meta(&self.core.node.view()));
        let (copy, receipt) = dry_run(&self.core, command)?;
        let (created, unchanged) = told(&receipt);
        let job = Some(stored(&copy, key));
        Ok(pb::ApplyJobResponse { meta, job, created, unchanged, revision: 0, warnings: Vec::new() })
    }

    /// Writes a small command about a job, or only checks it. Gives the job and the write's revision; 0 = none.
    async fn edit(
        &self,
        command: Command,
        request_id: &str,
        validate_only: bool,
        key: (&Name, &Name),
    ) -> Result<(pb::Job, u64), ApiError> {
        let mark = mark(request_id, &command)?;
        if validate_only {
            let (copy, _) = dry_run(&self.core, command)?;
            return Ok((stored(&copy, key), 0));
        }
        let committed = self.write(command, mark, SMALL).await.map_err(|e| self.core.write_failed(e))?;
        Ok((written::job(&self.core.node.view(), key, &committed.receipt).job, committed.revision.0))
    }

    async fn scale(&self, request: pb::ScaleJobRequest) -> Result<pb::ScaleJobResponse, ApiError> {
        let (ns, job) = (namespace(&request.namespace)?, name("name", &request.name)?);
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
        let (ns, job) = (namespace(&request.namespace)?, name("name", &request.name)?);
        let expect = parse_etag(&request.etag)?.map(|seen| seen.edited);
        let command =
            Command::DeleteJob { namespace: ns.clone(), name: job.clone(), purge: request.purge, expect };
        let key = (&ns, &job);
        let (job, revision) = self.edit(command, &request.request_id, request.validate_only, key).await?;
        let meta = Some(self.core.meta(&self.core.node.view()));
        Ok(pb::DeleteJobResponse { meta, job: Some(job), revision })
    }

    async fn list(
        &self,
        request: pb::ListJobsRequest,
        page: &Page,
    ) -> Result<pb::ListJobsResponse, ApiError> {
        let ns = if request.namespace.is_empty() { None } else { Some(namespace(&request.namespace)?) };
        let selector = Selector::parse("selector", &request.selector).map_err(invalid)?;
        let statuses = choices("statuses", &request.statuses, pb::JobStatus::Unspecified)?;
        let after = page.key(|key| {
            let (ns, job) = key.split_once('/')?;
            Some((ns.parse().ok()?, job.parse().ok()?))
        })?;
        let pages = self.router.pages();
        let view = pages.view(page, request.read.as_ref()).await?;
        let wanted = |job: &&Arc<Job>| {
            (statuses.is_empty() || statuses.contains(&pb::job_status(job.status)))
                && (selector.is_empty() || job.spec().is_some_and(|spec| selector.matches(&spec.labels)))
        };
        let rest = view.jobs_by_name(ns.as_ref(), after).filter(wanted);
        let (jobs, next_page_token) = pages.cut(&view, rest, page, |j| j.key());
        let jobs = jobs.into_iter().map(|j| pb::job(&view, j)).collect();
        Ok(pb::ListJobsResponse { meta: Some(self.core.meta(&view)), jobs, next_page_token })
    }
}

/// The caller's mark on one attempt to apply a job. It is bound to what the caller sent, which stays the same when managers
/// find another digest at a retry; not to the etag, so that a caller who plans anew finds its first write.
///
/// The request's id and etag are gone afterwards.
fn apply_mark(
    request: &mut pb::ApplyJobRequest,
    attempt: u32,
) -> Result<Option<quorate_state::Request>, ApiError> {
    let id = attempt_id(request, attempt);
    (request.request_id, request.etag) = Default::default();
    request_hash_of(&id, || pb::fingerprint("ApplyJob", request))
}

/// The refusal, unless it was given to a first try with another etag: who mends the etag makes a new write.
fn same_etag(
    refusal: Rejection,
    expect: Option<Revision>,
    mark: Option<&quorate_state::Request>,
    paths: &[String],
) -> Rejection {
    match (&refusal, mark) {
        // A merge expects what it read, whatever the caller sent.
        (Rejection::EtagMismatch { sent, .. }, Some(mark))
            if expect != Some(*sent) && (expect.is_some() || paths.is_empty()) =>
        {
            Rejection::RequestReused { id: mark.id.clone() }
        }
        _ => refusal,
    }
}

/// The mark of one attempt to merge. A refusal is remembered under the id that it was given to, so each attempt has its
/// own: a retry of the call finds them all in their order, and the one that was done.
fn attempt_id(request: &pb::ApplyJobRequest, attempt: u32) -> String {
    let id = &request.request_id;
    if id.is_empty() || attempt == 0 {
        return id.clone();
    }
    let begin = id.get(..40).unwrap_or(id);
    format!("{begin}~{:016x}~{attempt}", pb::fingerprint("ApplyJob", request))
}

/// Whether a job is new, and whether it is as it was.
fn told(receipt: &Receipt) -> (bool, bool) {
    match receipt {
        Receipt::Job { created, unchanged, .. } => (*created, *unchanged),
        _ => (false, false),
    }
}

/// The specification that is meant: what was sent, or the stored one with the fields of the mask replaced, then with
/// the revision of the job's last edit. Digests of images that were replaced are left out.
///
/// # Errors
/// `JOB_INVALID` and its kin, `ARGUMENT_INVALID` for a path that is none, `JOB_NOT_FOUND` when there is nothing to merge.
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
    let (ns, job) = (namespace(&sent.namespace)?, name("spec.name", &sent.name)?);
    let found = view.job_named(&ns, &job).ok_or_else(|| not_found(&ns, &job))?;
    let stored = found.spec().ok_or_else(|| not_found(&ns, &job))?;
    let mut spec = pb::accept_spec(Some(pb::merge_spec(stored, &sent, paths)?))?;
    if (&spec.namespace, &spec.name) != (&ns, &job) {
        let why = "namespace and name say which job is meant and cannot be replaced";
        return Err(invalid(Invalid::new("update_mask", why)));
    }
    drop_stale(found, &mut spec, paths);
    Ok((spec, Some(found.edited)))
}

/// The job as the state has it.
fn stored(view: &State, (ns, name): (&Name, &Name)) -> pb::Job {
    let gone = || pb::Job { namespace: ns.to_string(), name: name.to_string(), ..pb::Job::default() };
    view.job_named(ns, name).map_or_else(gone, |job| pb::job(view, job))
}

/// The error of a job that is not there.
pub(super) fn not_found(ns: &Name, job: &Name) -> ApiError {
    ApiError::new(Reason::JobNotFound, format!("there is no job {ns}/{job}"))
        .with("job", format_args!("{ns}/{job}"))
}

#[tonic::async_trait]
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
        self.router.write(request, local, forward).await
    }

    async fn apply_job(
        &self,
        request: Request<pb::ApplyJobRequest>,
    ) -> Result<Response<pb::ApplyJobResponse>, Status> {
        version_gate::check(&self.core, request.get_ref().spec.as_ref()).await?;
        let local = |body| self.apply(body);
        let forward = async |channel, request| JobServiceClient::new(channel).apply_job(request).await;
        let id = request.get_ref().request_id.clone();
        self.router.write(request, local, forward).await.map_err(named(id))
    }

    async fn get_job(
        &self,
        request: Request<pb::GetJobRequest>,
    ) -> Result<Response<pb::GetJobResponse>, Status> {
        let request = request.into_inner();
        let (ns, job) = (namespace(&request.namespace)?, name("name", &request.name)?);
        let view = self.core.view(request.read.as_ref()).await?;
        let found = view.job_named(&ns, &job).ok_or_else(|| not_found(&ns, &job))?;
        let job = Some(pb::job(&view, found));
        Ok(Response::new(pb::GetJobResponse { meta: Some(self.core.meta(&view)), job }))
    }

    async fn list_jobs(
        &self,
        request: Request<pb::ListJobsRequest>,
    ) -> Result<Response<pb::ListJobsResponse>, Status> {
        let asked = request.get_ref();
        let statuses = format!("{:?}", asked.statuses);
        let by = ["jobs", &asked.namespace, &asked.selector, &statuses];
        let page = Page::of(&by, asked.page_size, &asked.page_token)?;
        if let Some(keeper) = self.router.keeper(&request, &page)? {
            let forward = async |channel, request| {
                JobServiceClient::new(channel)
                    .max_decoding_message_size(MAX_RESPONSE_BYTES)
                    .list_jobs(request)
                    .await
            };
            return self.router.ask(&keeper, request.into_inner(), forward).await;
        }
        Ok(Response::new(self.list(request.into_inner(), &page).await?))
    }

    async fn scale_job(
        &self,
        request: Request<pb::ScaleJobRequest>,
    ) -> Result<Response<pb::ScaleJobResponse>, Status> {
        let local = |body| self.scale(body);
        let forward = async |channel, request| JobServiceClient::new(channel).scale_job(request).await;
        let id = request.get_ref().request_id.clone();
        self.router.write(request, local, forward).await.map_err(named(id))
    }

    async fn delete_job(
        &self,
        request: Request<pb::DeleteJobRequest>,
    ) -> Result<Response<pb::DeleteJobResponse>, Status> {
        let local = |body| self.delete(body);
        let forward = async |channel, request| JobServiceClient::new(channel).delete_job(request).await;
        let id = request.get_ref().request_id.clone();
        self.router.write(request, local, forward).await.map_err(named(id))
    }
}
