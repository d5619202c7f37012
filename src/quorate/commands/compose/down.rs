//! `compose down`

use clap::{ArgAction, Args};
use quorate_wire::api::removal::is_known_directory;
use quorate_wire::api::{RemoveStackRequest, RemovedObject, StackOperation, Volume};
use quorate_wire::common::duration;
use serde_json::json;

use super::deployed::Stack;
use super::follow::{self, Follow};
use super::project::ProjectArgs;
use super::shutdown::ShutdownArgs;
use super::{no_meaning, older};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::with_client;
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
    let grace = args.shutdown.grace;
    let request = RemoveStackRequest {
        namespace: stack.namespace.clone(),
        name: stack.name.clone(),
        services: args.services,
        request_id: context.request_id(1)?,
        validate_only: args.dry_run,
        wait: None,
        grace: grace.map(duration),
        volumes: args.volumes,
        directories: args.directories,
    };
    let operation = match context.client.remove_stack(request.clone()).await {
        Ok(response) => {
            let follow = Follow { operation: response.operation, grace, ..Follow::default() };
            follow::run(context, stack, follow).await?.operation.unwrap_or_default()
        }
        Err(error) if older::is_too_old(&error) => {
            let removed = Box::pin(older::removal::remove(context, stack, request)).await;
            removed.map_err(|failure| failure.hint("repeat quorate compose down to remove the rest"))?
        }
        Err(error) => return Err(error.into()),
    };
    let checked = follow::check_operation(&operation);
    let outcome = match () {
        () if checked.is_err() => "partly removed",
        () if operation.removed.is_empty() => "nothing to remove",
        () if args.dry_run => "would remove",
        () => "removed",
    };
    let kept: Vec<&Volume> = operation.kept_volumes.iter().filter_map(|kept| kept.volume.as_ref()).collect();
    let document = json!({"removed": operation.removed, "keptVolumes": kept});
    context.written(&document, &stack.to_string(), || describe(stack, outcome, &operation))?;
    checked
}

pub(super) fn removed_line(RemovedObject { kind, name }: &RemovedObject) -> String {
    let is_path = kind == "volume" && name.starts_with("location.");
    let remark = if is_path { " (only its record; the files stay)" } else { "" };
    format!("- {kind:<7}  {name}{remark}")
}

fn describe(stack: &Stack, outcome: &str, operation: &StackOperation) -> String {
    let mut lines = vec![format!("stack {stack}: {outcome}")];
    lines.extend(operation.removed.iter().map(removed_line));
    lines.extend(operation.kept_volumes.iter().filter_map(|kept| {
        let volume = kept.volume.as_ref()?;
        if !volume.location.is_empty() {
            return Some(format!("kept {}, which Quorate never deletes", volume_location(volume)));
        }
        let flags = match kept.directory {
            true if is_known_directory(volume) => "--directories",
            true => "--volumes with --directories",
            false => "--volumes",
        };
        Some(format!("kept {}; {flags} deletes it", volume_location(volume)))
    }));
    if operation.omitted_kept_volumes > 0 {
        lines.push(format!(
            "kept {} more volumes; quorate volume ls lists them",
            operation.omitted_kept_volumes
        ));
    }
    lines.join("\n")
}
