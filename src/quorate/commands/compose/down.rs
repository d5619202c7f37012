//! `compose down`

use clap::{ArgAction, Args};
use quorate_client::ClientError;
use quorate_wire::api::{self, Job, StackChange, Volume};
use quorate_wire::common::volume::Source;
use quorate_wire::status::Reason;
use serde_json::json;

use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::cli::print::print;
use crate::cli::wait::group::{self, Member};
use crate::cli::wait::has_reason;
use crate::commands::job::warn;
use crate::render::stack::volume_location;

const EXAMPLES: &str = "\
Stops each service before those that it depends on. External networks, volumes, secrets and configs are never removed.

Examples:
  # Remove the stack of this directory
  quorate compose down
  # Remove a stack by name, and delete all its data
  quorate compose -p shop down --volumes --directories";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DownArgs {
    /// Remove only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Also delete the stack's named and anonymous volumes and their data
    #[arg(short, long, conflicts_with = "services")]
    pub(super) volumes: bool,
    /// Also delete what the containers have written to the project's ./directories
    #[arg(long, conflicts_with = "services")]
    directories: bool,
    /// Also remove services that are no longer in the file (the default)
    #[arg(long)]
    remove_orphans: bool,
    /// List what would be removed
    #[arg(long)]
    dry_run: bool,
    /// Log client activity to standard error
    // Replaces the global flag, so that -v means --volumes as in Docker Compose.
    #[arg(long, action = ArgAction::Count)]
    verbose: u8,
}

/// What a stack owns besides jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Network,
    Secret,
    Config,
    Volume,
}

impl Kind {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Volume => "volume",
        }
    }
}

pub(super) async fn run(context: &Context, args: DownArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.project)?;
    let jobs = stack.jobs(context, &args.services).await?;
    let mut objects = Vec::new();
    let mut kept = Vec::new();
    if args.services.is_empty() {
        objects = owned(context, &stack, true).await?;
        kept = stack.volumes(context).await?;
    }
    let names = kept.iter().map(|volume| volume.name.clone());
    let directories: Vec<String> = names.filter(|name| holds_directory(&stack, &jobs, name)).collect();
    let is_deleted =
        |volume: &Volume| if directories.contains(&volume.name) { args.directories } else { args.volumes };
    let deleted = kept.extract_if(.., |volume| is_deleted(volume));
    objects.extend(deleted.map(|volume| (Kind::Volume, volume.name)));
    context.request_id(jobs.len() + objects.len())?;
    let mut removed: Vec<(&str, String)> = jobs.iter().map(|job| ("job", job.name.clone())).collect();
    let mut failures = Vec::new();
    if !args.dry_run {
        remove_jobs(context, &stack, jobs).await?;
    }
    for (kind, name) in objects {
        match if args.dry_run { Ok(()) } else { delete(context, &stack, kind, &name).await } {
            Ok(()) => removed.push((kind.as_str(), name)),
            Err(error) if kind != Kind::Volume && has_reason(&error, Reason::ResourceInUse) => {
                warn(&context.global, Failure::from(error).message());
            }
            Err(error) => failures.push(error.into()),
        }
    }
    let listed: Vec<_> = removed.iter().map(|(kind, name)| json!({"kind": kind, "name": name})).collect();
    context.written(&json!({"removed": listed, "keptVolumes": kept}), &stack.to_string(), || {
        let outcome = match () {
            () if !failures.is_empty() => "partly removed",
            () if removed.is_empty() => "nothing to remove",
            () if args.dry_run => "would remove",
            () => "removed",
        };
        let mut lines = vec![format!("stack {stack}: {outcome}")];
        lines.extend(removed.iter().map(|(kind, name)| format!("- {kind:<7}  {name}")));
        lines.extend(kept.iter().map(|volume| {
            let flag = if directories.contains(&volume.name) { "--directories" } else { "--volumes" };
            format!("kept {}; {flag} deletes it", volume_location(volume))
        }));
        lines.join("\n")
    })?;
    Failure::of_all(failures).map_or(Ok(()), Err)
}

