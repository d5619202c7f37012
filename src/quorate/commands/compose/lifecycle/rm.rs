//! `compose rm`

use clap::{ArgAction, Args};
use quorate_compose::Project;
use quorate_model::{JobSpec, Name, Slot};
use quorate_wire::api::lifecycle::{is_stopped, stop_waves};
use quorate_wire::api::{DeleteJobRequest, Job, Volume};
use quorate_wire::status::Reason;

use super::{Verb, stop};
use crate::cli::context::{Context, name};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::{confirm, say};
use crate::cli::wait::group::{self, Member};
use crate::cli::wait::has_reason;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::{self, Selection};
use crate::commands::compose::shutdown::ShutdownArgs;
use crate::commands::compose::volumes;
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
    let Selection { stack, all, chosen, is_guess, .. } =
        Selection::of(context, &args.change.project, &args.services).await?;
    if is_guess {
        let failure =
            Failure::new(exit::INVALID, "without the Compose file, it is unknown which services to remove");
        let hint = format!("correct the file, name the services, or select all with -p {}", stack.name);
        return Err(failure.hint(hint));
    }
    let (jobs, running): (Vec<Job>, Vec<Job>) =
        chosen.into_iter().partition(|job| args.stop || is_stopped(job));
    for job in running.iter().filter(|_| !args.services.is_empty()) {
        warn(&context.global, &format!("service {} is not stopped: add --stop", service_name(job)));
    }
    let mut volumes = Vec::new();
    if args.volumes {
        let names: Vec<String> = jobs.iter().map(|job| job.name.clone()).collect();
        let specs = stack.deployed(context).await?.0;
        volumes = only_anonymous(&name("stack", &stack.name)?, &specs, &names, stack.volumes(context).await?);
    }
    let dry_run = args.change.dry_run;
    let removes = !jobs.is_empty() && !dry_run;
    if removes && !args.force {
        let names = jobs.iter().map(service_name).collect::<Vec<_>>().join(", ");
        let data = if volumes.is_empty() { "" } else { ", and delete their anonymous volumes" };
        confirm(&context.global, &format!("Remove {names}{data}?"))?;
    }
    if removes && !args.stop {
        still_stopped(context, &stack, &jobs).await?;
    }
    // The containers of a job that has just been stopped may still have its volumes mounted.
    if removes && (args.stop || !volumes.is_empty()) {
        stop::in_order(context, &stack, &stop_waves(&all, &jobs), ShutdownArgs::default()).await?;
    }
    // The volumes go first: without their jobs, a repeated command would not find them.
    if dry_run {
        report_dry_run(&names_of(volumes));
    } else if args.volumes {
        report_deleted(volumes::erase(context, &stack, &names_of(volumes)).await)?;
    }
    if removes {
        purge(context, &stack, &jobs).await?;
    }
    REMOVE.report(context, &stack, dry_run, &jobs)
}

/// Deletes the anonymous volumes of the named jobs, and stops the jobs that mount them. `project` tells which volumes
/// belong to a service that is not deployed, as after `down`.
pub(crate) async fn discard_anonymous_volumes(
    context: &Context,
    project: &Project,
    names: &[String],
    dry_run: bool,
) -> Result<(), Failure> {
    let stack = Stack::of(project);
    let mut specs = stack.deployed(context).await?.0;
    specs.extend(project.services.iter().map(|service| service.spec.clone()));
    let volumes = only_anonymous(&project.name, &specs, names, stack.volumes(context).await?);
    if dry_run {
        report_dry_run(&names_of(volumes));
        return Ok(());
    }
    specs.retain(|spec| volumes.iter().any(|volume| is_anonymous_of(&project.name, spec, volume)));
    let all = selection::services(context, &stack).await?;
    let mut jobs = all.clone();
    jobs.retain(|job| specs.iter().any(|spec| spec.name.as_str() == job.name));
    stop::in_order(context, &stack, &stop_waves(&all, &jobs), ShutdownArgs::default()).await?;
    report_deleted(volumes::discard(context, &stack, &names_of(volumes)).await)
}

/// Reads the jobs again. One that has been started meanwhile, as during the prompt, is an error.
async fn still_stopped(context: &Context, stack: &Stack, jobs: &[Job]) -> Result<Vec<Job>, Failure> {
    let mut current = selection::services(context, stack).await?;
    current.retain(|job| jobs.iter().any(|wanted| wanted.name == job.name));
    if let Some(job) = current.iter().find(|job| !is_stopped(job)) {
        let service = service_name(job);
        let message = format!("service {service} was started meanwhile, so no service was removed");
        return Err(Failure::new(exit::CONFLICT, message));
    }
    Ok(current)
}

