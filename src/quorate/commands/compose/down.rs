//! `compose down`

use clap::{ArgAction, Args};
use quorate_client::ClientError;
use quorate_model::Name;
use quorate_wire::api::removal::is_known_directory;
use quorate_wire::api::{
    self, PlanStackRemovalRequest, PlanStackRemovalResponse, RemovalWave, StackChange, StackPruning, Volume,
};
use quorate_wire::status::Reason;
use serde_json::json;

use super::deployed::Stack;
use super::project::ProjectArgs;
use super::shutdown::ShutdownArgs;
use super::{no_meaning, pulled, removal, volumes};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::print;
use crate::cli::wait::group::{self, Member};
use crate::cli::wait::has_reason;
use crate::cli::with_client;
use crate::commands::job::warn;
use crate::render::stack::volume_location;

const EXAMPLES: &str = "\
Stops each service before those that it depends on. External networks, volumes, secrets and configs are never removed.

Examples:
  # Remove the stack of this directory
  quorate compose down
  # Remove a stack by name, and delete all its data
  quorate compose -p shop down --volumes --directories";

#[derive(Debug, Default, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DownArgs {
    /// Remove only these services
    #[arg(value_name = "SERVICE")]
    pub(super) services: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Also delete the stack's named and anonymous volumes and their data
    #[arg(short, long, conflicts_with = "services")]
    pub(super) volumes: bool,
    /// Also delete what the containers have written to the project's ./directories
    #[arg(long, conflicts_with = "services")]
    pub(super) directories: bool,
    /// Also remove services that are no longer in the file (the default)
    #[arg(long)]
    pub(super) remove_orphans: bool,
    /// List what would be removed
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) shutdown: ShutdownArgs,
    #[arg(long, help = no_meaning::HELP, value_name = "WHICH", value_parser = ["local", "all"])]
    pub(super) rmi: Option<String>,
    /// Log client activity to standard error
    // Replaces the global flag, so that -v means --volumes as in Docker Compose.
    #[arg(long, action = ArgAction::Count)]
    pub(super) verbose: u8,
}

/// What a stack owns besides jobs and volumes.
#[derive(Clone, Copy)]
enum Kind {
    Network,
    Secret,
    Config,
}

impl Kind {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}

pub(super) fn dispatch(
    mut global: Global,
    outer: ProjectArgs,
    dry_run: bool,
    mut args: DownArgs,
) -> Result<(), Failure> {
    args.project = outer.merge(args.project);
    args.dry_run |= dry_run;
    args.shutdown.separate(&mut global);
    let why = "the cluster deletes unused images by itself, and docker image rm deletes this machine's";
    no_meaning::ignore(&global, args.rmi.is_some(), "--rmi", why);
    with_client(global, args, run)
}

async fn run(context: &Context, args: DownArgs) -> Result<(), Failure> {
    remove(context, &Stack::select(context, &args.project)?, args).await
}

/// Removes a stack, whatever project `args` select.
pub(super) async fn remove(context: &Context, stack: &Stack, args: DownArgs) -> Result<(), Failure> {
    if args.shutdown.grace.is_some() {
        args.shutdown.warn_if_too_long(&context.global, &stack.jobs(context, &args.services).await?);
    }
    let request = PlanStackRemovalRequest {
        services: args.services,
        volumes: args.volumes,
        directories: args.directories,
        ..Default::default()
    };
    let plan = removal::plan(context, stack, request).await?;
    let objects = objects(&plan);
    let mut removed: Vec<(&str, String)> =
        plan.waves.iter().flat_map(|wave| &wave.jobs).map(|job| ("job", job.clone())).collect();
    // Jobs are reported by name, not by wave.
    removed.sort();
    context.request_id(removed.len() + objects.len() + plan.volumes.len())?;
    let mut failures = Vec::new();
    if !args.dry_run {
        remove_jobs(context, stack, &plan.waves, args.shutdown).await?;
    }
    for (kind, name) in objects {
        match if args.dry_run { Ok(()) } else { delete(context, stack, kind, &name).await } {
            Ok(()) => removed.push((kind.as_str(), name)),
            Err(error) if has_reason(&error, Reason::ResourceInUse) => {
                warn(&context.global, Failure::from(error).message());
            }
            Err(error) => failures.push(error.into()),
        }
    }
    if args.dry_run {
        removed.extend(plan.volumes.iter().map(|name| ("volume", name.clone())));
    } else if args.volumes || args.directories {
        let (deleted, failed) = volumes::erase(context, stack, &plan.volumes).await;
        removed.extend(deleted.into_iter().map(|name| ("volume", name)));
        failures.extend(failed);
    }
    let listed: Vec<_> = removed.iter().map(|(kind, name)| json!({"kind": kind, "name": name})).collect();
    let kept: Vec<&Volume> = plan.kept_volumes.iter().filter_map(|kept| kept.volume.as_ref()).collect();
    context.written(&json!({"removed": listed, "keptVolumes": kept}), &stack.to_string(), || {
        let outcome = match () {
            () if !failures.is_empty() => "partly removed",
            () if removed.is_empty() => "nothing to remove",
            () if args.dry_run => "would remove",
            () => "removed",
        };
        let mut lines = vec![format!("stack {stack}: {outcome}")];
        lines.extend(removed.iter().map(|(kind, name)| format!("- {kind:<7}  {name}")));
        lines.extend(plan.kept_volumes.iter().filter_map(|kept| {
            let volume = kept.volume.as_ref()?;
            let flags = match kept.directory {
                true if is_known_directory(volume) => "--directories",
                true => "--volumes with --directories",
                false => "--volumes",
            };
            Some(format!("kept {}; {flags} deletes it", volume_location(volume)))
        }));
        lines.join("\n")
    })?;
    Failure::of_all(failures).map_or(Ok(()), Err)
}

