//! `job export`

use quorate_wire::api::{HIDDEN, accept_spec};
use quorate_wire::status::{ApiError, Reason};
use serde_json::json;

use super::{full_name, get_request};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;

pub(super) const EXAMPLES: &str = "\
Applying the file changes nothing. It has the job's environment, so it may need the permission write job.

Examples:
  # Save a job, edit it, and apply it again
  quorate job export shop/web > web.yaml
  quorate run web.yaml";

pub(super) async fn run(context: &Context, job: String) -> Result<(), Failure> {
    let key = context.job(&job)?;
    let name = full_name(&key);
    let job = context.client.get_job(get_request(context, key)).await?.job.unwrap_or_default();
    if json!(job.spec).to_string().contains(HIDDEN) {
        let why =
            format!("job {name} has confidential values, so exporting it needs the permission write job");
        return Err(Failure::of_api(&ApiError::new(Reason::PermissionDenied, why)));
    }
    let spec = accept_spec(job.spec).map_err(|error| Failure::of_api(&error))?;
    let content = quorate_jobfile::export(&spec).map_err(|why| Failure::new(exit::INVALID, why))?;
    context.written(&json!({"content": content}), &name, || content.trim_end().to_owned())
}
