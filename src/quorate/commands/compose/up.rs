//! `compose up`, and `run` for a Compose file

mod args;
pub(super) mod attached;
mod patience;
mod survival;
mod without_files;

use quorate_base::Mono;
use quorate_compose::{Options, Project};
use quorate_model::ImagePull;
use quorate_wire::api::{
    ApplyStackRequest, ApplyStackResponse, JobStatus, PlanStackResponse, StackAction, StackChange,
    StackHealth, StackSpec,
};

pub(crate) use self::args::{Pull, SourceRun, UpArgs, leave_out};
use self::survival::Ending;
use super::deployed::Stack;
use super::follow::{self, Follow, Goal, Outcome};
use super::lifecycle::start;
use super::prepare::{Prepared, prepare};
use super::project::{ProjectArgs, report_warnings};
use super::takeover::Takeover;
use super::{build, down, files, news, plan, pulled};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::{confirm, print};
use crate::cli::redact;
use crate::cli::wait::display::succeeded;
use crate::cli::with_client;
use crate::commands::job::warn;
use crate::commands::job::write::deployed_version;
use crate::commands::registry;
use crate::render::style::Color;

pub(super) fn dispatch(
    mut global: Global,
    outer: ProjectArgs,
    dry_run: bool,
    mut args: UpArgs,
) -> Result<(), Failure> {
    args.project = outer.merge(args.project);
    args.dry_run |= dry_run;
    args.is_direct = true;
    args.is_whole_file = true;
    args.shutdown.separate(&mut global);
    start::limit_wait(&mut global, args.wait_timeout);
    if args.no_color {
        global.color = Color::Never;
    }
    args.check_meaning(&global)?;
    if args.watch { with_client(global, args, super::watch::up) } else { with_client(global, args, run) }
}

pub(super) async fn run(context: &Context, mut args: UpArgs) -> Result<(), Failure> {
    let options =
        Options { services: args.services.clone(), ..args.project.options(context.namespace.clone())? };
    if without_files::applies(&args, &options) {
        return Box::pin(without_files::run(context, &args)).await;
    }
    let project = load(context, options).await?;
    redact::learn(&project);
    report_warnings(&context.global, &project);
    if args.is_direct {
        args.read_variables(&project)?;
    }
    // A mistake in the flags needs no cluster to be found.
    let mut wanted = project.clone();
    args.adjust(&mut wanted)?;
    if args.with_registry_auth && !args.dry_run {
        Box::pin(registry::pass_on(context, wanted.namespace.as_str(), &pulled_images(&wanted))).await?;
    }
    deploy(context, project, &args).await
}

/// A mounted path that this machine lacks may be on a node or in a backup, so [`prepare`] decides whether it is needed.
pub(super) async fn load(context: &Context, options: Options) -> Result<Project, Failure> {
    let problems = match quorate_compose::load(&options) {
        Ok(project) => return Ok(project),
        Err(problems) => problems,
    };
    let reads_input = options.files.iter().any(|file| file == "-");
    let lenient = Options { defer_missing_paths: true, ..options };
    if !reads_input
        && let Ok(project) = quorate_compose::load(&lenient)
        && Stack::of(&project).deployed(context).await.is_ok()
    {
        return Ok(project);
    }
    Err(problems.into())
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
    let Prepared { project, images, files, spec, mut plan, data, takeover, .. } =
        Box::pin(prepare(context, &loaded, args)).await?;
    plan::check_host_ports(&project, &plan)?;
    let text = !context.json() && !context.names_only();
    takeover.iter().try_for_each(|takeover| takeover.show(context, &data))?;
    if text || args.dry_run {
        plan::show(context, &project, &plan)?;
    }
    let stack = Stack::of(&project);
    if args.dry_run {
        return plan::show_forecast(context, &plan);
    }
    let writes = plan::has_writes(&plan);
    let asks_for_plan = args.plan_first && (writes || plan.needs_apply);
    if let Some(question) = takeover.as_ref().and_then(Takeover::question) {
        confirm(&context.global, &question)
            .map_err(|failure| failure.hint("add --no-take-over to start beside it"))?;
    } else if asks_for_plan {
        confirm(&context.global, "Apply this plan?")?;
    }
    build::push(context, project.namespace.as_str(), &images).await?;
    Box::pin(files::push(context, &project, &files)).await?;
    if let Some(takeover) = &takeover {
        Box::pin(takeover.prepare(context, &spec, &data)).await?;
        plan = plan::request(context, &project, spec.clone(), false)
            .await
            .map_err(|why| takeover.untouched(why))?;
    }
    Box::pin(data.send(context, &project, &plan)).await?;
    if let Some(takeover) = &takeover {
        Box::pin(takeover.arm(context)).await?;
    }
    let ending = Ending::of(args, &project, &plan);
    let jobs_with_new_volumes = news::jobs_with_new_volumes(&plan);
    let kept_jobs = spec.keep_jobs.clone();
    let pulled_jobs = spec.pull_jobs.clone();
    let applying_since = context.clock.monotonic();
    let applied = apply(context, &project, spec, plan, args.plan_first).await?;
    forget_pulls(context, &stack, &pulled_jobs, &applied).await;
    if !text {
        let mut shown = applied.clone();
        redact::changes(&mut shown.changes);
        context.printer.object(&shown, &name)?;
    }
    if args.attach.is_attached() {
        let start = awaited(&applied, Goal::Started);
        return Box::pin(attached::run(context, &project, args, start, ending, applying_since)).await;
    }
    let goal = if ending.is_promise() {
        // The promise also holds after a failed update has been rolled back, which must not pass for a success.
        Goal::Healthy
    } else {
        args.goal()
    };
    let outcome = match &takeover {
        Some(takeover) => Box::pin(conclude_takeover(context, &stack, takeover, &applied, began)).await,
        None => Box::pin(conclude(context, &stack, &applied, goal, began)).await,
    };
    data.warn_of_unsent_files(context, &project);
    // A file that was not delivered may be why a service has failed.
    let reported = Box::pin(files::report_conflicts(context, &project)).await;
    outcome.and(reported)?;
    if !kept_jobs.is_empty() {
        succeeded(context, &format!("not recreated: {}", kept_jobs.join(", ")));
    }
    if text && writes && args.goal() == Goal::Healthy {
        stack.locations(context, &jobs_with_new_volumes).await.iter().try_for_each(|line| print(line))?;
    }
    Box::pin(ending.run(context, &stack, applying_since)).await
}

