//! `compose history`

use clap::Args;
use quorate_wire::api::{GetStackRevisionRequest, ListStackRevisionsRequest};

use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::render::stack::revision::{self, JOBS, REVISIONS};

const EXAMPLES: &str = "\
Examples:
  # Show who changed the stack and when, newest first
  quorate compose history
  # Show the jobs and images of one revision
  quorate compose history 3
  # Print the files that it was deployed from
  quorate compose history 3 --sources";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct HistoryArgs {
    /// Show the details of this revision
    #[arg(value_name = "REVISION", value_parser = clap::value_parser!(u32).range(1..))]
    number: Option<u32>,
    /// Print the revision's source files and variables, by default those of the newest
    #[arg(long)]
    sources: bool,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
}

pub(super) async fn run(context: &Context, args: HistoryArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.project)?;
    if args.number.is_some() || args.sources {
        return show(context, stack, &args).await;
    }
    let request =
        ListStackRevisionsRequest { namespace: stack.namespace, name: stack.name, read: context.read() };
    let response = context.client.list_stack_revisions(request).await?;
    let rows = &response.revisions;
    let table = || context.printer.table_or("no revisions", REVISIONS, rows, &ListArgs::default());
    context.printer.list(&response, rows, |row| row.number.to_string(), table)
}

async fn show(context: &Context, stack: Stack, args: &HistoryArgs) -> Result<(), Failure> {
    let request = GetStackRevisionRequest {
        namespace: stack.namespace,
        name: stack.name,
        number: args.number.unwrap_or(0),
        include_sources: args.sources,
        read: context.read(),
    };
    let response = context.client.get_stack_revision(request).await?;
    let found = response.revision.clone().unwrap_or_default();
    if context.json() || context.names_only() {
        return context.printer.object(&response, &found.number.to_string());
    }
    if let Some(sources) = &response.sources {
        return print(&revision::sources(sources));
    }
    let rows = std::slice::from_ref(&found);
    let tables = || {
        let summary = context.printer.table_or("", REVISIONS, rows, &ListArgs::default())?;
        let jobs = context.printer.table_or("no jobs", JOBS, &found.jobs, &ListArgs::default())?;
        Ok([summary, jobs, revision::data(&found).join("\n")].join("\n\n").trim_end().to_owned())
    };
    context.printer.list(&response, rows, |row| row.number.to_string(), tables)
}
