//! `compose pull`

use std::time::Duration;

use clap::{Args, ValueEnum};
use quorate_compose::{Options, Project, Service};
use quorate_model::{ContainerSpec, ImagePull, JobSpec, Name};
use quorate_wire::api::{self, PlanJobRequest, job_spec::Kind};
use quorate_wire::common::{self, PullPolicy};

use super::deployed::Stack;
use super::general::ChangeArgs;
use super::{no_meaning, pulled};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::wait::display::Display;

const EXAMPLES: &str = "\
The nodes look up each tag in its registry. If it has moved, the next up deploys the new image, which the nodes
download then. Running services are not touched.

Examples:
  # Look for newer images, which quorate compose up then deploys
  quorate compose pull";

/// A node gives a registry only a few seconds, so a lookup that fails after this long is repeated.
const SLOW_LOOKUP: Duration = Duration::from_secs(4);
const MAX_LOOKUPS: usize = 3;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct PullArgs {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Include the dependencies of the named services
    #[arg(long)]
    include_deps: bool,
    /// Only warn of an image that cannot be found
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Leave out the services that have a build (the default)
    #[arg(long)]
    ignore_buildable: bool,
    /// With missing, check only the images that are not deployed yet
    #[arg(long, value_enum, value_name = "POLICY")]
    policy: Option<Policy>,
    #[arg(long, help = no_meaning::HELP)]
    no_parallel: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Policy {
    Always,
    Missing,
}

pub(super) async fn run(context: &Context, args: PullArgs) -> Result<(), Failure> {
    no_meaning::ignore(
        &context.global,
        args.no_parallel,
        "--no-parallel",
        "tags are looked up one at a time",
    );
    let options = args.change.project.options(context.namespace.clone())?;
    let options = Options { services: args.services.clone(), allow_missing_files: true, ..options };
    let project = quorate_compose::load(&options)?;
    let stack = Stack::of(&project);
    let deployed = stack.deployed(context).await?;
    let is_wanted = |service: &&Service| {
        args.include_deps || args.services.is_empty() || args.services.contains(&service.name)
    };
    let resolved = project.resolved();
    let mut display = Display::new(context);
    let mut failures = Vec::new();
    for service in project.services.iter().filter(is_wanted) {
        let job = service.spec.name.as_str();
        let own_policy = resolved["services"][&service.name]["pull_policy"].as_str();
        for (key, container) in &service.spec.containers {
            let Some(image) = &container.image else { continue };
            let running = deployed.spec(job).and_then(|spec| spec.containers.get(key));
            let running = running.map(AsRef::as_ref).filter(|running| running.image == container.image);
            // As for Docker Compose, the tag latest is never taken to be present.
            let is_latest =
                image.ends_with(":latest") || !image.rsplit('/').next().unwrap_or(image).contains(':');
            let only_if_missing = match args.policy {
                Some(policy) => policy == Policy::Missing,
                None => matches!(own_policy, Some("missing" | "if_not_present")) && !is_latest,
            };
            let outcome = if let Some(why) = reason_to_skip(&project, container, running, only_if_missing) {
                format!("skipped, because {why}")
            } else {
                match Box::pin(look_up_patiently(context, &project, &service.spec, key)).await? {
                    Err(why) => {
                        failures.push(format!("{}: {why}", service.name));
                        continue;
                    }
                    Ok(_) if running.is_none() && args.change.dry_run => "found".to_owned(),
                    Ok(_) if running.is_none() => {
                        // The stack may have pinned the tag before it was taken down.
                        match pulled::record(context, &stack, job).await {
                            Err(failure) if failure.exit == exit::DENIED => {
                                "found; to deploy it instead of an earlier one, use up --pull always"
                                    .to_owned()
                            }
                            recorded => recorded.map(|()| "found".to_owned())?,
                        }
                    }
                    Ok(found) if is_running(&found, image, running) => "up to date".to_owned(),
                    Ok(_) if args.change.dry_run => difference(running).to_owned(),
                    Ok(_) => {
                        pulled::record(context, &stack, job).await?;
                        format!("{}, so the next up updates the service", difference(running))
                    }
                }
            };
            display.note(context, &format!("{}: {image} {outcome}", service.name));
        }
    }
    if failures.is_empty() || args.ignore_pull_failures {
        failures.iter().for_each(|why| say(&format!("warning: {why}")));
        return Ok(());
    }
    Err(failures
        .into_iter()
        .fold(Failure::new(exit::ERROR, "not every image could be found"), Failure::detail))
}

fn reason_to_skip(
    project: &Project,
    container: &ContainerSpec,
    running: Option<&ContainerSpec>,
    only_if_missing: bool,
) -> Option<&'static str> {
    let image = container.image.as_deref().unwrap_or_default();
    let secret = container.options.image_pull.as_ref().map(|pull| pull.secret.as_str());
    let has_own_secret = project.data.iter().any(|data| !data.external && Some(data.name.as_str()) == secret);
    if project.builds.iter().any(|build| build.image == image) {
        Some("up builds it")
    } else if container.pull == ImagePull::Never {
        Some("its pull_policy is never")
    } else if image.contains('@') {
        Some("it names a digest")
    } else if running.is_some() && only_if_missing {
        Some("it is deployed, and the policy is missing")
    } else if running.is_none() && has_own_secret {
        Some("up must create its registry secret first")
    } else {
        None
    }
}

