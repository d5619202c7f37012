//! `compose up`, and `run` for a Compose file

mod args;
mod attached;
mod existing;

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::Mono;
use quorate_compose::{Options, Project, Service};
use quorate_wire::api::{
    ApplyStackRequest, ApplyStackResponse, DeploymentStatus, Job, PlanStackResponse, StackAction,
    StackChange, StackSpec,
};

pub(crate) use self::args::{Pull, UpArgs};
use super::deployed::Stack;
use super::lifecycle::{rm, start};
use super::prepare::{Prepared, prepare};
use super::project::{ProjectArgs, report};
use super::{build, down, files, plan, pulled, started};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::{confirm, print, say};
use crate::cli::wait::display::succeeded;
use crate::cli::wait::group::{self, Member};
use crate::cli::with_client;
use crate::commands::job::warn;
use crate::commands::job::write::deployed_version;
use crate::commands::registry;
use crate::render;
use crate::render::style::Color;
use quorate_model::ImagePull;

pub(super) fn dispatch(
    mut global: Global,
    outer: ProjectArgs,
    dry_run: bool,
    mut args: UpArgs,
) -> Result<(), Failure> {
    args.project = outer.merge(args.project);
    args.dry_run |= dry_run;
    args.shutdown.separate(&mut global);
    start::limit_wait(&mut global, args.wait_timeout);
    if args.no_color {
        global.color = Color::Never;
    }
    args.check_meaning(&global)?;
    with_client(global, args, run)
}

pub(super) async fn run(context: &Context, args: UpArgs) -> Result<(), Failure> {
    let options =
        Options { services: args.services.clone(), ..args.project.options(context.namespace.clone())? };
    let project = quorate_compose::load(&options)?;
    report(&context.global, &project);
    // A mistake in the flags needs no cluster to be found.
    let mut wanted = project.clone();
    args.adjust(&mut wanted)?;
    if args.with_registry_auth && !args.dry_run {
        Box::pin(registry::pass_on(context, wanted.namespace.as_str(), &pulled_images(&wanted))).await?;
    }
    if args.no_recreate {
        return Box::pin(existing::run(context, project, &wanted, args)).await;
    }
    deploy(context, project, &args).await
}

/// The images that the nodes get from a registry.
fn pulled_images(project: &Project) -> Vec<&str> {
    let containers = project.services.iter().flat_map(|service| service.spec.containers.values());
    let pulled = containers.filter(|container| container.pull != ImagePull::Never);
    let images = pulled.filter_map(|container| container.image.as_deref());
    images.filter(|image| project.builds.iter().all(|build| build.image != *image)).collect()
}

/// Validates, applies and waits for a loaded project.
pub(crate) async fn deploy(context: &Context, loaded: Project, args: &UpArgs) -> Result<(), Failure> {
    if loaded.services.is_empty() {
        return Err(Failure::new(exit::INVALID, "no service is selected")
            .hint("name a service, or enable one with --profile"));
    }
    let began = context.clock.monotonic();
    let name = plan::full_name(&loaded);
    let Prepared { project, images, files, spec, plan } = Box::pin(prepare(context, &loaded, args)).await?;
    plan::check_host_ports(&project, &plan)?;
    let text = !context.json() && !context.names_only();
    if text || args.dry_run {
        plan::show(context, &project, &plan)?;
    }
    let stack = Stack::of(&project);
    if args.dry_run {
        return renew_anonymous_volumes(context, &loaded, args).await;
    }
    let writes = plan::has_writes(&plan);
    if args.plan_first && writes {
        confirm(&context.global, "Apply this plan?")?;
    }
    build::push(context, project.namespace.as_str(), &images).await?;
    Box::pin(files::push(context, &project, &files)).await?;
    renew_anonymous_volumes(context, &loaded, args).await?;
    let pulled_jobs = spec.pull_jobs.clone();
    let applying_since = context.clock.monotonic();
    let applied = apply(context, &project, spec, plan, args.plan_first).await?;
    forget_pulls(context, &stack, &pulled_jobs, &applied).await;
    if !text {
        context.printer.object(&applied, &name)?;
    }
    if args.attach.is_attached() {
        let applied_for = context.clock.monotonic().since(applying_since);
        return Box::pin(attached::run(context, &project, args, &versions(&applied), applied_for)).await;
    }
    let waits_until_healthy = args.waits_until_healthy();
    let outcome = if waits_until_healthy {
        settle(context, &project, &stack, &applied, began).await
    } else {
        Box::pin(await_start(context, &stack, &applied)).await
    };
    // A file that was not delivered may be why a service has failed.
    let reported = Box::pin(files::report_conflicts(context, &project)).await;
    outcome.and(reported)?;
    if !waits_until_healthy {
        return Ok(());
    }
    if args.remove_orphans {
        down::prune(context, &stack, &applied.changes, &project.inactive).await?;
    }
    if text && writes {
        stack.locations(context).await.iter().try_for_each(|line| print(line))?;
    }
    Ok(())
}

