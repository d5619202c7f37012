//! `job history` and `job diff`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{DiffJobVersionsRequest, ListJobVersionsRequest};

use super::{full_name, version_arg};
use crate::cli::complete;
use crate::cli::context::{Context, JobKey};
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::render;

pub(super) const HISTORY_EXAMPLES: &str = "\
Examples:
  # List the versions that the job can be reverted to
  quorate job history web";

const DIFF_EXAMPLES: &str = "\
Examples:
  # Show what the latest version changed
  quorate job diff web
  # Compare two versions, with the values of environment variables
  quorate job diff web 3 7 --show-values";

#[derive(Debug, Args)]
#[command(after_help = DIFF_EXAMPLES)]
pub(crate) struct DiffArgs {
    /// Job, as NAME or NAMESPACE/NAME
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    job: String,
    /// Version to compare from [default: the previous version]
    #[arg(value_parser = version_arg)]
    from: Option<u32>,
    /// Version to compare to [default: the latest version]
    #[arg(value_parser = version_arg)]
    to: Option<u32>,
}

pub(super) async fn history(context: &Context, job: String) -> Result<(), Failure> {
    let JobKey { namespace, name } = context.job(&job)?;
    let response = context
        .client
        .list_job_versions(ListJobVersionsRequest { namespace, name, read: context.read() })
        .await?;
    let layout = context.printer.layout(&ListArgs::default());
    let table = || render::table::draw(render::history::COLUMNS, &response.versions, &layout, context.now());
    context.printer.list(&response, &response.versions, |one| one.version.to_string(), table)
}

pub(super) async fn diff(context: &Context, args: DiffArgs) -> Result<(), Failure> {
    let key = context.job(&args.job)?;
    let job = full_name(&key);
    let request = DiffJobVersionsRequest {
        namespace: key.namespace,
        name: key.name,
        from_version: args.from.unwrap_or(0),
        to_version: args.to.unwrap_or(0),
        read: context.read(),
    };
    let response = context.client.diff_job_versions(request).await?;
    let text = || {
        let mut diff = response.diff.clone();
        context.printer.hide_values(&mut diff);
        let lines = render::plan::diff(&diff, context.printer.layout(&ListArgs::default()).style);
        let body = if lines.is_empty() { "  no differences".to_owned() } else { lines.join("\n") };
        Ok(format!("job {job}   (version {} → {})\n{body}", response.from_version, response.to_version))
    };
    context.printer.list(&response, &response.diff, |field| field.path.clone(), text)
}
