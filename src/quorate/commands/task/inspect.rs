//! `task inspect`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{GetTaskRequest, ListTasksRequest};

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::cli::{complete, pages};
use crate::render;

const EXAMPLES: &str = "\
Examples:
  # Inspect the current task of a slot
  quorate task inspect 'web[0]'
  # Print a task as JSON
  quorate task inspect t42 -o json";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct InspectArgs {
    /// Task ID (such as t42) or JOB[SLOT]
    #[arg(add = ArgValueCandidates::new(complete::tasks))]
    task: String,
}

pub(super) async fn run(context: &Context, args: InspectArgs) -> Result<(), Failure> {
    let request = GetTaskRequest { id: context.task(&args.task)?, read: context.read() };
    let response = context.client.get_task(request).await?;
    let task = response.task.clone().unwrap_or_default();
    if context.json() || context.names_only() {
        return context.printer.object(&response, &task.id);
    }
    context.observe(response.meta.as_ref());
    let request = ListTasksRequest {
        namespace: task.namespace.clone(),
        job: task.job.clone(),
        include_ended: true,
        read: context.read(),
        ..ListTasksRequest::default()
    };
    let slot = pages::tasks(context, request).await?.tasks;
    let layout = context.printer.layout(&ListArgs::default());
    let text = render::task_screen::screen(&task, &slot, &layout, context.now());
    print(&text.map_err(|why| Failure::new(exit::USAGE, why))?)
}
