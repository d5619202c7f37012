//! `job dispatch` and `job trigger`, which start a run.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use clap_complete::ArgValueCandidates;
use quorate_model::batch::MAX_PAYLOAD_BYTES;
use quorate_wire::api::{DispatchJobRequest, JobStatus};

use super::warn;
use super::write::{Accepted, report, settle};
use crate::cli::complete;
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::Goal;

pub(super) const DISPATCH_EXAMPLES: &str = "\
Examples:
  # Start a run and wait until it has finished
  quorate job dispatch resize -p bucket=photos -p width=320
  # Start a run with a payload; repeating this command starts no second one
  quorate job dispatch import --payload order.json --request-id order-1042 -d";

pub(super) const TRIGGER_EXAMPLES: &str = "\
Examples:
  # Run a periodic job now, without changing its schedule
  quorate job trigger nightly-report";

#[derive(Debug, Args)]
pub(crate) struct LaunchArgs {
    /// Job, as NAME or NAMESPACE/NAME
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    job: String,
    /// Set a parameter; repeatable
    #[arg(short, long = "param", value_name = "NAME=VALUE", value_parser = parameter)]
    parameters: Vec<(String, String)>,
    /// File to give to the run, or - for standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    payload: Option<PathBuf>,
    /// Validate the request on the cluster without applying it
    #[arg(long)]
    dry_run: bool,
    /// Return without waiting for the run; use quorate job wait to wait later
    #[arg(short, long)]
    detach: bool,
}

fn parameter(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

/// Reads up to one byte beyond the size limit.
fn read_payload(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut payload = Vec::new();
    let limit = MAX_PAYLOAD_BYTES as u64 + 1;
    let read = if path == Path::new("-") {
        io::stdin().take(limit).read_to_end(&mut payload)
    } else {
        File::open(path).and_then(|file| file.take(limit).read_to_end(&mut payload))
    };
    read.map(|_| payload).map_err(|error| {
        Failure::new(exit::INVALID, format!("cannot read the payload {}: {error}", path.display()))
            .hint("give the path of a file, or - for standard input")
    })
}

pub(super) async fn run(context: &Context, args: LaunchArgs) -> Result<(), Failure> {
    let LaunchArgs { job, dry_run, detach, .. } = args;
    let JobKey { namespace, name } = context.job(&job)?;
    let mut parameters = BTreeMap::new();
    for (name, value) in args.parameters {
        if parameters.insert(name.clone(), value).is_some() {
            return Err(Failure::new(
                exit::USAGE,
                format!("parameter {name:?} is given twice: remove one of them"),
            ));
        }
    }
    let payload = args.payload.as_deref().map(read_payload).transpose()?.unwrap_or_default().into();
    let start = context.clock.monotonic();
    let request_id = context.request_id(1)?;
    let request =
        DispatchJobRequest { namespace, name, parameters, payload, request_id, validate_only: dry_run };
    let response = context.client.dispatch_job(request).await?;
    context.observe(response.meta.as_ref());
    let run = response.run.clone().unwrap_or_default();
    let deleted = matches!(run.status(), JobStatus::Unspecified | JobStatus::Purging);
    let key = JobKey { namespace: run.namespace, name: run.name };
    report(context, &key, &response, "created", (!dry_run).then_some(response.revision))?;
    if deleted {
        warn(
            &context.global,
            "an earlier request with this ID started the run, and it has since been deleted",
        );
    }
    if detach || dry_run {
        return Ok(());
    }
    settle(context, vec![Accepted::new(key, response.revision, Goal::Settled)], start).await
}
