//! `compose stats`

use std::time::Duration;

use clap::Args;
use futures::{StreamExt as _, stream};
use quorate_client::ClientError;
use quorate_wire::api::GetContainerStatsRequest;
use quorate_wire::common::ContainerStats;
use quorate_wire::status::Reason;
use serde_json::json;

use super::containers::{self, CONCURRENCY};
use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::wait::has_reason;
use crate::cli::watch::redraw::{Refresh, clear, note, redraw, redraws};
use crate::render::stack::container::{Container, State};
use crate::render::stack::contents::StatsRow;
use crate::render::stack::format::Format;

const EXAMPLES: &str = "\
100% CPU is one core. Without a memory limit, the limit shown is the node's memory.

Examples:
  # Follow the usage of all containers
  quorate compose stats
  # Print the memory of one service once
  quorate compose stats db --no-stream --format '{{.Name}} {{.MemUsage}}'";

/// The time between two measurements.
const TICK: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct StatsArgs {
    /// Show only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Include the containers that do not run
    #[arg(short, long)]
    all: bool,
    /// table, json, or a template such as '{{.Name}} {{.CPUPerc}}'
    #[arg(long, value_parser = StatsRow::format, default_value = "table")]
    format: Format,
    /// Measure once, and exit
    #[arg(long)]
    no_stream: bool,
    /// Do not shorten IDs
    #[arg(long)]
    no_trunc: bool,
}

pub(super) async fn run(context: &Context, args: StatsArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.project)?;
    if args.no_stream {
        return containers::conclude(Box::pin(show(context, &stack, &args)).await?);
    }
    redraw(context, Refresh { watch: None, tick: TICK }, async || {
        for (name, error) in Box::pin(show(context, &stack, &args)).await? {
            note(context, &format!("{name}: {}", Failure::from(error).message()));
        }
        Ok(())
    })
    .await
}

/// Prints one measurement, and returns the errors by container.
async fn show(
    context: &Context,
    stack: &Stack,
    args: &StatsArgs,
) -> Result<Vec<(String, ClientError)>, Failure> {
    let services = stack.services(context, &args.services).await?;
    let containers = containers::of_services(context, &services).await?;
    let calls = containers.iter().map(|container| measure(context, container));
    let results: Vec<_> = stream::iter(calls).buffered(CONCURRENCY).collect().await;
    let mut rows = Vec::new();
    let mut errors = Vec::new();
    for (container, result) in containers.iter().zip(results) {
        let stats = match result {
            Ok(None) if !args.all => continue,
            Ok(stats) => Some(stats.unwrap_or_default()),
            Err(error) => {
                errors.push((container.name(), error));
                None
            }
        };
        rows.push(StatsRow::new(container, stats, args.no_trunc));
    }
    if !args.no_stream && redraws(context) {
        clear()?;
    }
    let lines = args.format.render(&rows);
    if !lines.is_empty() || context.json() {
        context.printer.list(
            &json!({ "containers": rows }),
            &rows,
            |row| row.name.clone(),
            || Ok(lines.join("\n")),
        )?;
    }
    Ok(errors)
}

/// `None` if the container does not run.
async fn measure(context: &Context, container: &Container) -> Result<Option<ContainerStats>, ClientError> {
    if !matches!(container.state(), State::Running | State::Paused | State::Unknown) {
        return Ok(None);
    }
    let request =
        GetContainerStatsRequest { task: container.task.id.clone(), container: container.guest.clone() };
    match context.client.get_container_stats(request).await {
        Ok(response) => Ok(response.stats),
        Err(error)
            if has_reason(&error, Reason::TaskNotRunning) || has_reason(&error, Reason::TaskNotFound) =>
        {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
