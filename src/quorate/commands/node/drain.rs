//! `node drain`

use std::time::Duration;

use clap::Args;
use quorate_base::time::format_duration;
use quorate_client::ClientError;
use quorate_wire::api::{DrainAction, DrainNodeRequest, DrainTask, PlanDrainRequest, PlanDrainResponse};
use quorate_wire::common::duration;

use super::edit::NodeArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::duration_arg;
use crate::cli::list::ListArgs;
use crate::cli::print::{confirm, print};
use crate::cli::wait::display::{Display, succeeded};
use crate::render::drain::{COLUMNS, frame, left, line, volume_line};
use crate::render::table::draw;
use crate::render::words::task_count;
use crate::transfer::rate;

const EXAMPLES: &str = "\
Replacements start before the old tasks stop. If a task cannot move, the command asks for confirmation.

Examples:
  # See what would move and what cannot
  quorate node drain n1 --dry-run
  # Drain a node, and stop whatever is left after ten minutes
  quorate node drain n1 --deadline 10m --message 'kernel upgrade'
  # Empty a node for good, with its data
  quorate node drain n1 --move-volumes";

const DEFAULT_DEADLINE: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    target: NodeArgs,
    /// Stop the remaining tasks after this time, replaced or not [default: 1h, or none with --move-volumes]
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
    /// Move the node's volumes to other nodes, with their tasks
    #[arg(long)]
    move_volumes: bool,
    /// Maximum bytes per second of each move, such as 10MiB [default: unlimited]
    #[arg(long, value_name = "SIZE", value_parser = rate, requires = "move_volumes")]
    limit_rate: Option<u64>,
    /// A note that quorate node ls shows
    #[arg(long, value_name = "TEXT")]
    message: Option<String>,
    /// Return without waiting; run the command again without flags to wait later
    #[arg(short, long)]
    detach: bool,
}

impl DrainArgs {
    fn limit(&self) -> Option<Duration> {
        // A large volume can take longer than any default, and its task must run meanwhile.
        let has_default = !self.no_deadline && !self.move_volumes;
        let given = if self.force { Some(Duration::ZERO) } else { self.deadline };
        given.or(has_default.then_some(DEFAULT_DEADLINE))
    }
}

pub(super) async fn run(context: &Context, args: DrainArgs) -> Result<(), Failure> {
    let node = &args.target.node;
    let wanted = PlanDrainRequest {
        ignore_global: args.ignore_global,
        move_volumes: args.move_volumes,
        ..plan_request(context, node)
    };
    let plan = context.client.plan_drain(wanted).await?;
    let structured = context.json() || context.names_only();
    if !structured && !plan.tasks.is_empty() {
        let layout = context.printer.layout(&ListArgs::default());
        print(
            &draw(COLUMNS, &plan.tasks, &layout, context.now())
                .map_err(|why| Failure::new(exit::USAGE, why))?,
        )?;
    }
    if !structured && !plan.volumes.is_empty() {
        print(&Vec::from_iter(plan.volumes.iter().map(volume_line)).join("\n"))?;
    }
    let draining = plan.node.as_ref().is_some_and(|node| node.drain.is_some());
    let has_settings = args.deadline.is_some()
        || args.no_deadline
        || args.force
        || args.ignore_global
        || args.move_volumes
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
        Ok(()) = tokio::signal::ctrl_c() => Err(unfinished(exit::INTERRUPTED, node, &[])),
    }
}

fn plan_request(context: &Context, node: &str) -> PlanDrainRequest {
    PlanDrainRequest { name: node.to_owned(), read: context.read(), ..PlanDrainRequest::default() }
}

async fn start(context: &Context, args: &DrainArgs, plan: &PlanDrainResponse) -> Result<(), Failure> {
    let limit = args.limit();
    let when =
        limit.map(
            |limit| if limit.is_zero() { "now".to_owned() } else { format!("in {}", format_duration(limit)) },
        );
    let blocked = plan.tasks.iter().filter(|task| task.action() == DrainAction::Blocked).count();
    if let Some(when) = when.as_ref().filter(|_| blocked > 0 && !args.target.dry_run) {
        confirm(
            &context.global,
            &format!("{} cannot move and will be stopped {when}. Drain anyway?", task_count(blocked)),
        )?;
    }
    let request = DrainNodeRequest {
        name: args.target.node.clone(),
        cancel: false,
        deadline: limit.map(duration),
        ignore_global: args.ignore_global,
        move_volumes: args.move_volumes,
        move_limit_rate: args.limit_rate.unwrap_or(0),
        message: args.message.clone().unwrap_or_default(),
        request_id: context.request_id(1)?,
        validate_only: args.target.dry_run,
    };
    let response = context.client.drain_node(request).await?;
    context.observe(response.meta.as_ref());
    if args.target.dry_run {
        return args.target.report(context, plan, "drained", 0);
    }
    let what =
        when.map_or_else(|| "draining, no deadline".to_owned(), |when| format!("draining, deadline {when}"));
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
    let mut volumes = Vec::new();
    let mut waits: Vec<String> = Vec::new();
    while context.clock.monotonic().since(counted_from) < context.wait_timeout() {
        context.clock.sleep(POLL_INTERVAL).await;
        let plan = match context.client.plan_drain(plan_request(context, node)).await {
            Ok(plan) => plan,
            Err(ClientError::Deadline { .. } | ClientError::Unreachable { .. }) => continue,
            Err(error) => return Err(error.into()),
        };
        let Some(drain) = plan.node.and_then(|node| node.drain) else {
            return Err(Failure::new(
                exit::ERROR,
                format!("the drain of node {node} was cancelled while waiting"),
            ));
        };
        let now = context.clock.monotonic();
        let before = std::mem::replace(&mut remaining, leaving(plan.tasks));
        for task in before.iter().filter(|task| remaining.iter().all(|other| other.task != task.task)) {
            display.note(context, &left(task));
        }
        for wait in &plan.waits {
            if drain.complete {
                display.note(context, &format!("warning: {wait}"));
            } else if !waits.contains(wait) {
                display.note(context, &format!("waiting: {wait}"));
            }
        }
        waits = plan.waits;
        let volumes_before = std::mem::replace(&mut volumes, plan.volumes);
        if !display.frame(context, frame(node, &remaining, &volumes, total, now.since(start))) {
            for volume in volumes.iter().filter(|volume| !volumes_before.contains(volume)) {
                display.note(context, &volume_line(volume));
            }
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
    Err(unfinished(exit::UNAVAILABLE, node, &remaining))
}

fn unfinished(exit: u8, node: &str, remaining: &[DrainTask]) -> Failure {
    let failure = Failure::new(exit, format!("stopped waiting; the drain of node {node} continues"))
        .hint(format!("quorate node drain {node}      resume waiting"))
        .hint(format!("quorate node undrain {node}    cancel the drain"));
    remaining.iter().take(3).map(line).fold(failure, Failure::detail)
}
