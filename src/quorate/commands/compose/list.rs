//! `compose ps` and `compose ls`

use std::collections::BTreeSet;

use clap::{ArgAction, Args, ValueEnum as _};
use quorate_wire::api::{Job, ListTasksResponse};
use regex_lite::Regex;
use serde_json::json;

use super::containers::{self, ListFormat};
use super::deployed::{Service, Stack};
use super::no_meaning;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::{print, say};
use crate::cli::stacks;
use crate::commands::{job, task};
use crate::render::stack::container::{State, Summary};
use crate::render::stack::format::Format;
use crate::render::stack::{SERVICES, STACKS, ServiceRow, StackItem, as_project, is_one_off, status};
use crate::render::table::{Layout, draw};
use crate::render::task::Show;

const PS_EXAMPLES: &str = "\
With --format, --status or --filter, it lists containers as Docker Compose does.

Examples:
  # Show the services of this directory's stack
  quorate compose ps
  # Show where the tasks of one service run
  quorate compose -p shop ps web --tasks
  # Print each container as JSON, also the stopped ones
  quorate compose ps -a --format json
  # Name the services that have a running container
  quorate compose ps --services --status running";

const LS_EXAMPLES: &str = "\
Examples:
  # List the stacks in all namespaces
  quorate compose ls
  # Print some of them as JSON
  quorate compose ls --filter name=^shop --format json";

#[derive(Debug, Args)]
#[command(after_help = PS_EXAMPLES)]
pub(crate) struct PsArgs {
    /// Show only these services
    #[arg(value_name = "SERVICE")]
    names: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// List tasks instead of services
    #[arg(long, conflicts_with_all = ["services", "format", "statuses", "filters"])]
    tasks: bool,
    /// List tasks, including finished ones; in a list of containers, include those that do not run
    #[arg(short, long)]
    all: bool,
    /// Print only the names of the services
    #[arg(long)]
    services: bool,
    /// List containers: table, json, or a template such as '{{.Name}} {{.State}}' or 'table {{.Name}}\t{{.Ports}}'
    #[arg(long, value_parser = Format::parse)]
    format: Option<Format>,
    /// List the containers in this state; repeatable
    #[arg(long = "status", value_name = "STATE", value_enum)]
    statuses: Vec<State>,
    /// Same as --status
    #[arg(long = "filter", value_name = "status=STATE", value_parser = status_filter)]
    filters: Vec<State>,
    /// Do not shorten IDs, commands and columns
    #[arg(long)]
    no_trunc: bool,
    /// Include the services that the Compose file does not have
    #[arg(
        long,
        value_name = "BOOL",
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_value_t = true,
        default_missing_value = "true"
    )]
    orphans: bool,
}

#[derive(Debug, Args)]
#[command(after_help = LS_EXAMPLES)]
pub(crate) struct LsArgs {
    /// Has no meaning here, because stopped stacks are always listed
    #[arg(short, long)]
    all: bool,
    /// Show only the stacks whose names match a regular expression; repeat for alternatives
    #[arg(long = "filter", value_name = "name=PATTERN", value_parser = name_filter)]
    filters: Vec<Regex>,
    /// Output format of Docker Compose
    #[arg(long, value_enum)]
    format: Option<ListFormat>,
}

fn status_filter(text: &str) -> Result<State, String> {
    let state = text.strip_prefix("status=").ok_or("the only filter is status=STATE")?;
    State::from_str(state, false)
        .map_err(|_| format!("unknown state {state:?}; --help lists them under --status"))
}

fn name_filter(text: &str) -> Result<Regex, String> {
    let pattern = text.strip_prefix("name=").ok_or("the only filter is name=PATTERN")?;
    Regex::new(pattern).map_err(|error| format!("invalid regular expression: {error}"))
}

pub(super) async fn ps(context: &Context, args: PsArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.project)?;
    let mut services = stack.services(context, &args.names).await?;
    services.retain(|service| !is_one_off(&service.job) || (args.all && !args.services));
    if !args.orphans {
        let file = quorate_compose::resolve(&args.project.options(context.namespace.clone())?)?;
        services.retain(|service| file["services"].get(&service.name).is_some());
    }
    let states = [args.statuses.as_slice(), &args.filters].concat();
    if !states.is_empty() || (args.format.is_some() && !args.services) {
        show_containers(context, &services, &states, &args).await
    } else if args.services {
        services.iter().try_for_each(|service| print(&service.name))
    } else if args.tasks || args.all {
        show_tasks(context, &stack, &jobs_of(&services), args.all).await
    } else {
        show_services(context, &stack, services, &args).await
    }
}

/// Services that share a network namespace share a job.
fn jobs_of(services: &[Service]) -> Vec<Job> {
    let mut seen = BTreeSet::new();
    services.iter().map(|service| &service.job).filter(|job| seen.insert(job.name.clone())).cloned().collect()
}

