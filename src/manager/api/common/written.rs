//! Write responses, which show the object as that write left it, even on a retry.
//!
//! A retry must not return the etag of a later write. The caller could otherwise overwrite changes that it has not
//! seen.

use std::sync::Arc;

use quorate_model::{JobSpec, Name};
use quorate_state::{Command, Receipt, Request, SeenTask, State};
use quorate_wire::{
    api::{self as pb, etag, task_etag},
    status::{ApiError, Reason},
};
use tonic::Status;

use crate::{access::principal, api::common::dry_run, core::Core, request::idempotency_key};

/// The approximate encoded size of an operation, in bytes.
const OPERATION_BYTES: usize = 512;

/// The outcome of an operation.
pub(crate) struct Written {
    /// A state that includes it.
    pub(crate) view: State,
    pub(crate) receipt: Receipt,
    /// 0 if it was only validated.
    pub(crate) revision: u64,
}

/// Commits or only validates an operation.
pub(crate) async fn operation(
    core: &Core,
    command: Command,
    idempotency: Option<Request>,
    validate_only: bool,
) -> Result<Written, ApiError> {
    if validate_only {
        let (view, receipt) = dry_run(core, command)?;
        return Ok(Written { view, receipt, revision: 0 });
    }
    let committed = core.proposer.submit(principal(), idempotency, command, OPERATION_BYTES).await;
    let committed = committed.map_err(|error| core.write_failed(error))?;
    Ok(Written { view: core.node.view(), receipt: committed.receipt, revision: committed.revision.0 })
}

/// Commits an operation on behalf of the current caller, and returns the revision of the write.
pub(crate) async fn commit(core: &Core, request_id: &str, command: Command) -> Result<u64, ApiError> {
    let request = idempotency_key(request_id, &command)?;
    Box::pin(core.submit_operation(principal(), request, command)).await
}

/// Serves a write on the leader: `$local` runs it there, and `$client::$call` forwards it.
macro_rules! on_leader {
    ($api:ident.$local:ident($request:ident), $client:ident::$call:ident) => {{
        let forward = async |channel, request| $client::new(channel).$call(request).await;
        let id = $request.get_ref().request_id.clone();
        let response = $api.router.write($request, |body| $api.$local(body), forward).await;
        response.map_err($crate::api::common::written::with_request_id(id))
    }};
}
pub(crate) use on_leader;

/// A job after a write.
pub(crate) struct WrittenJob {
    /// The job to return.
    pub(crate) job: pb::Job,
    /// The spec of that version, if it is still retained.
    pub(crate) spec: Option<Arc<JobSpec>>,
    /// A description of any later change to the job.
    pub(crate) since: Option<String>,
}

/// The job as the write with that receipt left it.
pub(crate) fn job(view: &State, (ns, name): (&Name, &Name), receipt: &Receipt) -> WrittenJob {
    let mut job = pb::Job { namespace: ns.to_string(), name: name.to_string(), ..pb::Job::default() };
    let Receipt::Job { id, version, edited, status, .. } = receipt else {
        return WrittenJob { job, spec: None, since: None };
    };
    let found = view.job(*id);
    let spec = found.and_then(|job| job.specs.get(version)).cloned();
    let since = match found {
        Some(same) if same.edited == *edited => {
            return WrittenJob { job: pb::job(view, same), spec, since: None };
        }
        Some(other) => format!("{} has since edited the job, at revision {}", other.edited_by, other.edited),
        None => "the job has since been purged".to_owned(),
    };
    job.version = version.0;
    job.status = pb::job_status(*status).into();
    job.spec = spec.as_deref().map(Into::into);
    job.etag = etag(*edited);
    job.revision = edited.0;
    job.edit_revision = edited.0;
    WrittenJob { job, spec, since: Some(since) }
}

/// The task that a write was about, with the etag that the write gave it.
pub(crate) fn task(view: &State, receipt: &Receipt) -> Option<pb::Task> {
    let Receipt::Task { id, edited } = receipt else { return None };
    let gone = || pb::Task { id: id.to_string(), ..pb::Task::default() };
    let task = view.task(*id).map_or_else(gone, |task| pb::task(view, task));
    Some(pb::Task { etag: task_etag(SeenTask { task: *id, edited: *edited }), ..task })
}

/// Adds the request ID to an error whose outcome is unknown.
pub(crate) fn with_request_id(request_id: String) -> impl FnOnce(Status) -> Status {
    move |status| {
        if request_id.is_empty() || !ApiError::is_ours(&status) {
            return status;
        }
        let error = ApiError::from_status(&status);
        if error.reason != Reason::CommitTimeout {
            return status;
        }
        error.with("request_id", request_id).into()
    }
}
