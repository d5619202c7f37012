//! `compose up`, and `run` for a Compose file

use std::time::Duration;

use clap::{Args, ValueEnum};
use quorate_base::Mono;
use quorate_compose::{Options, Project, Service};
use quorate_model::{ImagePull, JobKind};
use quorate_wire::api::{
    ApplyStackRequest, ApplyStackResponse, DeploymentStatus, Job, PlanStackResponse, StackAction,
    StackChange, StackSpec,
};

use super::deployed::Stack;
use super::prepare::{Prepared, prepare};
use super::project::{ProjectArgs, report};
use super::{build, down, files, plan, started};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::{confirm, print, say};
use crate::cli::wait::display::succeeded;
use crate::cli::wait::group::{self, Member};
use crate::commands::job::warn;
use crate::commands::job::write::deployed_version;
use crate::render;

/// How long a service without health checks must stay up. One that crashes on start is briefly running too.
const STABLE: Duration = Duration::from_millis(500);

const EXAMPLES: &str = "\
Validates the whole stack before it writes, and changes only what differs. Exits with 4 if a service fails or is rolled back.

Examples:
  # Deploy the compose.yaml of this directory
  quorate compose up
  # Preview the production stack
  quorate compose -f compose.yaml -f prod.yaml --env-file prod.env up --dry-run
  # Also remove what is no longer in the file
  quorate compose up --remove-orphans";

#[derive(Debug, Default, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UpArgs {
    /// Deploy only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectArgs,
    /// Return once the containers have started, healthy or not
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Wait until the services are healthy, even with --detach (the default)
    #[arg(long)]
    pub(crate) wait: bool,
    /// Same as --timeout, in seconds
    #[arg(long, value_name = "SECONDS")]
    pub(crate) wait_timeout: Option<u32>,
    /// Validate the stack on the cluster and show the plan without applying it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Ask for confirmation after showing the plan
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) plan_first: bool,
    /// Remove the services, networks, secrets and configs that are no longer in the file
    #[arg(long, alias = "prune")]
    pub(crate) remove_orphans: bool,
    /// Replace tasks and rerun one-shot services even if nothing has changed
    #[arg(long)]
    pub(crate) force_recreate: bool,
    /// Leave the dependencies of the named services as they are
    #[arg(long)]
    pub(crate) no_deps: bool,
    /// Build images, using the engine's cache (the default)
    #[arg(long, conflicts_with = "no_build")]
    pub(crate) build: bool,
    /// Use the images of an earlier build, or else those in the registry
    #[arg(long)]
    pub(crate) no_build: bool,
    /// With always, update the services whose image tags have moved
    #[arg(long, value_enum, value_name = "WHEN")]
    pub(crate) pull: Option<Pull>,
    /// Override the replicas of a service; repeatable
    #[arg(long, value_name = "SERVICE=N", value_parser = scale_arg)]
    pub(crate) scale: Vec<(String, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pull {
    Always,
    Missing,
    Never,
}

fn scale_arg(text: &str) -> Result<(String, u32), &'static str> {
    let parsed = text.split_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    parsed.ok_or("expected SERVICE=N, such as web=3")
}

pub(super) async fn run(context: &Context, args: UpArgs) -> Result<(), Failure> {
    let options =
        Options { services: args.services.clone(), ..args.project.options(context.namespace.clone())? };
    let project = quorate_compose::load(&options)?;
    report(&context.global, &project);
    // A mistake in the flags needs no cluster to be found.
    args.adjust(&mut project.clone())?;
    deploy(context, project, &args).await
}

impl UpArgs {
    pub(super) fn names(&self, service: &Service) -> bool {
        self.services.is_empty() || self.services.contains(&service.name)
    }

    pub(super) const fn image_source(&self) -> build::Source {
        if self.no_build {
            build::Source::Existing
        } else if self.dry_run {
            build::Source::Trial
        } else {
            build::Source::Build
        }
    }

    pub(super) fn adjust(&self, project: &mut Project) -> Result<(), Failure> {
        if self.no_deps {
            let others = project.services.extract_if(.., |service| !self.names(service));
            project.inactive.extend(others.map(|service| service.spec.name));
            project.builds.retain(|build| !project.inactive.contains(&build.job));
        }
        for (name, count) in &self.scale {
            let service = project.services.iter_mut().find(|service| service.name == *name);
            let Some(JobKind::Service { replicas }) = service.map(|service| &mut service.spec.kind) else {
                return Err(Failure::new(
                    5,
                    format!("--scale: {name:?} is not a replicated service of this project"),
                ));
            };
            *replicas = *count;
        }
        if self.pull == Some(Pull::Never) {
            let containers =
                project.services.iter_mut().flat_map(|service| service.spec.containers.values_mut());
            containers.for_each(|container| container.pull = ImagePull::Never);
        }
        Ok(())
    }
}

/// Validates, applies and waits for a loaded project.
pub(crate) async fn deploy(context: &Context, project: Project, args: &UpArgs) -> Result<(), Failure> {
    if project.services.is_empty() {
        return Err(
            Failure::new(5, "no service is selected").hint("name a service, or enable one with --profile")
        );
    }
    let began = context.clock.monotonic();
    let name = plan::full_name(&project);
    let Prepared { project, images, files, spec, plan } = Box::pin(prepare(context, &project, args)).await?;
    plan::check_host_ports(&project, &plan)?;
    let text = !context.json() && !context.names_only();
    if text || args.dry_run {
        plan::show(context, &project, &plan)?;
    }
    if args.dry_run {
        return Ok(());
    }
    let writes = plan::has_writes(&plan);
    if args.plan_first && writes {
        confirm(&context.global, "Apply this plan?")?;
    }
    build::push(context, project.namespace.as_str(), &images).await?;
    Box::pin(files::push(context, &project, &files)).await?;
    let applied = apply(context, &project, spec, plan, args.plan_first).await?;
    if !text {
        context.printer.object(&applied, &name)?;
    }
    let stack = Stack::of(&project);
    let waits_until_healthy = !args.detach || args.wait;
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
        down::prune(context, &stack, &applied.changes).await?;
    }
    if text && writes {
        stack.locations(context).await.iter().try_for_each(|line| print(line))?;
    }
    Ok(())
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

/// Waits until the containers of every job that has changed have started.
async fn await_start(context: &Context, stack: &Stack, applied: &ApplyStackResponse) -> Result<(), Failure> {
    let versions = applied.changes.iter().filter(|change| change.kind == "job").filter_map(|change| {
        let version = match change.action() {
            StackAction::Create | StackAction::Update => deployed_version(change.job.as_ref())?,
            // It may never have started, and any of its tasks shows that it has.
            StackAction::Unchanged => 0,
            _ => return None,
        };
        Some((change.name.clone(), version))
    });
    let outcome = if started::wait(context, stack, &versions.collect()).await? {
        "has started"
    } else {
        "was accepted"
    };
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
                let checked = spec.containers.values().any(|container| container.probes().next().is_some());
                members.push(Member {
                    version: deployed_version(change.job.as_ref()),
                    stable: if checked { Duration::ZERO } else { STABLE },
                    may_exit: *may_exit,
                    after: spec.job_options.depends_on.iter().map(|one| one.job.clone()).collect(),
                    ..Member::settled(stack.key(&change.name))
                });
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
