//! `job wait`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::status::Reason;

use super::get_request;
use super::write::{Accepted, settle};
use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::wait::{self, Goal};

const EXAMPLES: &str = "\
Examples:
  # Wait after run -d or an interrupted command
  quorate job wait web
  # Wait until a job has been purged
  quorate job wait web --gone";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct WaitArgs {
    /// Jobs, as NAME or NAMESPACE/NAME
    #[arg(required = true, value_name = "JOB", add = ArgValueCandidates::new(complete::jobs))]
    pub(crate) jobs: Vec<String>,
    /// Wait until the jobs have been purged
    #[arg(long)]
    pub(crate) gone: bool,
}

pub(super) async fn run(context: &Context, args: WaitArgs) -> Result<(), Failure> {
    let start = context.clock.monotonic();
    let keys = args.jobs.iter().map(|text| context.job(text)).collect::<Result<Vec<_>, _>>()?;
    let goal = if args.gone { Goal::Purged } else { Goal::Settled };
    let mut accepted = Vec::new();
    for key in keys {
        // Establish the minimum revision for the stale reads that follow.
        let revision = match context.client.get_job(get_request(context, key.clone())).await {
            Ok(response) => response.meta.map_or(0, |meta| meta.applied_revision),
            Err(error) if args.gone && wait::has_reason(&error, Reason::JobNotFound) => continue,
            Err(error) => return Err(error.into()),
        };
        accepted.push(Accepted::new(key, revision, goal));
    }
    settle(context, accepted, start).await
}
