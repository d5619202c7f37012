//! `job stop`, its shortcut `stop`, and `job rm`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::DeleteJobRequest;
use quorate_wire::status::Reason;

use super::full_name;
use super::write::{Accepted, WriteArgs, finish, one_etag, report};
use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::confirm;
use crate::cli::wait::{self, Goal};

const EXAMPLES: &str = "\
Examples:
  # Stop a job; quorate run starts it again
  quorate stop web
  # Stop a job and delete its history
  quorate stop web --purge";

pub(super) const RM_EXAMPLES: &str = "\
Examples:
  # Delete a job without prompting
  quorate job rm web --yes";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StopArgs {
    #[command(flatten)]
    pub(crate) what: RmArgs,
    /// Also delete the jobs and their history; asks for confirmation
    #[arg(long)]
    pub(crate) purge: bool,
}

impl From<RmArgs> for StopArgs {
    fn from(what: RmArgs) -> Self {
        Self { what, purge: true }
    }
}

#[derive(Debug, Args)]
pub(crate) struct RmArgs {
    /// Jobs, as NAME or NAMESPACE/NAME
    #[arg(required = true, value_name = "JOB", add = ArgValueCandidates::new(complete::jobs))]
    pub(crate) jobs: Vec<String>,
    #[command(flatten)]
    pub(crate) write: WriteArgs,
}

pub(super) async fn run(context: &Context, args: StopArgs) -> Result<(), Failure> {
    let start = context.clock.monotonic();
    let RmArgs { jobs, write } = args.what;
    let keys = jobs.iter().map(|text| context.job(text)).collect::<Result<Vec<_>, _>>()?;
    let request_id = context.request_id(keys.len())?;
    one_etag(&write, keys.len())?;
    if args.purge && !write.dry_run {
        let names: Vec<String> = keys.iter().map(full_name).collect();
        let them = if names.len() == 1 { "it" } else { "them" };
        confirm(&context.global, &format!("Stop {} and delete all records of {them}?", names.join(", ")))?;
    }
    let mut accepted = Vec::new();
    let mut failures = Vec::new();
    for key in keys {
        let request = DeleteJobRequest {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            purge: args.purge,
            request_id: request_id.clone(),
            etag: write.etag.clone().unwrap_or_default(),
            validate_only: write.dry_run,
        };
        let response = match context.client.delete_job(request).await {
            Ok(response) => response,
            // Still stop the remaining jobs.
            Err(error) if wait::has_reason(&error, Reason::JobNotFound) => {
                failures.push(error.into());
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        context.observe(response.meta.as_ref());
        let what = match (write.dry_run, args.purge) {
            (false, true) => "stopping and purging",
            (false, false) => "stopping",
            (true, true) => "stopped and purged",
            (true, false) => "stopped",
        };
        report(context, &key, &response, what, (!write.dry_run).then_some(response.revision))?;
        let goal = if args.purge { Goal::Purged } else { Goal::Settled };
        accepted.push(Accepted::new(key, response.revision, goal));
    }
    match finish(context, &write, accepted, start).await {
        Err(failure) if failure.exit == exit::INTERRUPTED => return Err(failure),
        ended => failures.extend(ended.err()),
    }
    Failure::of_all(failures).map_or(Ok(()), Err)
}
