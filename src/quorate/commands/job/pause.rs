//! `job pause` and `job resume`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::PauseJobRequest;

use super::write::report;
use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::render;

pub(super) const PAUSE_EXAMPLES: &str = "\
Examples:
  # Start no more scheduled runs; those in progress continue
  quorate job pause nightly-report";

pub(super) const RESUME_EXAMPLES: &str = "\
Examples:
  # Continue with the next tick; those that passed during the pause do not run
  quorate job resume nightly-report";

#[derive(Debug, Args)]
pub(crate) struct PauseArgs {
    /// Job, as NAME or NAMESPACE/NAME
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    job: String,
    /// Validate the request on the cluster without applying it
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn pause(context: &Context, args: PauseArgs) -> Result<(), Failure> {
    write(context, args, false).await
}

pub(super) async fn resume(context: &Context, args: PauseArgs) -> Result<(), Failure> {
    write(context, args, true).await
}

async fn write(context: &Context, args: PauseArgs, resume: bool) -> Result<(), Failure> {
    let key = context.job(&args.job)?;
    let request = PauseJobRequest {
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        resume,
        request_id: context.request_id(1)?,
        validate_only: args.dry_run,
    };
    let response = context.client.pause_job(request).await?;
    context.observe(response.meta.as_ref());
    let what = match (resume, response.unchanged) {
        (false, false) => "paused",
        (false, true) => "unchanged (already paused)",
        (true, false) => "resumed",
        (true, true) => "unchanged (not paused)",
    };
    let what = format!("{what}{}", response.template.as_ref().map(render::run::next).unwrap_or_default());
    report(context, &key, &response, &what, (!args.dry_run).then_some(response.revision))
}
