//! `task ls` and its shortcut `ps`

use std::collections::BTreeSet;

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::change::Object;
use quorate_wire::api::{ListTasksRequest, ListTasksResponse, ObjectKind, Task, WatchRequest};

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::say;
use crate::cli::watch::redraw::clear;
use crate::cli::{complete, pages, watch};
use crate::commands::job::get_request;
use crate::render;
use crate::render::task::Show;

const EXAMPLES: &str = "\
Examples:
  # List all active tasks
  quorate ps
  # Include the finished tasks of a job
  quorate ps web -a
  # Find failures on one node
  quorate ps --filter state=failed --node n3 -o wide";

/// How many jobs a listing asks for their deferred replicas. `job ls` counts those of all jobs.
const MAX_DEFERRED_JOBS: usize = 50;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PsArgs {
    /// Show only this job, as NAME or NAMESPACE/NAME
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    pub(crate) job: Option<String>,
    /// Include finished tasks
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Show only tasks on this node
    #[arg(long, value_name = "NAME", add = ArgValueCandidates::new(complete::nodes))]
    pub(crate) node: Option<String>,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

pub(crate) async fn run(context: &Context, args: PsArgs) -> Result<(), Failure> {
    if args.list.watch {
        return watch_list(context, args).await;
    }
    let (mut response, show) = read(context, &args).await?;
    let idle = response.tasks.iter().all(render::task::is_ended) && !context.json() && !context.names_only();
    let waiting = jobs_with_unplaced_tasks(&response.tasks);
    self::show(context, &mut response, show, &args.list)?;
    report_deferred(context, waiting).await?;
    // A job that waits for its dependencies has no task that could show the reason.
    if let Some(job) = args.job.as_deref().filter(|_| idle)
        && let Ok(found) = context.client.get_job(get_request(context, context.job(job)?)).await
    {
        let found = found.job.unwrap_or_default();
        for dependency in found.waiting_for {
            say(&format!("waiting for {dependency}"));
        }
        if found.template.is_some() {
            say(&format!("its tasks belong to its runs: quorate job runs {job}"));
        }
    }
    Ok(())
}

/// The namespace and name of each job that has a task which fits on no node.
fn jobs_with_unplaced_tasks(tasks: &[Task]) -> BTreeSet<(String, String)> {
    let unplaced = tasks.iter().filter(|task| task.placement_failure.is_some());
    unplaced.map(|task| (task.namespace.clone(), task.job.clone())).collect()
}

/// Names the replicas that have no row, because one pending task stands for them.
async fn report_deferred(context: &Context, jobs: BTreeSet<(String, String)>) -> Result<(), Failure> {
    if context.json() || context.names_only() {
        return Ok(());
    }
    for (namespace, name) in jobs.into_iter().take(MAX_DEFERRED_JOBS) {
        let key = format!("{namespace}/{name}");
        // The job may be gone by now, or the caller may only read its tasks.
        let Ok(found) = context.client.get_job(get_request(context, context.job(&key)?)).await else {
            continue;
        };
        match found.job.and_then(|job| job.counts).map_or(0, |counts| counts.deferred) {
            0 => {}
            1 => say(&format!("1 more replica of {key} is pending for the same reason")),
            count => say(&format!("{count} more replicas of {key} are pending for the same reason")),
        }
    }
    Ok(())
}

/// Fetches the tasks selected by the flags.
pub(crate) async fn read(context: &Context, args: &PsArgs) -> Result<(ListTasksResponse, Show), Failure> {
    let (request, show) = build_request(context, args)?;
    let mut response = pages::tasks(context, request.clone()).await?;
    if show != Show::History && !context.json() && !context.names_only() {
        context.observe(response.meta.as_ref());
        let request = ListTasksRequest { read: context.read(), ..request };
        response.tasks = with_history(context, request, response.tasks, show).await?;
    }
    Ok((response, show))
}

/// Builds the list request and display mode from the flags.
pub(crate) fn build_request(context: &Context, args: &PsArgs) -> Result<(ListTasksRequest, Show), Failure> {
    // A state filter may select finished tasks.
    let by_state =
        args.list.filters.iter().any(|filter| matches!(filter.key.as_str(), "state" | "status" | "last"));
    let all = args.all || by_state;
    let show = match (&args.job, all) {
        (_, true) => Show::History,
        // A slot's last task may be on another node.
        (Some(_), false) if args.node.is_none() => Show::Slots,
        (_, false) => Show::Live,
    };
    let job = args.job.as_deref().map(|text| context.job(text)).transpose()?;
    let (namespace, job) = match job {
        Some(key) => (key.namespace, key.name),
        None => (context.listed_namespace(), String::new()),
    };
    let request = ListTasksRequest {
        namespace,
        job,
        node: args.node.clone().unwrap_or_default(),
        include_ended: all,
        selector: args.list.selector.clone().unwrap_or_default(),
        read: context.read(),
        ..ListTasksRequest::default()
    };
    Ok((request, show))
}

/// Prints tasks. Structured output keeps the response order unless `--sort-by` is given.
pub(crate) fn show(
    context: &Context,
    response: &mut ListTasksResponse,
    show: Show,
    args: &ListArgs,
) -> Result<(), Failure> {
    let printer = &context.printer;
    let tasks = std::mem::take(&mut response.tasks);
    let mut rows = if context.json() || context.names_only() {
        render::task::plain_rows(tasks)
    } else {
        render::task::rows(&tasks, show, printer.now())
    };
    printer.choose(render::task::COLUMNS, &mut rows, args)?;
    if context.json() {
        response.tasks = rows.into_iter().map(|row| row.task).collect();
        return printer.list(response, &response.tasks, |task| task.id.clone(), || Ok(String::new()));
    }
    let names: Vec<&str> = rows.iter().map(|row| row.task.id.as_str()).collect();
    let table = || render::task::table(&rows, &printer.layout(args), printer.now());
    printer.list(&(), &names, |name| (*name).to_owned(), table)
}

/// Adds finished tasks when they explain why a slot is not running.
pub(crate) async fn with_history(
    context: &Context,
    request: ListTasksRequest,
    tasks: Vec<Task>,
    show: Show,
) -> Result<Vec<Task>, Failure> {
    if show != Show::Slots && !render::task::want_history(&tasks) {
        return Ok(tasks);
    }
    // The previous task may have run on another node.
    let request = ListTasksRequest { include_ended: true, node: String::new(), ..request };
    let mut all = pages::tasks(context, request).await?.tasks;
    let wanted: BTreeSet<&str> = tasks.iter().map(|task| task.id.as_str()).collect();
    all.retain(|task| render::task::is_ended(task) || wanted.contains(task.id.as_str()));
    Ok(all)
}

/// `ps -w`
async fn watch_list(context: &Context, args: PsArgs) -> Result<(), Failure> {
    let ListTasksRequest { namespace, job, node, .. } = build_request(context, &args)?.0;
    let request =
        WatchRequest { namespace, job, node, ..watch::list_request(context, ObjectKind::Task, &args.list) };
    let wanted = |object: &Object| match object {
        Object::Task(task) => {
            let row = render::task::plain_rows(vec![task.clone()]).swap_remove(0);
            watch::matches_filters(context, render::task::COLUMNS, row, &args.list)
        }
        _ => Ok(false),
    };
    watch::list(context, request, wanted, async || {
        let (mut response, show) = read(context, &args).await?;
        clear()?;
        let waiting = jobs_with_unplaced_tasks(&response.tasks);
        self::show(context, &mut response, show, &args.list)?;
        report_deferred(context, waiting).await
    })
    .await
}
