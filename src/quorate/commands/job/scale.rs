//! `job scale` and its shortcut `scale`

use std::collections::BTreeSet;

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::ScaleJobRequest;

use super::write::{Accepted, WriteArgs, finish, one_etag, report};
use crate::cli::complete;
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::Goal;

const EXAMPLES: &str = "\
Examples:
  # Scale to nine replicas and wait for them
  quorate scale web=9
  # Scale several services without waiting
  quorate scale web=9 api=3 -d";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ScaleArgs {
    /// Services and their new replica counts, such as web=5
    #[arg(required = true, value_name = "JOB=REPLICAS", add = ArgValueCandidates::new(complete::jobs))]
    pub(crate) targets: Vec<String>,
    #[command(flatten)]
    pub(crate) write: WriteArgs,
}

pub(super) async fn run(context: &Context, args: ScaleArgs) -> Result<(), Failure> {
    let start = context.clock.monotonic();
    let targets = args.targets.iter().map(|text| target(context, text)).collect::<Result<Vec<_>, _>>()?;
    let mut seen = BTreeSet::new();
    if let Some((twice, _)) = targets.iter().find(|(key, _)| !seen.insert(key)) {
        let message = format!("{}/{} is given twice: name each job once", twice.namespace, twice.name);
        return Err(Failure::new(exit::USAGE, message));
    }
    one_etag(&args.write, targets.len())?;
    let request_id = context.request_id(targets.len())?;
    let mut accepted = Vec::new();
    for (key, replicas) in targets {
        let request = ScaleJobRequest {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            replicas,
            request_id: request_id.clone(),
            etag: args.write.etag.clone().unwrap_or_default(),
            validate_only: args.write.dry_run,
        };
        let response = context.client.scale_job(request).await?;
        context.observe(response.meta.as_ref());
        let what = format!("scaled to {replicas}");
        report(context, &key, &response, &what, (!args.write.dry_run).then_some(response.revision))?;
        accepted.push(Accepted::new(key, response.revision, Goal::Scaled));
    }
    finish(context, &args.write, accepted, start).await
}

/// `JOB=N`
fn target(context: &Context, text: &str) -> Result<(JobKey, u32), Failure> {
    let bad = || Failure::new(exit::USAGE, format!("{text:?} is not JOB=REPLICAS (for example, web=5)"));
    let (job, replicas) = text.split_once('=').ok_or_else(bad)?;
    Ok((context.job(job)?, replicas.parse().map_err(|_| bad())?))
}
