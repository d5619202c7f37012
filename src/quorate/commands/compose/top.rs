//! `compose top`

use clap::Args;
use futures::{StreamExt as _, stream};
use quorate_wire::api::ListProcessesRequest;
use quorate_wire::status::Reason;

use super::containers::{self, CONCURRENCY};
use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::say;
use crate::cli::wait::has_reason;
use crate::render::stack::container::State;
use crate::render::stack::contents::{PROCESSES, ProcessRow};
use crate::render::table::draw;

const EXAMPLES: &str = "\
Process IDs and user names are those of each container's node.

Examples:
  # List the processes of all services
  quorate compose top
  # Also show the tasks and nodes of one service
  quorate compose top web -o wide";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct TopArgs {
    /// Show only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
}

pub(super) async fn run(context: &Context, args: TopArgs) -> Result<(), Failure> {
    let services = Stack::select(context, &args.project)?.services(context, &args.services).await?;
    let mut containers = containers::of_services(context, &services).await?;
    // A container whose state is unknown may be running, so failing to ask it is an error.
    containers
        .retain(|container| matches!(container.state(), State::Running | State::Paused | State::Unknown));
    let calls = containers.iter().map(|container| {
        let task = container.task.id.clone();
        context.client.list_processes(ListProcessesRequest { task, container: container.guest.clone() })
    });
    let responses: Vec<_> = stream::iter(calls).buffered(CONCURRENCY).collect().await;
    let mut rows = Vec::new();
    let mut errors = Vec::new();
    for (container, response) in containers.iter().zip(responses) {
        match response.map(|response| response.list.unwrap_or_default()) {
            Ok(list) => {
                if list.omitted > 0 {
                    say(&format!("{} has {} more processes", container.name(), list.omitted));
                }
                rows.extend(list.processes.into_iter().map(|process| ProcessRow::new(container, process)));
            }
            // It has ended or was removed since it was listed.
            Err(error) if has_reason(&error, Reason::TaskNotRunning) => {}
            Err(error) if has_reason(&error, Reason::TaskNotFound) => {}
            Err(error) => errors.push((container.name(), error)),
        }
    }
    if !rows.is_empty() || context.json() {
        let layout = context.printer.layout(&ListArgs::default());
        let whole = serde_json::json!({ "processes": rows });
        let pid = |row: &ProcessRow| row.process.pid.to_string();
        context.printer.list(&whole, &rows, pid, || draw(PROCESSES, &rows, &layout, context.now()))?;
    }
    containers::conclude(errors)
}