/// Deletes the records of `compose pull` that have been acted on. One that stays only causes another lookup.
pub(super) async fn forget_pulls(
    context: &Context,
    stack: &Stack,
    jobs: &[String],
    applied: &ApplyStackResponse,
) {
    for change in applied.changes.iter().filter(|change| change.kind == "job" && jobs.contains(&change.name))
    {
        let may_have_failed = change.action() == StackAction::Unchanged && !change.warnings.is_empty();
        if !may_have_failed && let Err(failure) = pulled::forget(context, stack, &change.name).await {
            warn(&context.global, failure.message());
        }
    }
}

/// Writes the stack, unless the plan shows that it already matches.
pub(super) async fn apply(
    context: &Context,
    project: &Project,
    spec: StackSpec,
    plan: PlanStackResponse,
    as_planned: bool,
) -> Result<ApplyStackResponse, Failure> {
    if !plan::has_writes(&plan) && !plan.needs_apply {
        let revision = plan.meta.as_ref().map_or(0, |meta| meta.applied_revision);
        return Ok(ApplyStackResponse {
            meta: plan.meta,
            changes: plan.changes,
            revision,
            ..Default::default()
        });
    }
    let etag = |change: &StackChange| change.job.as_ref().map_or("0", |job| &job.etag).to_owned();
    let jobs = plan.changes.iter().filter(|change| as_planned && change.kind == "job");
    let etags = jobs.map(|change| (change.name.clone(), etag(change))).collect();
    let spec = quorate_stack::with_sources(spec, project);
    if spec.sources.is_none() && project.sources().is_some() {
        warn(&context.global, "the source files are too large, so the stack's history does not keep them");
    }
    let request = ApplyStackRequest { spec: Some(spec), request_id: context.request_id(1)?, etags };
    let client = plan::client(context, project);
    let applied = client.apply_stack(request).await.map_err(|error| plan::refused(project, error))?;
    context.observe(applied.meta.as_ref());
    let mut shown: Vec<&String> = plan.changes.iter().flat_map(|change| &change.warnings).collect();
    for warning in applied.changes.iter().flat_map(|change| &change.warnings).chain(&applied.warnings) {
        if !shown.contains(&warning) {
            warn(&context.global, warning);
            shown.push(warning);
        }
    }
    Ok(applied)
}