/// Without a digest, it is unknown which image the tasks have.
fn difference(running: Option<&ContainerSpec>) -> &'static str {
    if running.is_some_and(|running| running.digest.is_some()) {
        "has a newer image"
    } else {
        "is not pinned"
    }
}

fn is_running(fingerprint: &str, image: &str, running: Option<&ContainerSpec>) -> bool {
    api::matches_fingerprint(fingerprint, image, running.and_then(|running| running.digest.as_deref()))
}

async fn look_up_patiently(
    context: &Context,
    project: &Project,
    service: &JobSpec,
    key: &Name,
) -> Result<Result<String, String>, Failure> {
    for _ in 1..MAX_LOOKUPS {
        let began = context.clock.monotonic();
        let found = look_up(context, project, service, key).await?;
        if found.is_ok() || context.clock.monotonic().since(began) < SLOW_LOOKUP {
            return Ok(found);
        }
    }
    look_up(context, project, service, key).await
}

/// The fingerprint of what a container's tag refers to now, or why the nodes cannot tell.
///
/// It plans a job that has only that image, since the service itself may need resources that do not exist yet.
async fn look_up(
    context: &Context,
    project: &Project,
    service: &JobSpec,
    key: &Name,
) -> Result<Result<String, String>, Failure> {
    let mut whole = api::JobSpec::from(service);
    let own = whole.containers.remove(key.as_str()).unwrap_or_default();
    let image_pull = own.options.and_then(|options| options.image_pull);
    let container = common::ContainerSpec {
        image: own.image,
        pull: PullPolicy::Always.into(),
        options: Some(common::ContainerOptions { image_pull, ..Default::default() }),
        ..Default::default()
    };
    let spec = api::JobSpec {
        namespace: whole.namespace,
        name: quorate_compose::job_name(&project.name, "image-lookup").to_string(),
        kind: Some(Kind::Service(api::ServiceSpec { replicas: 0 })),
        placement: whole.placement,
        containers: [(key.to_string(), container)].into(),
        ..Default::default()
    };
    let plan = context.client.plan_job(PlanJobRequest { spec: Some(spec), ..Default::default() }).await?;
    // The etag of a plan has a fingerprint of each image that was resolved.
    let seen = api::parse_etag(&plan.etag).map_err(|error| Failure::of_api(&error))?;
    Ok(seen.and_then(|seen| seen.images.into_iter().next()).ok_or_else(|| plan.warnings.join("; ")))
}