async fn show_containers(
    context: &Context,
    services: &[Service],
    states: &[State],
    args: &PsArgs,
) -> Result<(), Failure> {
    let asks_for_removing = states.contains(&State::Removing);
    no_meaning::ignore(
        &context.global,
        asks_for_removing,
        "--status removing",
        "no task is ever in that state",
    );
    let mut containers = containers::of_services(context, services).await?;
    containers.retain(|container| match states {
        [] => {
            args.all
                || matches!(
                    container.state(),
                    State::Running | State::Paused | State::Restarting | State::Unknown
                )
        }
        states => states.contains(&container.state()),
    });
    if args.services {
        let names: BTreeSet<&str> = containers.iter().map(|container| container.service.as_str()).collect();
        return names.into_iter().try_for_each(print);
    }
    let rows: Vec<Summary> = containers.iter().map(|one| one.summary(args.no_trunc, context.now())).collect();
    if let Some(format) = args.format.as_ref().filter(|_| !context.names_only()) {
        return format.render(&rows).iter().try_for_each(|line| print(line));
    }
    let table = || Format::parse("table").map(|table| table.render(&rows).join("\n"));
    context.printer.list(&json!({ "containers": rows }), &rows, |row| row.task.clone(), table)
}

async fn show_tasks(context: &Context, stack: &Stack, jobs: &[Job], all: bool) -> Result<(), Failure> {
    let list = ListArgs::default();
    let mut whole = ListTasksResponse::default();
    for job in jobs {
        let job = Some(job::full_name(&stack.key(&job.name)));
        let one = task::ls::PsArgs { job, all, node: None, list: list.clone() };
        let read = task::ls::read(context, &one).await.map(|(response, _)| response);
        let response = containers::empty_if_removed(read)?;
        whole.meta = response.meta.or(whole.meta);
        whole.tasks.extend(response.tasks);
    }
    task::ls::show(context, &mut whole, if all { Show::History } else { Show::Slots }, &list)
}

async fn show_services(
    context: &Context,
    stack: &Stack,
    services: Vec<Service>,
    args: &PsArgs,
) -> Result<(), Failure> {
    let jobs = jobs_of(&services);
    let (ports, reported) =
        tokio::join!(stack.ports(context, &jobs), stacks::get(context, &stack.namespace, &stack.name));
    let reported = reported?.unwrap_or_default();
    // The status has no runs of periodic jobs.
    let derived = stacks::of_jobs(context, &jobs).pop().unwrap_or_default();
    let row = |Service { job, container, .. }: Service| {
        let mut known = reported.services.iter().chain(&derived.services);
        let service = known.find(|one| one.job == job.name && one.container == container)?;
        let ports = ports.get(&job.name).filter(|_| container.is_empty()).cloned().unwrap_or_default();
        Some(ServiceRow::new(service, ports, job))
    };
    let mut rows: Vec<ServiceRow> = services.into_iter().filter_map(row).collect();
    if context.names_only() {
        rows.dedup_by(|a, b| a.job.name == b.job.name);
    }
    let layout = context.printer.layout(&ListArgs::default());
    let layout = Layout { width: layout.width.filter(|_| !args.no_trunc), ..layout };
    let document = json!({
        "services": rows,
        "health": status::health(reported.health()),
        "conditions": reported.conditions,
    });
    let name = |row: &ServiceRow| job::full_name(&stack.key(&row.job.name));
    context.printer.list(&document, &rows, name, || match rows.as_slice() {
        [] => Ok(format!("stack {stack} has no services")),
        rows => draw(SERVICES, rows, &layout, context.now()),
    })?;
    // On standard error, because scripts count and search the rows.
    let style = context.global.style();
    let details = status::details(&reported, style);
    if !details.is_empty() && !context.json() && !context.names_only() {
        say(&format!("\n{}\n{}", status::headline(&reported, style), details.join("\n")));
    }
    Ok(())
}

pub(super) async fn ls(context: &Context, args: LsArgs) -> Result<(), Failure> {
    no_meaning::ignore(&context.global, args.all, "--all", "stopped stacks are always listed");
    let list = ListArgs::default();
    let mut rows = stacks::list(context).await?;
    rows.retain(|row| args.filters.is_empty() || args.filters.iter().any(|name| name.is_match(&row.name)));
    if args.format == Some(ListFormat::Json) && !context.names_only() {
        return print(&json!(rows.iter().map(as_project).collect::<Vec<_>>()).to_string());
    }
    let name = |row: &StackItem<'_>| format!("{}/{}", row.namespace, row.name);
    let items: Vec<_> = rows.iter().map(StackItem::from).collect();
    context.printer.list(&json!({ "stacks": items }), &items, name, || match rows.as_slice() {
        [] => Ok("no stacks".to_owned()),
        rows => draw(STACKS, rows, &context.printer.layout(&list), context.now()),
    })
}
