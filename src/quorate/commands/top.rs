//! `top`

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, ValueEnum};
use quorate_wire::api::{ListNodesRequest, ListTasksRequest, ListUsageRequest, ListUsageResponse};
use serde::Serialize;

use crate::cli::context::{Context, stale};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::pages;
use crate::cli::print::{document, print, say};
use crate::cli::wait::interruptible;
use crate::cli::watch::redraw::{Refresh, clear, is_transient, note, redraw, redraws};
use crate::render::table::{Column, draw};
use crate::render::usage;

const EXAMPLES: &str = "\
Examples:
  # Show usage per node
  quorate top
  # Show usage per task on one node
  quorate top tasks --node n3";

/// Polling interval of `-w`. Agents report startup progress more often than usage.
const TICK: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct TopArgs {
    /// Type of object to show
    #[arg(value_enum, value_name = "KIND", default_value_t = Target::Nodes)]
    pub(crate) target: Target,
    /// Show only this node
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Target {
    /// Usage per node
    Nodes,
    /// Usage and startup progress per task, busiest first
    Tasks,
}

/// A filtered response and its table rows.
struct Chosen {
    response: ListUsageResponse,
    rows: Rows,
}

enum Rows {
    Nodes(Vec<usage::NodeRow>),
    Tasks(Vec<usage::TaskRow>),
}

/// Shows current resource usage as reported to the leader.
pub(super) async fn run(context: &Context, args: TopArgs) -> Result<(), Failure> {
    if !args.list.watch {
        return show(context, &args, &read(context, &args).await?);
    }
    if !redraws(context) {
        return interruptible(Box::pin(follow(context, &args))).await;
    }
    redraw(context, Refresh { watch: None, tick: TICK }, async || {
        let chosen = read(context, &args).await?;
        clear()?;
        show(context, &args, &chosen)
    })
    .await
}

/// Fetches usage and applies the filters.
async fn read(context: &Context, args: &TopArgs) -> Result<Chosen, Failure> {
    let request = ListUsageRequest { node: args.node.clone().unwrap_or_default() };
    let mut response = context.client.list_usage(request).await?;
    let selector = args.list.selector.clone().unwrap_or_default();
    let rows = match args.target {
        Target::Nodes => {
            let chosen = !selector.is_empty();
            let request = ListNodesRequest { selector, read: stale(), ..Default::default() };
            let known = pages::nodes(context, request).await?.nodes;
            let mut rows = usage::node_rows(std::mem::take(&mut response.nodes), &known);
            rows.retain(|row| !chosen || known.iter().any(|node| node.name == row.usage.node));
            context.printer.choose(usage::NODES, &mut rows, &args.list)?;
            response.nodes = rows.iter().map(|row| row.usage.clone()).collect();
            Rows::Nodes(rows)
        }
        Target::Tasks => {
            if response.nodes_without_tasks > 0 {
                let count = response.nodes_without_tasks;
                say(&format!(
                    "too many tasks: those of {count} nodes are left out; select a node with --node"
                ));
            }
            let namespace = context.listed_namespace();
            let chosen = !selector.is_empty() || !namespace.is_empty();
            let request = ListTasksRequest { namespace, selector, read: stale(), ..Default::default() };
            let known = pages::tasks(context, request).await?.tasks;
            let mut rows = usage::task_rows(&response.nodes, &known);
            // An unlisted task has just finished, so its labels are unknown.
            rows.retain(|row| !chosen || !row.name.is_empty());
            context.printer.choose(usage::TASKS, &mut rows, &args.list)?;
            response.nodes = usage::only(response.nodes, &rows);
            Rows::Tasks(rows)
        }
    };
    Ok(Chosen { response, rows })
}

fn show(context: &Context, args: &TopArgs, chosen: &Chosen) -> Result<(), Failure> {
    let printer = &context.printer;
    let layout = printer.layout(&args.list);
    let now = printer.now();
    match &chosen.rows {
        Rows::Nodes(rows) => {
            let name = |row: &usage::NodeRow| row.usage.node.clone();
            printer.list(&chosen.response, rows, name, || usage::nodes(rows, &layout, now))
        }
        Rows::Tasks(rows) => {
            let name = |row: &usage::TaskRow| row.id.clone();
            printer.list(&chosen.response, rows, name, || usage::tasks(rows, &layout, now))
        }
    }
}

/// Prints each row whenever it changes.
async fn follow(context: &Context, args: &TopArgs) -> Result<(), Failure> {
    let mut before = BTreeSet::new();
    let mut began = false;
    let mut reported = false;
    loop {
        match read(context, args).await {
            Ok(chosen) => {
                began = true;
                reported = false;
                before = changed(context, args, &chosen.rows, &before)?;
            }
            Err(failure) if began && is_transient(&failure) => {
                if !std::mem::replace(&mut reported, true) {
                    note(context, &format!("{}; retrying", failure.message()));
                }
            }
            Err(failure) => return Err(failure),
        }
        context.clock.sleep(TICK).await;
    }
}

/// Prints rows that are not in `before`, with a header the first time. Returns the current rows.
fn changed(
    context: &Context,
    args: &TopArgs,
    rows: &Rows,
    before: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Failure> {
    let lines = match rows {
        Rows::Nodes(rows) => lines(context, args, usage::NODES, rows, |row| row.usage.node.clone()),
        Rows::Tasks(rows) => lines(context, args, usage::TASKS, rows, |row| row.id.clone()),
    };
    let (heading, lines) = lines?;
    if let Some(heading) = heading.filter(|_| before.is_empty() && !lines.is_empty()) {
        print(&heading)?;
    }
    lines.iter().filter(|line| !before.contains(*line)).try_for_each(|line| print(line))?;
    Ok(lines.into_iter().collect())
}

/// Renders the header and one line per row.
fn lines<T: Serialize>(
    context: &Context,
    args: &TopArgs,
    columns: &[Column<T>],
    rows: &[T],
    name: impl Fn(&T) -> String,
) -> Result<(Option<String>, Vec<String>), Failure> {
    if context.names_only() {
        return Ok((None, rows.iter().map(name).collect()));
    }
    if context.json() {
        let output = context.global.output();
        let texts: Result<_, String> = rows.iter().map(|row| document(&output, row)).collect();
        return Ok((None, texts.map_err(|why| Failure::new(exit::USAGE, why))?));
    }
    let layout = context.printer.layout(&args.list);
    let text = draw(columns, rows, &layout, context.now()).map_err(|why| Failure::new(exit::USAGE, why))?;
    let mut lines = text.lines().map(str::to_owned);
    let heading = if layout.headings { lines.next() } else { None };
    Ok((heading, lines.collect()))
}
