//! `compose restart`

use clap::Args;
use futures::future::join_all;
use quorate_wire::api::lifecycle::{self, Restart, Start, is_live, restart_progress, stop_waves};
use quorate_wire::api::{GetTaskRequest, Job, RestartTaskRequest, Task};

use super::Verb;
use super::start::{Starting, stopped_dependencies, warn_of_failed_update};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::display::succeeded;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::no_meaning;
use crate::commands::compose::progress::until;
use crate::commands::compose::selection::Selection;
use crate::commands::compose::shutdown::ShutdownArgs;
use crate::render::task;

const EXAMPLES: &str = "\
Restarts each container in place, so its files stay, and waits until it is as healthy as before. A replica that fails
ends the command, which spares the others. Stopped services are started. Changes to the file need up.

Examples:
  # Restart one service
  quorate compose restart web";

const RESTART: Verb = Verb { infinitive: "restart", past: "restarted" };

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RestartArgs {
    /// Restart only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Leave out the services that depend on them with restart: true
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    pub(super) shutdown: ShutdownArgs,
}

pub(super) async fn run(context: &Context, args: RestartArgs) -> Result<(), Failure> {
    let why = "the node restarts the container, and gives it its stop_grace_period";
    no_meaning::ignore(&context.global, args.shutdown.grace.is_some(), "a shutdown timeout", why);
    let mut selection = Selection::of(context, &args.change.project, &args.services).await?;
    if !args.no_deps {
        selection.add_restarting_dependents();
    }
    let Selection { stack, all, chosen, .. } = &selection;
    // A stopped service would wait for its stopped dependencies for ever. One that runs does not.
    let down: Vec<Job> = chosen.iter().filter(|job| is_down(job)).cloned().collect();
    let mut jobs = stopped_dependencies(all, &down);
    jobs.retain(|job| !selection.has(job));
    jobs.extend(chosen.iter().cloned());
    let waves = stop_waves(all, &jobs);
    for wave in waves.iter().rev().filter(|_| !args.change.dry_run) {
        let outcomes = join_all(wave.iter().map(|job| Box::pin(restart(context, stack, job)))).await;
        let failures = outcomes.into_iter().filter_map(Result::err).collect();
        Failure::of_all(failures).map_or(Ok(()), Err)?;
    }
    RESTART.report(context, stack, args.change.dry_run, waves.into_iter().rev().flatten())
}

/// Whether the job has replicas that need a start instead of a restart.
fn is_down(job: &Job) -> bool {
    lifecycle::start(job, &[]) != Start::Nothing
}

async fn restart(context: &Context, stack: &Stack, job: &Job) -> Result<(), Failure> {
    let start = async || {
        let starting = Starting::request(context, stack, std::slice::from_ref(job)).await?;
        starting.wait(context, stack, false).await
    };
    if matches!(lifecycle::start(job, &[]), Start::Resume(_) | Start::Rerun) {
        return start().await;
    }
    // Before the start below, whose new tasks need no restart.
    let mut tasks = stack.tasks(context, &job.name, false).await?;
    tasks.retain(|task| is_live(task) && !task.node.is_empty());
    if is_down(job) {
        start().await?;
    } else {
        warn_of_failed_update(context, job);
    }
    let wants_tasks = job.counts.is_some_and(|counts| counts.desired > 0);
    if tasks.is_empty() && wants_tasks && !is_down(job) {
        let failure = Failure::new(exit::FAILED, format!("job {} has no container to restart yet", job.name));
        return Err(failure.hint("quorate compose ps    see what it waits for"));
    }
    // Replicas that serve go last, so that a failure of the others spares them.
    tasks.sort_by_key(|task| task.ready);
    for task in &tasks {
        restart_in_place(context, &task.id).await?;
    }
    Ok(())
}

async fn restart_in_place(context: &Context, id: &str) -> Result<(), Failure> {
    let read = async || -> Result<Task, Failure> {
        let request = GetTaskRequest { id: id.to_owned(), read: context.read() };
        Ok(context.client.get_task(request).await?.task.unwrap_or_default())
    };
    let before = read().await?;
    let name = task::name(&before);
    let failed = |now: &Task, why: &str| {
        Failure::new(exit::FAILED, format!("{name} did not restart: {why}"))
            .detail(task::summary(now, context.now()))
            .hint(format!("quorate logs {id}    show its output"))
    };
    // A node that returns would otherwise restart the container at a time that nobody expects.
    if let Restart::Failed(why) = restart_progress(&before, &before) {
        return Err(failed(&before, why));
    }
    let request = RestartTaskRequest { id: id.to_owned(), ..Default::default() };
    context.observe(context.client.restart_task(request).await?.meta.as_ref());
    until(context, Some(context.wait_timeout()), &format!("{name} to restart"), async || {
        let now = read().await?;
        match restart_progress(&before, &now) {
            Restart::Pending => Ok(None),
            Restart::Done => Ok(Some(())),
            Restart::Failed(why) => Err(failed(&now, why)),
        }
    })
    .await?;
    succeeded(context, &format!("{name} has restarted"));
    Ok(())
}
