//! `compose -p NAME up --pull always` where there is no Compose file: updates the images of the deployed stack.

use quorate_compose::Options;
use quorate_wire::api::{
    ApplyStackResponse, Job, JobStatus, UpdateStackImagesRequest, UpdateStackImagesResponse,
};

use super::{Pull, UpArgs, conclude};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::{confirm, print};
use crate::cli::redact;
use crate::cli::wait::display::succeeded;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::plan;
use crate::commands::job::warn;

pub(super) fn applies(args: &UpArgs, options: &Options) -> bool {
    let is_named = options.project_name.is_some() || options.environment.contains_key("COMPOSE_PROJECT_NAME");
    args.is_direct && args.pull == Some(Pull::Always) && is_named && !quorate_compose::has_files(options)
}

pub(super) async fn run(context: &Context, args: &UpArgs) -> Result<(), Failure> {
    check_flags(args)?;
    let began = context.clock.monotonic();
    let stack = Stack::select(context, &args.project)?;
    if args.dry_run || args.plan_first {
        let planned = request(context, &stack, args, true).await?;
        if args.dry_run || planned.changes.is_empty() {
            return show(context, &stack, &planned);
        }
        plan::show_changes(context, &stack.to_string(), planned.changes, None)?;
        confirm(&context.global, "Apply this plan?")?;
    }
    let response = request(context, &stack, args, false).await?;
    show(context, &stack, &response)?;
    let UpdateStackImagesResponse { mut changes, revision, operation, .. } = response;
    let is_stopped = |job: &Job| job.status() == JobStatus::Stopped;
    for stopped in changes.extract_if(.., |change| change.job.as_ref().is_some_and(is_stopped)) {
        succeeded(
            context,
            &format!("job {} stays stopped, and has the new image when it starts", stopped.name),
        );
    }
    let applied = ApplyStackResponse { changes, revision, operation, ..Default::default() };
    if applied.changes.is_empty() {
        return Ok(());
    }
    Box::pin(conclude(context, &stack, &applied, args.goal(), began)).await
}

/// Refuses the flags that ask for more than new images.
fn check_flags(args: &UpArgs) -> Result<(), Failure> {
    let flags = [
        (args.no_start, "--no-start"),
        (args.remove_orphans, "--remove-orphans"),
        (args.force_recreate, "--force-recreate"),
        (args.always_recreate_deps, "--always-recreate-deps"),
        (args.no_recreate, "--no-recreate"),
        (args.renew_anon_volumes, "--renew-anon-volumes"),
        (args.build, "--build"),
        (args.with_registry_auth, "--with-registry-auth"),
        (!args.scale.is_empty(), "--scale"),
        (args.attach.is_attached(), "attaching to the containers"),
    ];
    let Some((_, flag)) = flags.into_iter().find(|(is_given, _)| *is_given) else { return Ok(()) };
    Err(Failure::new(
        exit::USAGE,
        format!("{flag} needs the Compose file: leave it out, or name the file with -f"),
    ))
}

async fn request(
    context: &Context,
    stack: &Stack,
    args: &UpArgs,
    validate_only: bool,
) -> Result<UpdateStackImagesResponse, Failure> {
    let request = UpdateStackImagesRequest {
        namespace: stack.namespace.clone(),
        name: stack.name.clone(),
        services: args.services.clone(),
        request_id: context.request_id(1)?,
        validate_only,
    };
    let mut response = context.client.update_stack_images(request).await?;
    context.observe(response.meta.as_ref());
    redact::changes(&mut response.changes);
    Ok(response)
}

fn show(context: &Context, stack: &Stack, response: &UpdateStackImagesResponse) -> Result<(), Failure> {
    for warning in &response.warnings {
        warn(&context.global, warning);
    }
    if context.json() || context.names_only() {
        return context.printer.object(response, &stack.to_string());
    }
    if response.changes.is_empty() {
        succeeded(context, &format!("no newer image was found for stack {stack}"));
        return Ok(());
    }
    print("there is no Compose file here, so only the images of the deployed stack change")?;
    plan::show_changes(context, &stack.to_string(), response.changes.clone(), None)
}
