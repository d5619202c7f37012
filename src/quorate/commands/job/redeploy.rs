//! `job revert` and `job restart`, which deploy a spec that the cluster already has.

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{RestartJobRequest, RevertJobRequest};

use super::write::{Accepted, WriteArgs, deployed_version, finish, report};
use super::{version_arg, warn};
use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::failure::Failure;

const REVERT_EXAMPLES: &str = "\
Examples:
  # Deploy the spec of version 7 again
  quorate job revert web 7";

const RESTART_EXAMPLES: &str = "\
Examples:
  # Replace every task, following the job's update policy
  quorate job restart web
  # Roll out the image that the job's tag refers to now
  quorate job restart web --pull";

#[derive(Debug, Args)]
#[command(after_help = REVERT_EXAMPLES)]
pub(crate) struct RevertArgs {
    /// Job, as NAME or NAMESPACE/NAME
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    job: String,
    /// Version to restore (see quorate job history)
    #[arg(value_name = "VERSION", value_parser = version_arg)]
    to: u32,
    #[command(flatten)]
    write: WriteArgs,
}

#[derive(Debug, Args)]
#[command(after_help = RESTART_EXAMPLES)]
pub(crate) struct RestartArgs {
    /// Job, as NAME or NAMESPACE/NAME
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    job: String,
    /// Look up the image tag in its registry again
    #[arg(long)]
    pull: bool,
    #[command(flatten)]
    write: WriteArgs,
}

pub(super) async fn revert(context: &Context, args: RevertArgs) -> Result<(), Failure> {
    let start = context.clock.monotonic();
    let key = context.job(&args.job)?;
    let request = RevertJobRequest {
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        version: args.to,
        etag: args.write.etag.clone().unwrap_or_default(),
        request_id: context.request_id(1)?,
        validate_only: args.write.dry_run,
    };
    let response = context.client.revert_job(request).await?;
    context.observe(response.meta.as_ref());
    let version = response.job.as_ref().map_or(0, |job| job.version);
    let what = if response.unchanged {
        format!("unchanged (version {version})")
    } else {
        format!("reverted to version {} as version {version}", args.to)
    };
    report(context, &key, &response, &what, (!args.write.dry_run).then_some(response.revision))?;
    let accepted = Accepted::deploying(key, response.revision, deployed_version(response.job.as_ref()));
    finish(context, &args.write, vec![accepted], start).await
}

pub(super) async fn restart(context: &Context, args: RestartArgs) -> Result<(), Failure> {
    let start = context.clock.monotonic();
    let key = context.job(&args.job)?;
    let request = RestartJobRequest {
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        pull: args.pull,
        etag: args.write.etag.clone().unwrap_or_default(),
        request_id: context.request_id(1)?,
        validate_only: args.write.dry_run,
    };
    let response = context.client.restart_job(request).await?;
    context.observe(response.meta.as_ref());
    for warning in &response.warnings {
        warn(&context.global, warning);
    }
    let what = format!("restarted as version {}", response.job.as_ref().map_or(0, |job| job.version));
    report(context, &key, &response, &what, (!args.write.dry_run).then_some(response.revision))?;
    let accepted = Accepted::refreshing(key, response.revision, deployed_version(response.job.as_ref()));
    finish(context, &args.write, vec![accepted], start).await
}
