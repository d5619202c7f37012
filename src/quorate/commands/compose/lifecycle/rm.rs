//! `compose rm`

use clap::{ArgAction, Args};
use quorate_model::{JobSpec, Name};
use quorate_wire::api::lifecycle::{is_stopped, stop_waves};
use quorate_wire::api::{DeleteJobRequest, Job, Volume};
use quorate_wire::status::Reason;

use super::{Verb, stop};
use crate::cli::context::{Context, name};
use crate::cli::failure::Failure;
use crate::cli::print::{confirm, say};
use crate::cli::wait::group::{self, Member};
use crate::cli::wait::has_reason;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::down;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::{self, Selection};
use crate::commands::compose::shutdown::ShutdownArgs;
use crate::commands::job::warn;
use crate::render::stack::service_name;

const EXAMPLES: &str = "\
Removes the jobs with their logs and history. Named volumes and the data of ./directories always stay.

Examples:
  # Remove the stopped services without a prompt
  quorate compose rm -f
  # Stop and remove a service, and delete its anonymous volumes
  quorate compose rm -fsv cache";

const REMOVE: Verb = Verb { infinitive: "remove", past: "removed" };

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("compose_files", |arg| arg.short(None::<char>)))]
pub(crate) struct RmArgs {
    /// Remove only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Stop the services first
    #[arg(short, long)]
    stop: bool,
    /// Also delete their anonymous volumes, including those of their images
    #[arg(short, long)]
    volumes: bool,
    /// Log client activity to standard error
    // Replaces the global flag, so that -v means --volumes as in Docker Compose.
    #[arg(long, action = ArgAction::Count)]
    verbose: u8,
}

pub(super) async fn run(context: &Context, args: RmArgs) -> Result<(), Failure> {
    let Selection { stack, all, chosen, .. } =
        Selection::of(context, &args.change.project, &args.services).await?;
    let (jobs, running): (Vec<Job>, Vec<Job>) =
        chosen.into_iter().partition(|job| args.stop || is_stopped(job));
    for job in running.iter().filter(|_| !args.services.is_empty()) {
        warn(&context.global, &format!("service {} is not stopped: add --stop", service_name(job)));
    }
    let volumes = if args.volumes { anonymous_volumes(context, &stack, &jobs).await? } else { Vec::new() };
    if !jobs.is_empty() && !args.change.dry_run {
        if !args.force {
            let names = jobs.iter().map(service_name).collect::<Vec<_>>().join(", ");
            let data = if volumes.is_empty() { "" } else { ", and delete their anonymous volumes" };
            confirm(&context.global, &format!("Remove {names}{data}?"))?;
        }
        if args.stop {
            stop::in_order(context, &stack, &stop_waves(&all, &jobs), ShutdownArgs::default()).await?;
        }
        purge(context, &stack, &jobs).await?;
    }
    delete_volumes(context, &stack, &volumes, args.change.dry_run).await?;
    REMOVE.report(context, &stack, args.change.dry_run, &jobs)
}

/// Stops and removes those of the named jobs that have anonymous volumes, and deletes these.
pub(crate) async fn discard_anonymous_volumes(
    context: &Context,
    stack: &Stack,
    names: &[String],
    dry_run: bool,
) -> Result<(), Failure> {
    let all = selection::services(context, stack).await?;
    let mut jobs: Vec<Job> = all.iter().filter(|job| names.contains(&job.name)).cloned().collect();
    let volumes = anonymous_volumes(context, stack, &jobs).await?;
    let stack_name = name("stack", &stack.name)?;
    jobs.retain(|job| volumes.iter().any(|volume| is_anonymous_of(&stack_name, job, volume)));
    if !dry_run {
        stop::in_order(context, stack, &stop_waves(&all, &jobs), ShutdownArgs::default()).await?;
        purge(context, stack, &jobs).await?;
    }
    delete_volumes(context, stack, &volumes, dry_run).await
}

/// Deletes jobs that are stopped. One that has been started again, as during the prompt, is an error.
async fn purge(context: &Context, stack: &Stack, jobs: &[Job]) -> Result<(), Failure> {
    let mut current = selection::services(context, stack).await?;
    current.retain(|job| jobs.iter().any(|wanted| wanted.name == job.name));
    if let Some(job) = current.iter().find(|job| !is_stopped(job)) {
        let message = format!("service {} was started meanwhile, so nothing was removed", service_name(job));
        return Err(Failure::new(7, message));
    }
    let mut members = Vec::new();
    let mut revision = 0;
    for Job { namespace, name, etag, .. } in current {
        members.push(Member::purged(stack.key(&name)));
        let request = DeleteJobRequest { namespace, name, etag, purge: true, ..Default::default() };
        match Box::pin(context.client.delete_job(request)).await {
            Ok(response) => revision = response.revision,
            Err(error) if has_reason(&error, Reason::JobNotFound) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Box::pin(group::wait(context, &members, revision)).await.map(drop)
}

async fn delete_volumes(
    context: &Context,
    stack: &Stack,
    volumes: &[Volume],
    dry_run: bool,
) -> Result<(), Failure> {
    for Volume { name, .. } in volumes {
        if dry_run {
            say(&format!("would delete volume {name}"));
        } else {
            down::delete_volume(context, stack, name).await?;
            say(&format!("deleted volume {name}"));
        }
    }
    Ok(())
}

/// The anonymous volumes of `jobs`, apart from those that another job of the stack mounts through `volumes_from`.
async fn anonymous_volumes(context: &Context, stack: &Stack, jobs: &[Job]) -> Result<Vec<Volume>, Failure> {
    let stack_name = name("stack", &stack.name)?;
    let mut others = stack.jobs(context, &[]).await?;
    others.retain(|other| jobs.iter().all(|job| job.name != other.name));
    let mut volumes = stack.volumes(context).await?;
    volumes.retain(|volume| {
        let is_of = |job: &Job| is_anonymous_of(&stack_name, job, volume);
        jobs.iter().any(is_of) && !others.iter().any(is_of)
    });
    Ok(volumes)
}

/// Whether the job mounts the volume without naming it, or because its image declares it.
fn is_anonymous_of(stack: &Name, job: &Job, volume: &Volume) -> bool {
    if volume.copy.is_some() {
        return false;
    }
    if !volume.image_path.is_empty() {
        return volume.name.starts_with(&format!("{}.image.", job.name));
    }
    let Some(spec) = job.spec.clone().and_then(|spec| JobSpec::try_from(spec).ok()) else { return false };
    // The name of a replica's own volume ends with its slot.
    let slot = volume.name.rsplit('.').next().and_then(|slot| slot.parse().ok()).unwrap_or(0);
    spec.volume_requests().any(|request| {
        request.source == quorate_compose::anonymous_volume(stack, request.key)
            && request.name(&spec, quorate_model::Slot(slot)) == volume.name
    })
}
