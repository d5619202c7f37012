//! `rebalance`

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, Subcommand};
use clap_complete::ArgValueCandidates;
use quorate_client::ClientError;
use quorate_wire::api::{
    ControlRebalanceRequest, ControlRebalanceResponse, ListRebalancesRequest, ListRebalancesResponse,
    PlanRebalanceRequest, PlanRebalanceResponse, Rebalance, RebalanceStatus,
};

use crate::cli::complete;
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::cli::wait::display::{Display, succeeded};
use crate::render::scheduling::{MOVES, REBALANCES, job, progress, slot};
use crate::render::table::draw;
use crate::render::words::{job_name, task_count};

const PLAN_EXAMPLES: &str = "\
Examples:
  # See what would move onto a new node
  quorate rebalance plan";

const START_EXAMPLES: &str = "\
Each replacement is ready before its old task stops. Tasks with local data never move.

Examples:
  # Rebalance all services, and wait
  quorate rebalance start
  # Rebalance one service in the background
  quorate rebalance start web -d";

const STATUS_EXAMPLES: &str = "\
Examples:
  # See what is moving, and why a rebalance failed
  quorate rebalance status";

const CANCEL_EXAMPLES: &str = "\
Examples:
  # Keep the remaining tasks where they are
  quorate rebalance cancel web";

const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug, Subcommand)]
pub(crate) enum RebalanceCommand {
    /// Suggest moves; changes nothing
    #[command(after_help = PLAN_EXAMPLES)]
    Plan {
        #[command(flatten)]
        scope: Scope,
        /// Exit with 10 if any task would move
        #[arg(long)]
        exit_code: bool,
    },
    /// Move tasks until the services are balanced
    #[command(after_help = START_EXAMPLES)]
    Start {
        #[command(flatten)]
        scope: Scope,
        /// Only show the plan
        #[arg(long)]
        dry_run: bool,
        /// Return without waiting; run the command again to wait later
        #[arg(short, long)]
        detach: bool,
    },
    /// Show the latest rebalance of each service
    #[command(alias = "ls", after_help = STATUS_EXAMPLES)]
    Status(Scope),
    /// Stop moving tasks
    #[command(after_help = CANCEL_EXAMPLES)]
    Cancel(Scope),
}

#[derive(Debug, Args)]
pub(crate) struct Scope {
    /// Only this job, as NAME or NAMESPACE/NAME [default: all services]
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    job: Option<String>,
}

impl Scope {
    fn resolve(&self, context: &Context) -> Result<JobKey, Failure> {
        let all = || Ok(JobKey { namespace: context.listed_namespace(), name: String::new() });
        self.job.as_deref().map_or_else(all, |job| context.job(job))
    }
}

pub(super) async fn run(context: &Context, command: RebalanceCommand) -> Result<(), Failure> {
    match command {
        RebalanceCommand::Plan { scope, exit_code } => {
            Box::pin(suggest(context, &scope.resolve(context)?, exit_code)).await
        }
        RebalanceCommand::Start { scope, dry_run: true, .. } => {
            Box::pin(suggest(context, &scope.resolve(context)?, false)).await
        }
        RebalanceCommand::Start { scope, detach, .. } => {
            Box::pin(start(context, &scope.resolve(context)?, detach)).await
        }
        RebalanceCommand::Status(scope) => {
            let response = list(context, &scope.resolve(context)?).await?;
            let layout = context.printer.layout(&ListArgs::default());
            context.printer.list(&response, &response.rebalances, job, || match &response.rebalances[..] {
                [] => Ok("No rebalance has run.".to_owned()),
                rows => draw(REBALANCES, rows, &layout, context.now()),
            })
        }
        RebalanceCommand::Cancel(scope) => {
            let key = scope.resolve(context)?;
            let response = control(context, &key, true).await?;
            context.written(&response, &key.name, || match response.jobs {
                0 => "No rebalance is running.".to_owned(),
                count => format!("Cancelled the rebalance of {}.", job_count(count)),
            })
        }
    }
}

fn job_count(count: u32) -> String {
    format!("{count} {}", if count == 1 { "job" } else { "jobs" })
}

async fn plan(context: &Context, key: &JobKey) -> Result<PlanRebalanceResponse, ClientError> {
    let request = PlanRebalanceRequest {
        namespace: key.namespace.clone(),
        job: key.name.clone(),
        read: context.read(),
    };
    Box::pin(context.client.plan_rebalance(request)).await
}

async fn list(context: &Context, key: &JobKey) -> Result<ListRebalancesResponse, ClientError> {
    let request = ListRebalancesRequest {
        namespace: key.namespace.clone(),
        job: key.name.clone(),
        read: context.read(),
    };
    Box::pin(context.client.list_rebalances(request)).await
}

async fn control(context: &Context, key: &JobKey, cancel: bool) -> Result<ControlRebalanceResponse, Failure> {
    let namespace = key.namespace.clone();
    let job = key.name.clone();
    let request_id = context.request_id(1)?;
    let request = ControlRebalanceRequest { namespace, job, cancel, request_id, validate_only: false };
    let response = Box::pin(context.client.control_rebalance(request)).await?;
    context.observe(response.meta.as_ref());
    Ok(response)
}

