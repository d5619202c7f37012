//! `job ls`

use quorate_wire::api::change::Object;
use quorate_wire::api::{Job, ListJobsRequest, ListJobsResponse, ObjectKind, WatchRequest};

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::watch::redraw::{Refresh, clear, redraw, redraws};
use crate::cli::{pages, watch};
use crate::render;

pub(super) const EXAMPLES: &str = "\
Examples:
  # List the jobs in all namespaces
  quorate job ls
  # Watch the jobs that have a label
  quorate job ls -l tier=front -w";

pub(crate) async fn run(context: &Context, args: ListArgs) -> Result<(), Failure> {
    if args.watch {
        return watch_list(context, args).await;
    }
    let mut response = pages::jobs(context, request(context, &args)).await?;
    show(context, &mut response, &args)
}

/// Builds the list request from the flags.
pub(crate) fn request(context: &Context, args: &ListArgs) -> ListJobsRequest {
    ListJobsRequest {
        namespace: context.listed_namespace(),
        selector: args.selector.clone().unwrap_or_default(),
        read: context.read(),
        ..ListJobsRequest::default()
    }
}

pub(crate) fn show(
    context: &Context,
    response: &mut ListJobsResponse,
    args: &ListArgs,
) -> Result<(), Failure> {
    let printer = &context.printer;
    printer.choose(render::job::COLUMNS, &mut response.jobs, args)?;
    let name = |job: &Job| format!("{}/{}", job.namespace, job.name);
    let table = || render::job::table(&response.jobs, &printer.layout(args), printer.now());
    printer.list(response, &response.jobs, name, table)
}

/// `job ls -w`
async fn watch_list(context: &Context, args: ListArgs) -> Result<(), Failure> {
    let changes = WatchRequest {
        namespace: context.listed_namespace(),
        ..watch::list_request(context, ObjectKind::Job, &args)
    };
    if !redraws(context) {
        return watch::follow(context, changes, None, |change| match &change.object {
            Some(Object::Job(job)) => {
                watch::matches_filters(context, render::job::COLUMNS, job.clone(), &args)
            }
            _ => Ok(false),
        })
        .await;
    }
    redraw(context, Refresh { watch: Some(changes), tick: watch::TICK }, async || {
        let mut response = pages::jobs(context, request(context, &args)).await?;
        clear()?;
        show(context, &mut response, &args)
    })
    .await
}
