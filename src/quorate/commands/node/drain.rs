//! `node drain`

use std::time::Duration;

use clap::Args;
use quorate_base::time::format_duration;
use quorate_client::ClientError;
use quorate_wire::api::{DrainAction, DrainNodeRequest, DrainTask, PlanDrainRequest, PlanDrainResponse};
use quorate_wire::common::duration;

use super::edit::NodeArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::duration_arg;
use crate::cli::list::ListArgs;
use crate::cli::print::{confirm, print};
use crate::cli::wait::display::{Display, succeeded};
use crate::cli::wait::{INTERRUPTED, TIMED_OUT};
use crate::render::drain::{COLUMNS, frame, left, line};
use crate::render::table::draw;
use crate::render::words::task_count;

const EXAMPLES: &str = "\
Replacements start before the old tasks stop. If a task cannot move, the command asks for confirmation.

Examples:
  # See what would move and what cannot
  quorate node drain n1 --dry-run
  # Drain a node, and stop whatever is left after ten minutes
  quorate node drain n1 --deadline 10m --message 'kernel upgrade'";

const DEFAULT_DEADLINE: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    target: NodeArgs,
    /// Stop the remaining tasks after this time, replaced or not [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = duration_arg, group = "limit")]
    deadline: Option<Duration>,
    /// Never stop a task that cannot move
    #[arg(long, group = "limit")]
    no_deadline: bool,
    /// Stop all tasks at once, without waiting for replacements
    #[arg(long, group = "limit")]
    force: bool,
    /// Leave the tasks of global jobs running
    #[arg(long)]
    ignore_global: bool,
    /// A note that quorate node ls shows
    #[arg(long, value_name = "TEXT")]
    message: Option<String>,
    /// Return without waiting; run the command again without flags to wait later
    #[arg(short, long)]
    detach: bool,
}

pub(super) async fn run(context: &Context, args: DrainArgs) -> Result<(), Failure> {
    let node = &args.target.node;
    let plan = read_plan(context, node, args.ignore_global).await?;
    let structured = context.json() || context.names_only();
    if !structured && !plan.tasks.is_empty() {
        let layout = context.printer.layout(&ListArgs::default());
        print(&draw(COLUMNS, &plan.tasks, &layout, context.now()).map_err(|why| Failure::new(2, why))?)?;
    }
    let draining = plan.node.as_ref().is_some_and(|node| node.drain.is_some());
    let has_settings = args.deadline.is_some()
        || args.no_deadline
        || args.force
        || args.ignore_global
        || args.message.is_some();
    if draining && !has_settings {
        context.written(&plan, node, || format!("node {node}: its drain has already started"))?;
    } else {
        Box::pin(start(context, &args, &plan)).await?;
    }
    if args.detach || args.target.dry_run {
        return Ok(());
    }
    tokio::select! {
        end = Box::pin(follow(context, node, leaving(plan.tasks))) => end,
        Ok(()) = tokio::signal::ctrl_c() => Err(unfinished(INTERRUPTED, node, &[])),
    }
}

async fn read_plan(
    context: &Context,
    node: &str,
    ignore_global: bool,
) -> Result<PlanDrainResponse, ClientError> {
    context
        .client
        .plan_drain(PlanDrainRequest { name: node.to_owned(), ignore_global, read: context.read() })
        .await
}

async fn start(context: &Context, args: &DrainArgs, plan: &PlanDrainResponse) -> Result<(), Failure> {
    let limit = if args.force { Duration::ZERO } else { args.deadline.unwrap_or(DEFAULT_DEADLINE) };
    let when = if limit.is_zero() { "now".to_owned() } else { format!("in {}", format_duration(limit)) };
    let blocked = plan.tasks.iter().filter(|task| task.action() == DrainAction::Blocked).count();
    if blocked > 0 && !args.no_deadline && !args.target.dry_run {
        confirm(
            &context.global,
            &format!("{} cannot move and will be stopped {when}. Drain anyway?", task_count(blocked)),
        )?;
    }
    let request = DrainNodeRequest {
        name: args.target.node.clone(),
        cancel: false,
        deadline: (!args.no_deadline).then(|| duration(limit)),
        ignore_global: args.ignore_global,
        message: args.message.clone().unwrap_or_default(),
        request_id: context.request_id(1)?,
        validate_only: args.target.dry_run,
    };
    let response = context.client.drain_node(request).await?;
    context.observe(response.meta.as_ref());
    if args.target.dry_run {
        return args.target.report(context, plan, "drained", 0);
    }
    let what = if args.no_deadline {
        "draining, no deadline".to_owned()
    } else {
        format!("draining, deadline {when}")
    };
    args.target.report(context, &response, &what, response.revision)
}

fn leaving(mut tasks: Vec<DrainTask>) -> Vec<DrainTask> {
    tasks.retain(|task| task.action() != DrainAction::Keep);
    tasks
}

/// Shows the progress of each task until the drain is complete. Without `--timeout`, gives up only if no manager responds.
async fn follow(context: &Context, node: &str, mut remaining: Vec<DrainTask>) -> Result<(), Failure> {
    let start = context.clock.monotonic();
    let total = remaining.len();
    let mut display = Display::new(context);
    let mut counted_from = start;
    while context.clock.monotonic().since(counted_from) < context.wait_timeout() {
        context.clock.sleep(POLL_INTERVAL).await;
        let plan = match read_plan(context, node, false).await {
            Ok(plan) => plan,
            Err(ClientError::Deadline { .. } | ClientError::Unreachable { .. }) => continue,
            Err(error) => return Err(error.into()),
        };
        let Some(drain) = plan.node.and_then(|node| node.drain) else {
            return Err(Failure::new(1, format!("the drain of node {node} was cancelled while waiting")));
        };
        let now = context.clock.monotonic();
        let before = std::mem::replace(&mut remaining, leaving(plan.tasks));
        for task in before.iter().filter(|task| remaining.iter().all(|other| other.task != task.task)) {
            display.note(context, &left(task));
        }
        if !display.frame(context, frame(node, &remaining, total, now.since(start))) {
            for task in remaining.iter().filter(|task| !before.contains(task)) {
                display.note(context, &line(task));
            }
        }
        if drain.complete {
            succeeded(context, &format!("node {node}: drained after {:.1}s", now.since(start).as_secs_f64()));
            return Ok(());
        }
        if context.global.timeout.is_none() {
            counted_from = now;
        }
    }
    Err(unfinished(TIMED_OUT, node, &remaining))
}

fn unfinished(exit: u8, node: &str, remaining: &[DrainTask]) -> Failure {
    let failure = Failure::new(exit, format!("stopped waiting; the drain of node {node} continues"))
        .hint(format!("quorate node drain {node}      resume waiting"))
        .hint(format!("quorate node undrain {node}    cancel the drain"));
    remaining.iter().take(3).map(line).fold(failure, Failure::detail)
}
