//! `compose up --no-recreate`: starts the services that are deployed as they are, and deploys only the others.

use quorate_compose::Project;

use super::{UpArgs, deploy};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::wait::display::succeeded;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::lifecycle::scale;
use crate::commands::compose::lifecycle::start::Starting;
use crate::commands::compose::{no_meaning, selection};
use crate::render::stack::service_name;

/// `wanted` is `project` as the flags adjust it.
pub(super) async fn run(
    context: &Context,
    project: Project,
    wanted: &Project,
    mut args: UpArgs,
) -> Result<(), Failure> {
    let stack = Stack::of(&project);
    let deployed = selection::services(context, &stack).await?;
    let find = |name: &str| deployed.iter().find(|job| job.name == name).cloned();
    let kept: Vec<_> =
        wanted.services.iter().filter_map(|service| find(service.spec.name.as_str())).collect();
    args.kept = kept.iter().map(|job| job.name.clone()).collect();
    let has_new_services = kept.len() < wanted.services.len();
    let why = "with --no-recreate and no new service, nothing is deployed; down SERVICE removes an orphan";
    no_meaning::refuse(args.remove_orphans && !has_new_services, "--remove-orphans", why)?;

    // These start first, because a new service may wait for them.
    let mut starting = Starting::default();
    if !args.dry_run {
        starting = Starting::request(context, &stack, &kept).await?;
    }
    for job in &kept {
        if let Some(count) = scale::count_named(&args.scale, service_name(job)) {
            starting.include(scale::request(context, &stack, job, count, args.dry_run).await?.revision);
        }
    }
    if has_new_services {
        Box::pin(deploy(context, project, &args)).await?;
    }
    starting.wait(context, &stack, args.waits_until_healthy()).await?;
    if !kept.is_empty() {
        succeeded(context, &format!("not recreated: {}", args.kept.join(", ")));
    }
    Ok(())
}
