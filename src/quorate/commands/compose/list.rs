//! `compose ps` and `compose ls`

use clap::Args;
use quorate_wire::api::ListTasksResponse;
use serde_json::json;

use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::pages;
use crate::cli::print::print;
use crate::commands::{job, task};
use crate::render::stack::{SERVICES, STACKS, ServiceRow, StackRow, service_name, stacks};
use crate::render::table::draw;
use crate::render::task::Show;

const PS_EXAMPLES: &str = "\
Examples:
  # Show the services of this directory's stack
  quorate compose ps
  # Show where the tasks of one service run
  quorate compose -p shop ps web --tasks";

pub(super) const LS_EXAMPLES: &str = "\
Examples:
  # List the stacks in all namespaces
  quorate compose ls";

#[derive(Debug, Args)]
#[command(after_help = PS_EXAMPLES)]
pub(crate) struct PsArgs {
    /// Show only these services
    #[arg(value_name = "SERVICE")]
    names: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// List tasks instead of services
    #[arg(long)]
    tasks: bool,
    /// List tasks, including finished ones
    #[arg(short, long)]
    all: bool,
    /// Print only the names of the services
    #[arg(long, conflicts_with_all = ["tasks", "all"])]
    services: bool,
}

pub(super) async fn ps(context: &Context, args: PsArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.project)?;
    let jobs = stack.jobs(context, &args.names).await?;
    let list = ListArgs::default();
    if args.services {
        return jobs.iter().try_for_each(|job| print(service_name(job)));
    }
    if args.tasks || args.all {
        let mut all = ListTasksResponse::default();
        for job in &jobs {
            let job = Some(job::full_name(&stack.key(&job.name)));
            let one = task::ls::PsArgs { job, all: args.all, node: None, list: list.clone() };
            let (response, _) = task::ls::read(context, &one).await?;
            all.meta = response.meta;
            all.tasks.extend(response.tasks);
        }
        return task::ls::show(context, &mut all, if args.all { Show::History } else { Show::Slots }, &list);
    }
    let mut ports = stack.ports(context).await;
    let rows: Vec<ServiceRow> = jobs
        .into_iter()
        .map(|job| ServiceRow::new(ports.remove(&job.name).unwrap_or_default(), job))
        .collect();
    let name = |row: &ServiceRow| job::full_name(&stack.key(&row.job.name));
    context.printer.list(&json!({ "services": rows }), &rows, name, || match rows.as_slice() {
        [] => Ok(format!("stack {stack} has no services")),
        rows => draw(SERVICES, rows, &context.printer.layout(&list), context.now()),
    })
}

pub(super) async fn ls(context: &Context, (): ()) -> Result<(), Failure> {
    let list = ListArgs::default();
    let rows = stacks(&pages::jobs(context, job::ls::request(context, &list)).await?.jobs);
    let name = |row: &StackRow| format!("{}/{}", row.namespace, row.name);
    context.printer.list(&json!({ "stacks": rows }), &rows, name, || match rows.as_slice() {
        [] => Ok("no stacks".to_owned()),
        rows => draw(STACKS, rows, &context.printer.layout(&list), context.now()),
    })
}