/// Whether a volume stands in for a `./directory`, which Docker Compose never deletes. In doubt it does.
fn holds_directory(stack: &Stack, jobs: &[Job], volume: &str) -> bool {
    let Some(directory_key) = quorate_compose::directory_key(&stack.name, volume) else { return false };
    let mut declared = jobs.iter().filter_map(|job| job.spec.as_ref()).flat_map(|spec| &spec.volumes);
    let has_other_key = declared.any(|(key, declared)| {
        key != directory_key
            && matches!(&declared.source, Some(Source::Named(named)) if named.source == volume)
    });
    !has_other_key
}

/// Purges the jobs in waves: first those that no remaining job depends on.
async fn remove_jobs(context: &Context, stack: &Stack, mut jobs: Vec<Job>) -> Result<(), Failure> {
    while !jobs.is_empty() {
        let options = jobs.iter().filter_map(|job| job.spec.as_ref()?.job_options.as_ref());
        let needed: Vec<String> =
            options.flat_map(|options| &options.depends_on).map(|one| one.job.clone()).collect();
        // In a cycle no job can go first, so all go together.
        let is_cycle = jobs.iter().all(|job| needed.contains(&job.name));
        let mut wave = Vec::new();
        let mut revision = 0;
        let can_go = |job: &mut Job| is_cycle || !needed.contains(&job.name);
        for Job { namespace, name, .. } in jobs.extract_if(.., can_go) {
            wave.push(Member::purged(stack.key(&name)));
            let request = api::DeleteJobRequest { namespace, name, purge: true, ..Default::default() };
            match context.client.delete_job(request).await {
                Ok(response) => revision = response.revision,
                Err(error) if has_reason(&error, Reason::JobNotFound) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let waited = group::wait(context, &wave, revision).await;
        waited.map_err(|failure| failure.first_hint("repeat quorate compose down to remove the rest"))?;
    }
    Ok(())
}

/// Removes the stack's networks, secrets and configs that are neither in `wanted` nor used by any job.
pub(super) async fn prune(context: &Context, stack: &Stack, wanted: &[StackChange]) -> Result<(), Failure> {
    for (kind, name) in owned(context, stack, false).await? {
        if wanted.iter().any(|change| change.kind == kind.as_str() && change.name == name) {
            continue;
        }
        match delete(context, stack, kind, &name).await {
            Ok(()) if context.json() || context.names_only() => {}
            Ok(()) => print(&format!("- {:<7}  {name}", kind.as_str()))?,
            Err(error) if has_reason(&error, Reason::ResourceInUse) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The stack's networks, secrets and configs. With `all`, also those that jobs use.
async fn owned(context: &Context, stack: &Stack, all: bool) -> Result<Vec<(Kind, String)>, Failure> {
    macro_rules! list {
        ($items:ident, $request:ident) => {{
            let namespace = stack.namespace.clone();
            let selector = format!("quorate.stack={}", stack.name);
            pages::$items(context, api::$request { namespace, selector, ..Default::default() }).await?.$items
        }};
    }
    let mut found = Vec::new();
    let data = [
        (Kind::Secret, list!(secrets, ListSecretsRequest)),
        (Kind::Config, list!(configs, ListConfigsRequest)),
    ];
    for (kind, mut objects) in data {
        objects.retain(|object| all || object.versions.iter().all(|version| version.jobs.is_empty()));
        found.extend(objects.into_iter().map(|object| (kind, object.name)));
    }
    let networks =
        list!(networks, ListNetworksRequest).into_iter().filter(|network| all || network.jobs.is_empty());
    found.extend(networks.map(|network| (Kind::Network, network.name)));
    Ok(found)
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
        Kind::Volume => call!(delete_volume, DeleteVolumeRequest).map(|response| {
            for node in response.waiting_nodes {
                warn(
                    &context.global,
                    &format!("node {node} keeps the data of volume {name} until it returns"),
                );
            }
        }),
    };
    deleted.or_else(|error| if has_reason(&error, Reason::ResourceNotFound) { Ok(()) } else { Err(error) })
}
