//! `task explain`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::ExplainTaskRequest;

use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::render::scheduling::VERDICTS;
use crate::render::table::draw;
use crate::render::task::name;
use crate::render::words::printable;

const EXAMPLES: &str = "\
Nodes are ranked as the scheduler would rank them now, which may differ from when the task was placed.

Examples:
  # Why is it on its node, or why is it pending?
  quorate task explain 'web[0]'
  # Why is it not on n3? Show every score
  quorate task explain t42 --node n3 -o wide";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ExplainArgs {
    /// Task ID (such as t42) or JOB[SLOT]
    #[arg(add = ArgValueCandidates::new(complete::tasks))]
    task: String,
    /// Explain why the task is not on this node
    #[arg(long, add = ArgValueCandidates::new(complete::nodes))]
    node: Option<String>,
}

pub(super) async fn run(context: &Context, args: ExplainArgs) -> Result<(), Failure> {
    let node = args.node.clone().unwrap_or_default();
    let request = ExplainTaskRequest { task: context.task(&args.task)?, node, read: context.read() };
    let response = context.client.explain_task(request).await?;
    let task = response.task.clone().unwrap_or_default();
    if context.json() || context.names_only() {
        return context.printer.object(&response, &task.id);
    }
    print(&format!("{} ({}) {}", name(&task), task.id, printable(&response.summary)))?;
    if response.nodes.is_empty() {
        return Ok(());
    }
    let layout = context.printer.layout(&ListArgs::default());
    let table = draw(VERDICTS, &response.nodes, &layout, context.now())
        .map_err(|why| Failure::new(exit::USAGE, why))?;
    print(&format!("\n{table}"))?;
    match (response.nodes_evaluated as usize).saturating_sub(response.nodes.len()) {
        more @ 1.. if args.node.is_none() => print(&format!("and {more} more: select one with --node")),
        _ => Ok(()),
    }
}
