//! `compose push`, and `compose build --push`

use std::process::Stdio;

use clap::Args;
use quorate_compose::{Build, Options, Project};
use tokio::process::Command;

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::redact;
use crate::cli::wait::display::succeeded;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::job::warn;
use crate::render::words::printable;

const EXAMPLES: &str = "\
Pushes the images that this machine has built, with its Docker logins. A deployment needs no push: up sends them to the nodes.

Examples:
  # Push the images of all services that have both build and image
  quorate compose push";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PushArgs {
    /// Push only the images of these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(in crate::commands::compose) change: ChangeArgs,
    /// Also push those of their dependencies
    #[arg(long)]
    include_deps: bool,
    /// Only warn of an image that cannot be pushed
    #[arg(long)]
    ignore_push_failures: bool,
}

pub(crate) async fn run(context: &Context, args: PushArgs) -> Result<(), Failure> {
    let project = load_builds(context, &args.change, &args.services, args.include_deps)?;
    for tag in project.builds.iter().flat_map(|build| tags(context, build)) {
        if args.change.dry_run {
            say(&format!("would push {}", printable(tag)));
            continue;
        }
        match push(context, tag).await {
            Err(failure) if args.ignore_push_failures => warn(&context.global, failure.message()),
            pushed => pushed?,
        }
    }
    Ok(())
}

/// The project with only the builds of these services, or of all if none is named.
pub(super) fn load_builds(
    context: &Context,
    change: &ChangeArgs,
    services: &[String],
    with_dependencies: bool,
) -> Result<Project, Failure> {
    let options = change.project.options(context.namespace.clone())?;
    let mut project = quorate_compose::load(&Options {
        services: services.to_vec(),
        allow_missing_files: true,
        ..options
    })?;
    redact::learn(&project);
    project
        .builds
        .retain(|build| with_dependencies || services.is_empty() || services.contains(&build.service));
    if project.builds.is_empty() {
        warn(&context.global, "no service has a build");
    }
    Ok(project)
}

/// The tags to push, or none and a warning.
pub(super) fn tags<'a>(context: &Context, build: &'a Build) -> Vec<&'a String> {
    if super::may_be_published(build) {
        return [&build.image].into_iter().chain(&build.tags).collect();
    }
    let why =
        format!("it names no repository; give service {} an image such as REGISTRY/NAME", build.service);
    warn(&context.global, &format!("{} is not pushed, because {why}", build.image));
    Vec::new()
}

pub(super) async fn push(context: &Context, tag: &str) -> Result<(), Failure> {
    let failed = |why: &str| Failure::new(exit::ERROR, printable(&format!("cannot push {tag}: {why}")));
    let mut command = Command::new("docker");
    command.args(["push", "--", tag]).stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.map_err(|error| failed(&format!("cannot run docker: {error}")))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim()));
    }
    succeeded(context, &format!("pushed {tag}"));
    Ok(())
}