/// Deletes the records of `compose pull` that have been acted on. One that stays only causes another lookup.
async fn forget_pulls(context: &Context, stack: &Stack, jobs: &[String], applied: &ApplyStackResponse) {
    for change in applied.changes.iter().filter(|change| change.kind == "job" && jobs.contains(&change.name))
    {
        let may_have_failed = change.action() == StackAction::Unchanged && !change.warnings.is_empty();
        if !may_have_failed && let Err(failure) = pulled::forget(context, stack, &change.name).await {
            warn(&context.global, failure.message());
        }
    }
}

/// Carries out `--renew-anon-volumes`. It deletes data, so it must follow everything that can refuse the stack.
/// `project` includes the dependencies that `--no-deps` leaves out, so that their volumes are recognized.
async fn renew_anonymous_volumes(context: &Context, project: &Project, args: &UpArgs) -> Result<(), Failure> {
    if !args.renew_anon_volumes {
        return Ok(());
    }
    let named = project.services.iter().filter(|service| args.names(service));
    let jobs: Vec<String> = named.map(|service| service.spec.name.to_string()).collect();
    let discarded = Box::pin(rm::discard_anonymous_volumes(context, project, &jobs, args.dry_run)).await;
    discarded.map_err(|failure| failure.first_hint("repeat the command; until then, services may be stopped"))
}

/// Writes the stack, unless the plan shows that it already matches.
async fn apply(
    context: &Context,
    project: &Project,
    spec: StackSpec,
    plan: PlanStackResponse,
    as_planned: bool,
) -> Result<ApplyStackResponse, Failure> {
    if !plan::has_writes(&plan) {
        let revision = plan.meta.as_ref().map_or(0, |meta| meta.applied_revision);
        return Ok(ApplyStackResponse { meta: plan.meta, changes: plan.changes, revision });
    }
    let etag = |change: &StackChange| change.job.as_ref().map_or("0", |job| &job.etag).to_owned();
    let jobs = plan.changes.iter().filter(|change| as_planned && change.kind == "job");
    let etags = jobs.map(|change| (change.name.clone(), etag(change))).collect();
    let request = ApplyStackRequest { spec: Some(spec), request_id: context.request_id(1)?, etags };
    let applied = context.client.apply_stack(request).await.map_err(|error| plan::refused(project, error))?;
    context.observe(applied.meta.as_ref());
    let mut shown: Vec<&String> = plan.changes.iter().flat_map(|change| &change.warnings).collect();
    for warning in applied.changes.iter().flat_map(|change| &change.warnings) {
        if !shown.contains(&warning) {
            warn(&context.global, warning);
            shown.push(warning);
        }
    }
    Ok(applied)
}

/// The first version whose tasks count as this command's, by job.
fn versions(applied: &ApplyStackResponse) -> BTreeMap<String, u32> {
    let versions = applied.changes.iter().filter(|change| change.kind == "job").filter_map(|change| {
        let version = match change.action() {
            StackAction::Create | StackAction::Update => deployed_version(change.job.as_ref())?,
            // It may never have started, and any of its tasks shows that it has.
            StackAction::Unchanged => 0,
            _ => return None,
        };
        Some((change.name.clone(), version))
    });
    versions.collect()
}

/// Waits until the containers of every job that has changed have started.
async fn await_start(context: &Context, stack: &Stack, applied: &ApplyStackResponse) -> Result<(), Failure> {
    let has_started = started::wait(context, stack, &versions(applied), &BTreeSet::new()).await?;
    let outcome = if has_started { "has started" } else { "was accepted" };
    succeeded(context, &format!("stack {stack} {outcome}; quorate compose ps shows its progress"));
    Ok(())
}

/// Waits for every job that has changed or is not healthy.
async fn settle(
    context: &Context,
    project: &Project,
    stack: &Stack,
    applied: &ApplyStackResponse,
    began: Mono,
) -> Result<(), Failure> {
    let mut members = Vec::new();
    for change in applied.changes.iter().filter(|change| change.kind == "job") {
        let converged = change.job.as_ref().is_some_and(|job| job.converged);
        match (change.action(), plan::service_of(project, &change.name)) {
            (StackAction::Remove, _) => members.push(Member::purged(stack.key(&change.name))),
            (StackAction::Unchanged, _) if converged => {}
            (_, None) => {}
            (_, Some(Service { spec, may_exit, .. })) => {
                let version = deployed_version(change.job.as_ref());
                members.push(Member { version, ..started::member(stack, spec, *may_exit) });
            }
        }
    }
    let jobs = group::wait(context, &members, applied.revision).await?;
    if members.len() > 1 {
        // A service that was up early may have crashed while the others started.
        let now = stack.jobs(context, &[]).await?;
        let converged = |all: &[Job], name: &str| all.iter().any(|job| job.name == name && job.converged);
        members.retain(|one| converged(&jobs, &one.key.name) && !converged(&now, &one.key.name));
        group::wait(context, &members, applied.revision).await?;
    }
    let took = context.clock.monotonic().since(began).as_secs_f64();
    succeeded(context, &format!("stack {stack} is up after {took:.1}s"));
    let deployments = jobs.iter().filter_map(|job| job.deployment.as_ref());
    for held in deployments.filter(|one| one.status() == DeploymentStatus::AwaitingPromotion) {
        say(&format!(
            "{} is awaiting promotion\n  {}",
            held.job,
            render::deployment::next_steps(held).join("\n  ")
        ));
    }
    Ok(())
}