/// What a plan deletes after its jobs and before its volumes, in order.
fn objects(plan: &PlanStackRemovalResponse) -> Vec<(Kind, String)> {
    let by_kind =
        [(Kind::Secret, &plan.secrets), (Kind::Config, &plan.configs), (Kind::Network, &plan.networks)];
    by_kind.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.clone()))).collect()
}

/// Purges each wave of jobs, and waits until it is gone.
async fn remove_jobs(
    context: &Context,
    stack: &Stack,
    waves: &[RemovalWave],
    shutdown: ShutdownArgs,
) -> Result<(), Failure> {
    for RemovalWave { jobs } in waves {
        let mut wave = Vec::new();
        let mut revision = 0;
        for job in jobs {
            wave.push(Member::purged(stack.key(job)));
            let namespace = stack.namespace.clone();
            let name = job.clone();
            let request = api::DeleteJobRequest { namespace, name, purge: true, ..Default::default() };
            match context.client.delete_job(request).await {
                Ok(response) => revision = response.revision,
                Err(error) if has_reason(&error, Reason::JobNotFound) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let waited =
            shutdown.enforce(context, stack, jobs, Box::pin(group::wait(context, &wave, revision))).await;
        waited.map_err(|failure| failure.first_hint("repeat quorate compose down to remove the rest"))?;
    }
    Ok(())
}

/// Removes the stack's networks, secrets and configs that are neither in `wanted` nor used by any job. What `pull` has
/// recorded for the `inactive` jobs stays.
pub(super) async fn prune(
    context: &Context,
    stack: &Stack,
    wanted: &[StackChange],
    inactive: &[Name],
) -> Result<(), Failure> {
    let names = |kind: Kind| -> Vec<String> {
        wanted
            .iter()
            .filter(|change| change.kind == kind.as_str())
            .map(|change| change.name.clone())
            .collect()
    };
    // Older clients gave the records of `compose pull` the label of the stack.
    let records = inactive.iter().map(|job| pulled::config_name(job.as_str()));
    let pruning = StackPruning {
        keep_secrets: names(Kind::Secret),
        keep_configs: names(Kind::Config).into_iter().chain(records).collect(),
        keep_networks: names(Kind::Network),
    };
    let request = PlanStackRemovalRequest { prune: Some(pruning), ..Default::default() };
    let plan = removal::plan(context, stack, request).await?;
    for (kind, name) in objects(&plan) {
        match delete(context, stack, kind, &name).await {
            Ok(()) if context.json() || context.names_only() => {}
            Ok(()) => print(&format!("- {:<7}  {name}", kind.as_str()))?,
            Err(error) if has_reason(&error, Reason::ResourceInUse) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

async fn delete(context: &Context, stack: &Stack, kind: Kind, name: &str) -> Result<(), ClientError> {
    macro_rules! call {
        ($method:ident, $request:ident) => {{
            let namespace = stack.namespace.clone();
            let name = name.to_owned();
            Box::pin(context.client.$method(api::$request { namespace, name, ..Default::default() })).await
        }};
    }
    let deleted = match kind {
        Kind::Network => call!(delete_network, DeleteNetworkRequest).map(drop),
        Kind::Secret => call!(delete_secret, DeleteSecretRequest).map(drop),
        Kind::Config => call!(delete_config, DeleteConfigRequest).map(drop),
    };
    deleted.or_else(|error| if has_reason(&error, Reason::ResourceNotFound) { Ok(()) } else { Err(error) })
}