/// What a write leaves to wait for.
pub(super) fn awaited(applied: &ApplyStackResponse, goal: Goal) -> Follow {
    let mut follow = Follow {
        operation: applied.operation.clone(),
        revision: applied.revision,
        goal,
        ..Follow::default()
    };
    for change in applied.changes.iter().filter(|change| change.kind == "job") {
        let name = change.name.clone();
        match change.action() {
            StackAction::Create | StackAction::Update => {
                // A job that was written as stopped has no deployment yet.
                let job = change.job.as_ref().filter(|job| job.status() != JobStatus::Stopped);
                follow.versions.extend(deployed_version(job).map(|version| (name.clone(), version)));
                follow.jobs.push(name);
            }
            StackAction::Unchanged => follow.jobs.push(name),
            StackAction::Remove => follow.removed.push(name),
            StackAction::Orphan | StackAction::Unspecified => {}
        }
    }
    follow
}

/// Waits until an applied stack has replaced its project, or else returns to that.
async fn conclude_takeover(
    context: &Context,
    stack: &Stack,
    takeover: &Takeover,
    applied: &ApplyStackResponse,
    began: Mono,
) -> Result<(), Failure> {
    takeover.switch(context).await?;
    let healthy = follow::run(context, stack, awaited(applied, Goal::Healthy)).await.and_then(|outcome| {
        if outcome.health == StackHealth::Down {
            return Err(Failure::new(exit::FAILED, format!("a part of stack {stack} is down")));
        }
        Ok(outcome)
    });
    match healthy {
        Ok(outcome) => {
            takeover.finish(context).await?;
            summarize(context, stack, applied, &outcome, Goal::Healthy, began)
        }
        Err(failure) => Err(takeover.revert(context, failure).await),
    }
}

/// Waits for a stack that was applied, and says how it is.
pub(super) async fn conclude(
    context: &Context,
    stack: &Stack,
    applied: &ApplyStackResponse,
    goal: Goal,
    began: Mono,
) -> Result<(), Failure> {
    let outcome = follow::run(context, stack, awaited(applied, goal)).await?;
    summarize(context, stack, applied, &outcome, goal, began)
}

pub(super) fn summarize(
    context: &Context,
    stack: &Stack,
    applied: &ApplyStackResponse,
    outcome: &Outcome,
    goal: Goal,
    began: Mono,
) -> Result<(), Failure> {
    if let Some(operation) = &outcome.operation {
        if !context.json() && !context.names_only() {
            operation.removed.iter().try_for_each(|object| print(&down::removed_line(object)))?;
        }
        if goal == Goal::Operation {
            follow::check_operation(operation)?;
        }
    }
    let took = context.clock.monotonic().since(began).as_secs_f64();
    let state = match (goal, outcome.health) {
        (Goal::Operation, _) => state_after_create(&applied.changes).to_owned(),
        (Goal::Started, _) if !outcome.is_complete => {
            "was accepted; quorate compose ps shows its progress".to_owned()
        }
        // The cause is another service, or clears by itself, or is not awaited. It was shown as a warning.
        (_, StackHealth::Down) => {
            "was deployed, but a part of it is down; quorate compose ps shows which".to_owned()
        }
        (Goal::Started, _) => "has started; quorate compose ps shows its progress".to_owned(),
        _ if !outcome.is_complete => {
            "was deployed, but is not ready yet; quorate compose ps shows its progress".to_owned()
        }
        (_, StackHealth::Degraded) => format!("is up after {took:.1}s, but degraded"),
        _ => format!("is up after {took:.1}s"),
    };
    let summary = format!("stack {stack} {state}");
    if outcome.health == StackHealth::Down {
        warn(&context.global, &summary);
    } else {
        succeeded(context, &summary);
    }
    Ok(())
}

/// What `create` leaves behind. It does not stop a service that is unchanged.
fn state_after_create(changes: &[StackChange]) -> &'static str {
    let remaining = changes.iter().filter(|change| change.action() != StackAction::Remove);
    let jobs = remaining.filter_map(|change| change.job.as_ref());
    let are_stopped: Vec<bool> = jobs.map(|job| job.status() == JobStatus::Stopped).collect();
    match (are_stopped.contains(&true), are_stopped.contains(&false)) {
        (_, false) => "was created; quorate compose start starts it",
        (true, true) => "has stopped services; quorate compose start starts them",
        (false, true) => "is already started; no service was created or stopped",
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::Job;

    use super::*;

    #[test]
    fn create_mentions_start_only_if_a_service_is_stopped() {
        let change = |status: JobStatus| StackChange {
            job: Some(Job { status: status.into(), ..Job::default() }),
            ..StackChange::default()
        };
        for (statuses, start) in [
            ([JobStatus::Stopped, JobStatus::Stopped], "was created"),
            ([JobStatus::Active, JobStatus::Stopped], "has stopped services"),
            ([JobStatus::Active, JobStatus::Complete], "is already started"),
        ] {
            assert!(state_after_create(&statuses.map(change)).starts_with(start), "{start}");
        }
    }
}
