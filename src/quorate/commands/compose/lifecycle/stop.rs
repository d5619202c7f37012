//! `compose stop`

use clap::Args;
use quorate_wire::api::lifecycle::{is_stopped, needs_stop, stop_waves};
use quorate_wire::api::{DeleteJobRequest, Job, Task};
use quorate_wire::status::Reason;

use super::Verb;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::display::Display;
use crate::cli::wait::has_reason;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::progress::until;
use crate::commands::compose::selection::Selection;
use crate::commands::compose::shutdown::ShutdownArgs;
use crate::commands::job::warn;
use crate::render::stack::service_name;
use crate::render::task;

const EXAMPLES: &str = "\
Stops each service before those that it depends on. Volumes, replica counts and the deployed version stay.

Examples:
  # Stop the stack of this directory
  quorate compose stop
  # Give one service two seconds to stop
  quorate compose stop -t 2 worker";

const STOP: Verb = Verb { infinitive: "stop", past: "stopped" };

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StopArgs {
    /// Stop only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    #[command(flatten)]
    pub(super) shutdown: ShutdownArgs,
}

pub(super) async fn run(context: &Context, args: StopArgs) -> Result<(), Failure> {
    let selection = Selection::of(context, &args.change.project, &args.services).await?;
    let Selection { stack, all, chosen, .. } = &selection;
    let running = || chosen.iter().filter(|job| needs_stop(job));
    args.shutdown.warn_if_too_long(&context.global, running());
    if args.services.is_empty() {
        warn_of_others(context, &selection);
    }
    if !args.change.dry_run {
        in_order(context, stack, &stop_waves(all, chosen), args.shutdown).await?;
    }
    STOP.report(context, stack, args.change.dry_run, running())
}

/// Without names, the user may expect the whole stack to stop.
pub(super) fn warn_of_others(context: &Context, selection: &Selection) {
    for job in selection.others().filter(|job| !is_stopped(job)) {
        let service = service_name(job);
        let why = "it is not in the file, or its profile is off";
        warn(&context.global, &format!("service {service} keeps running, because {why}"));
    }
}

/// Stops each wave, and waits for it before the next.
pub(crate) async fn in_order(
    context: &Context,
    stack: &Stack,
    waves: &[Vec<&Job>],
    shutdown: ShutdownArgs,
) -> Result<(), Failure> {
    let mut lost = Vec::new();
    for wave in waves {
        for job in wave {
            request(context, stack, job, false).await?;
        }
        lost.extend(await_end(context, stack, wave, shutdown).await?);
    }
    confirm(&lost)
}

/// Marks a job as stopped, so that nothing restarts or replaces its containers.
pub(super) async fn request(
    context: &Context,
    stack: &Stack,
    job: &Job,
    validate_only: bool,
) -> Result<(), Failure> {
    if !needs_stop(job) {
        return Ok(());
    }
    let namespace = stack.namespace.clone();
    let request = DeleteJobRequest { namespace, name: job.name.clone(), validate_only, ..Default::default() };
    match Box::pin(context.client.delete_job(request)).await {
        Ok(response) => context.observe(response.meta.as_ref()),
        Err(error) if has_reason(&error, Reason::JobNotFound) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Waits until the tasks of stopped jobs have ended. Returns those that cannot be seen to, because their node is down.
pub(super) async fn await_end(
    context: &Context,
    stack: &Stack,
    jobs: &[&Job],
    shutdown: ShutdownArgs,
) -> Result<Vec<Task>, Failure> {
    let names: Vec<String> = jobs.iter().map(|job| job.name.clone()).collect();
    let services = jobs.iter().map(|job| service_name(job)).collect::<Vec<_>>().join(", ");
    let mut display = Display::new(context);
    display.line(context, format!("stopping {services}"));
    let what = format!("{services} to stop");
    let wait = until(context, Some(context.wait_timeout()), &what, async || {
        let mut remaining = Vec::new();
        for name in &names {
            remaining.extend(stack.tasks(context, name, false).await?);
        }
        Ok(remaining.iter().all(|task| task.node_down).then_some(remaining))
    });
    let lost = shutdown.enforce(context, stack, &names, Box::pin(wait)).await;
    display.frame(context, Vec::new());
    lost
}

/// Fails if a container may still run on a node that is only cut off.
pub(super) fn confirm(lost: &[Task]) -> Result<(), Failure> {
    if lost.is_empty() {
        return Ok(());
    }
    let failure = Failure::new(exit::UNAVAILABLE, "not every container is known to have stopped");
    Err(lost.iter().fold(failure, |failure, one| {
        failure.detail(format!("{} stops when node {} returns", task::name(one), one.node))
    }))
}
