//! `job runs`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{ListRunsRequest, ListRunsResponse, ObjectKind, Run, WatchRequest};

use crate::cli::context::{Context, JobKey};
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::watch::redraw::{Refresh, clear, redraw, redraws};
use crate::cli::{complete, pages, watch};
use crate::render;

const EXAMPLES: &str = "\
Examples:
  # List the retained runs of a job
  quorate job runs nightly-report
  # List the runs that failed
  quorate job runs resize --filter status=failed";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RunsArgs {
    /// Job, as NAME or NAMESPACE/NAME
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    job: String,
    #[command(flatten)]
    list: ListArgs,
}

pub(super) async fn run(context: &Context, RunsArgs { job, list }: RunsArgs) -> Result<(), Failure> {
    let JobKey { namespace, name } = context.job(&job)?;
    let changes =
        WatchRequest { namespace: namespace.clone(), ..watch::list_request(context, ObjectKind::Job, &list) };
    let selector = list.selector.clone().unwrap_or_default();
    let request = ListRunsRequest { namespace, name, selector, read: context.read(), ..Default::default() };
    if !list.watch {
        return show(context, pages::runs(context, request).await?, &list);
    }
    let mut shown = None;
    redraw(context, Refresh { watch: Some(changes), tick: watch::TICK }, async || {
        let response = pages::runs(context, request.clone()).await?;
        if redraws(context) {
            clear()?;
        } else if shown.replace(response.runs.clone()).as_ref() == Some(&response.runs) {
            return Ok(());
        }
        show(context, response, &list)
    })
    .await
}

fn show(context: &Context, mut response: ListRunsResponse, args: &ListArgs) -> Result<(), Failure> {
    let printer = &context.printer;
    printer.choose(render::run::COLUMNS, &mut response.runs, args)?;
    let name = |run: &Run| format!("{}/{}", run.namespace, run.name);
    let table = || render::run::table(&response, &printer.layout(args), printer.now());
    printer.list(&response, &response.runs, name, table)
}