/// The moves and the skipped jobs, followed by `conclusion`.
fn plan_text(context: &Context, plan: &PlanRebalanceResponse, conclusion: String) -> Result<String, String> {
    let mut lines = Vec::new();
    if !plan.moves.is_empty() {
        let layout = context.printer.layout(&ListArgs::default());
        lines.extend([draw(MOVES, &plan.moves, &layout, context.now())?, String::new()]);
    }
    lines.extend(
        plan.skipped
            .iter()
            .map(|one| format!("Skipped {}: {}.", job_name(&one.namespace, &one.job), one.reason)),
    );
    lines.extend(
        plan.truncated.then(|| "The search stopped at its limit, so more tasks may move.".to_owned()),
    );
    lines.push(conclusion);
    Ok(lines.join("\n"))
}

async fn suggest(context: &Context, key: &JobKey, exit_code: bool) -> Result<(), Failure> {
    let plan = plan(context, key).await?;
    let scope = match (key.namespace.as_str(), key.name.as_str()) {
        ("", _) => String::new(),
        (namespace, "") => format!(" -n {namespace}"),
        (namespace, name) => format!(" {}", job_name(namespace, name)),
    };
    let conclusion = match plan.moves.len() {
        0 => "Nothing to move.".to_owned(),
        count => format!("{} would move. To apply: quorate rebalance start{scope}", task_count(count)),
    };
    context.printer.list(&plan, &plan.moves, slot, || plan_text(context, &plan, conclusion))?;
    if exit_code && !plan.moves.is_empty() { Err(Failure::silent(exit::PLAN_CHANGES)) } else { Ok(()) }
}

async fn start(context: &Context, key: &JobKey, detach: bool) -> Result<(), Failure> {
    let plan = plan(context, key).await?;
    let response = control(context, key, false).await?;
    let conclusion = match response.jobs {
        0 if plan.skipped.is_empty() => "Nothing to move.".to_owned(),
        0 => "No rebalance started.".to_owned(),
        count => format!("Rebalancing {}.", job_count(count)),
    };
    let text = plan_text(context, &plan, conclusion).map_err(|why| Failure::new(exit::USAGE, why))?;
    if context.names_only() {
        plan.moves.iter().try_for_each(|one| print(&slot(one)))?;
    } else {
        context.written(&response, &key.name, || text)?;
    }
    if detach {
        return Ok(());
    }
    tokio::select! {
        end = Box::pin(follow(context, key, response.revision)) => end,
        Ok(()) = tokio::signal::ctrl_c() => Err(unfinished(exit::INTERRUPTED)),
    }
}

/// Waits for the rebalances that were running at `revision`. Without `--timeout`, gives up only if no manager responds.
async fn follow(context: &Context, key: &JobKey, revision: u64) -> Result<(), Failure> {
    let start = context.clock.monotonic();
    let mut display = Display::new(context);
    let mut shown = BTreeSet::new();
    let mut counted_from = start;
    while context.clock.monotonic().since(counted_from) < context.wait_timeout() {
        context.clock.sleep(POLL_INTERVAL).await;
        let all = match list(context, key).await {
            Ok(response) => response.rebalances,
            Err(ClientError::Deadline { .. } | ClientError::Unreachable { .. }) => continue,
            Err(error) => return Err(error.into()),
        };
        let (running, mut ended): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|one| one.status() == RebalanceStatus::Running);
        if running.is_empty() {
            ended.retain(|one| one.revision >= revision);
            return conclude(context, &ended, context.clock.monotonic().since(start));
        }
        let lines: BTreeSet<String> = running.iter().flat_map(progress).collect();
        lines.difference(&shown).for_each(|line| display.note(context, line));
        shown = lines;
        if context.global.timeout.is_none() {
            counted_from = context.clock.monotonic();
        }
    }
    Err(unfinished(exit::UNAVAILABLE))
}

fn conclude(context: &Context, ended: &[Rebalance], elapsed: Duration) -> Result<(), Failure> {
    let moved = task_count(ended.iter().map(|one| one.moved as usize).sum());
    let any = |status| ended.iter().any(|one| one.status() == status);
    let failure = if any(RebalanceStatus::Failed) {
        Failure::new(
            exit::FAILED,
            format!("a rebalance failed after moving {moved}; the rest stay where they are"),
        )
    } else if any(RebalanceStatus::Cancelled) {
        Failure::new(exit::ERROR, format!("a rebalance was cancelled after moving {moved}"))
    } else {
        if !ended.is_empty() {
            succeeded(context, &format!("moved {moved} in {:.1}s", elapsed.as_secs_f64()));
        }
        return Ok(());
    };
    Err(ended.iter().flat_map(progress).fold(failure, Failure::detail))
}

fn unfinished(exit: u8) -> Failure {
    Failure::new(exit, "stopped waiting; the rebalance continues")
        .hint("quorate rebalance status    show its progress")
        .hint("quorate rebalance cancel    stop moving tasks")
}