/// Deletes jobs that are stopped.
async fn purge(context: &Context, stack: &Stack, jobs: &[Job]) -> Result<(), Failure> {
    let current = still_stopped(context, stack, jobs).await?;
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

fn report_dry_run(volumes: &[String]) {
    for name in volumes {
        say(&format!("would delete volume {name}"));
    }
}

fn report_deleted((deleted, failures): volumes::Outcome) -> Result<(), Failure> {
    for name in deleted {
        say(&format!("deleted volume {name}"));
    }
    Failure::of_all(failures).map_or(Ok(()), Err)
}

fn names_of(volumes: Vec<Volume>) -> Vec<String> {
    volumes.into_iter().map(|volume| volume.name).collect()
}

/// Keeps the anonymous volumes of `jobs`, apart from those that another of the `specs` mounts through `volumes_from`.
fn only_anonymous(stack: &Name, specs: &[JobSpec], jobs: &[String], mut volumes: Vec<Volume>) -> Vec<Volume> {
    let (own, others): (Vec<&JobSpec>, Vec<&JobSpec>) =
        specs.iter().partition(|spec| jobs.iter().any(|job| job == spec.name.as_str()));
    volumes.retain(|volume| {
        let is_of = |specs: &[&JobSpec]| specs.iter().any(|spec| is_anonymous_of(stack, spec, volume));
        is_of(&own) && !is_of(&others)
    });
    volumes
}

/// Whether the job mounts the volume without naming it, or because its image declares it.
fn is_anonymous_of(stack: &Name, spec: &JobSpec, volume: &Volume) -> bool {
    if volume.copy.is_some() {
        return false;
    }
    if !volume.image_path.is_empty() {
        return volume.name.starts_with(&format!("{}.image.", spec.name));
    }
    // The name of a replica's own volume ends with its slot.
    let slot = volume.name.rsplit('.').next().and_then(|slot| slot.parse().ok()).unwrap_or(0);
    spec.volume_requests().any(|request| {
        request.source == quorate_compose::anonymous_volume(stack, request.key)
            && request.name(spec, Slot(slot)) == volume.name
    })
}

#[cfg(test)]
mod tests {
    use quorate_compose::Options;
    use quorate_wire::common::CopyOf;

    use super::*;

    const FILE: &str = "
name: shop
services:
  db: {image: db, volumes: [/anonymous, 'data:/data']}
  lender: {image: app, volumes: [/shared]}
  borrower: {image: app, volumes_from: [lender]}
volumes: {data: {}}
";

    #[test]
    fn only_anonymous_volumes_that_no_other_service_mounts_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let options = Options { working_directory: directory.path().to_owned(), ..Options::default() };
        let project = quorate_compose::load_text("compose.yaml", FILE, &options).unwrap();
        let specs: Vec<JobSpec> = project.services.iter().map(|service| service.spec.clone()).collect();
        let anonymous = |job: &str| {
            let spec = specs.iter().find(|spec| spec.name.as_str() == job).unwrap();
            spec.volume_requests().find(|one| one.source != "shop_data").unwrap().name(spec, Slot(0))
        };
        let volume = |name: &str| Volume { name: name.to_owned(), ..Volume::default() };
        let of_image = |name: &str| Volume { image_path: "/image".to_owned(), ..volume(name) };
        let volumes = vec![
            volume("shop_data"),
            volume(&anonymous("shop-db")),
            volume(&anonymous("shop-lender")),
            of_image("shop-db.image.0.data"),
            of_image("shop-db-2.image.0.data"),
            Volume { copy: Some(CopyOf::default()), ..of_image("shop-db.image.0.data-kept") },
        ];
        let deleted = |jobs: &[&str]| -> Vec<String> {
            let jobs: Vec<String> = jobs.iter().map(ToString::to_string).collect();
            let found = only_anonymous(&project.name, &specs, &jobs, volumes.clone());
            found.into_iter().map(|volume| volume.name).collect()
        };
        assert_eq!(deleted(&["shop-db"]), [anonymous("shop-db"), "shop-db.image.0.data".to_owned()]);
        assert!(deleted(&["shop-lender"]).is_empty());
        assert!(deleted(&["shop-borrower"]).is_empty());
        assert_eq!(deleted(&["shop-lender", "shop-borrower"]), [anonymous("shop-lender")]);
    }
}
