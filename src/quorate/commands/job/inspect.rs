//! `job inspect` and `job status`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::ListTasksRequest;

use super::{full_name, get_request};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::cli::{complete, pages, sites, wait};
use crate::commands::task::ls::with_history;
use crate::render;
use crate::render::progress::Observation;
use crate::render::stack::status::condition_lines;
use crate::render::task::Show;

pub(super) const INSPECT_EXAMPLES: &str = "\
The output is not a job file; quorate job export prints one.

Examples:
  # Print a job as YAML
  quorate job inspect shop/web -o yaml";

pub(super) const STATUS_EXAMPLES: &str = "\
Examples:
  # Show a job and its tasks
  quorate job status web";

#[derive(Debug, Args)]
pub(crate) struct JobArgs {
    /// Job, as NAME or NAMESPACE/NAME
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    pub(crate) job: String,
}

pub(crate) async fn inspect(context: &Context, job: String) -> Result<(), Failure> {
    let key = context.job(&job)?;
    let name = full_name(&key);
    context.printer.object(&context.client.get_job(get_request(context, key)).await?, &name)
}

pub(crate) async fn status(context: &Context, job: String) -> Result<(), Failure> {
    let key = context.job(&job)?;
    let name = full_name(&key);
    let response = context.client.get_job(get_request(context, key.clone())).await?;
    if context.json() || context.names_only() {
        return context.printer.object(&response, &name);
    }
    context.observe(response.meta.as_ref());
    let request = ListTasksRequest {
        namespace: key.namespace,
        job: key.name,
        read: context.read(),
        ..ListTasksRequest::default()
    };
    let tasks = pages::tasks(context, request.clone()).await?.tasks;
    let tasks = with_history(context, request, tasks, Show::Slots).await?;
    let job = response.job.unwrap_or_default();
    let layout = context.printer.layout(&ListArgs::default());
    print(
        &render::job::details(&job, &tasks, &layout, context.now())
            .map_err(|why| Failure::new(exit::USAGE, why))?,
    )?;
    let options = job.spec.as_ref().and_then(|spec| spec.job_options.as_ref());
    if options.is_some_and(|options| !options.routes.is_empty()) {
        let found = sites::with_conditions(context, job.namespace.clone()).await;
        for condition in sites::distinct(found.routes.iter().filter(|route| route.job == job.name)) {
            print(&format!("\n{}", condition_lines(condition, layout.style).join("\n")))?;
        }
    }
    let observed = Observation { job, tasks };
    if observed.gave_up() { Err(wait::given_up(&name, &observed, context.now())) } else { Ok(()) }
}
