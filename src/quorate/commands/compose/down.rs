//! `compose down`

use std::collections::BTreeSet;

use clap::{ArgAction, Args};
use quorate_wire::api::removal::is_known_directory;
use quorate_wire::api::{ListVolumesRequest, RemoveStackRequest, RemovedObject, StackOperation, Volume};
use quorate_wire::common::{CopyRole, duration};
use serde_json::json;

use super::deployed::Stack;
use super::follow::{self, Follow};
use super::no_meaning;
use super::project::ProjectArgs;
use super::shutdown::ShutdownArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::{pages, with_client};
use crate::commands::job::warn;
use crate::render::stack::volume_location;
use crate::render::words::printable;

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
    let response = context.client.remove_stack(request).await?;
    let follow = Follow { operation: response.operation, grace, ..Follow::default() };
    let operation = follow::run(context, stack, follow).await?.operation.unwrap_or_default();
    let checked = follow::check_operation(&operation);
    let outcome = match () {
        () if checked.is_err() => "partly removed",
        () if operation.removed.is_empty() => "nothing to remove",
        () if args.dry_run => "would remove",
        () => "removed",
    };
    let kept: Vec<&Volume> = operation.kept_volumes.iter().filter_map(|kept| kept.volume.as_ref()).collect();
    let copies = kept_copies(context, stack, &operation).await;
    let document = json!({"removed": operation.removed, "keptVolumes": kept, "keptCopies": copies});
    context.written(&document, &stack.to_string(), || describe(stack, outcome, &operation, &copies))?;
    checked
}

/// The data that a failover or a restore has set aside. It belongs to no stack, so no flag deletes it.
async fn kept_copies(context: &Context, stack: &Stack, operation: &StackOperation) -> Vec<Volume> {
    let originals = volume_names(operation);
    if originals.is_empty() {
        return Vec::new();
    }
    let request = ListVolumesRequest { namespace: stack.namespace.clone(), ..Default::default() };
    match pages::volumes(context, request).await {
        Ok(all) => all.volumes.into_iter().filter(|volume| is_kept_copy_of(volume, &originals)).collect(),
        Err(_) => {
            warn(&context.global, "cannot look for kept copies of the volumes: see quorate volume ls");
            Vec::new()
        }
    }
}

/// The volumes that the stack had, whether they are removed or kept.
fn volume_names(operation: &StackOperation) -> BTreeSet<&str> {
    let removed = operation.removed.iter().filter(|one| one.kind == "volume").map(|one| one.name.as_str());
    let kept = operation.kept_volumes.iter().filter_map(|kept| Some(kept.volume.as_ref()?.name.as_str()));
    removed.chain(kept).collect()
}

fn is_kept_copy_of(volume: &Volume, originals: &BTreeSet<&str>) -> bool {
    volume
        .copy
        .as_ref()
        .is_some_and(|of| of.role() == CopyRole::Kept && originals.contains(of.volume.as_str()))
}

fn copy_line(copy: &Volume) -> String {
    let Volume { namespace, name, node, .. } = copy;
    let original = match &copy.copy {
        Some(of) if copy.location.is_empty() => &of.volume,
        _ => &copy.location,
    };
    printable(&format!(
        "kept an earlier copy of {original} on {node}; remove it with quorate volume rm {namespace}/{name}"
    ))
}

pub(super) fn removed_line(RemovedObject { kind, name }: &RemovedObject) -> String {
    let is_path = kind == "volume" && name.starts_with("location.");
    let remark = if is_path { " (only its record; the files stay)" } else { "" };
    format!("- {kind:<7}  {name}{remark}")
}

fn kept_path_line(path: &Volume) -> String {
    let location = volume_location(path);
    if path.synchronous {
        format!(
            "kept {location} with its record, because its files are in a synchronous volume; compose up without \
             standby.sync puts them back"
        )
    } else {
        format!("kept {location}, which Quorate never deletes")
    }
}

fn describe(stack: &Stack, outcome: &str, operation: &StackOperation, copies: &[Volume]) -> String {
    let mut lines = vec![format!("stack {stack}: {outcome}")];
    lines.extend(operation.removed.iter().map(removed_line));
    lines.extend(operation.kept_volumes.iter().filter_map(|kept| {
        let volume = kept.volume.as_ref()?;
        if !volume.location.is_empty() {
            return Some(kept_path_line(volume));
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
    lines.extend(copies.iter().map(copy_line));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use quorate_wire::common::CopyOf;

    use super::*;

    #[test]
    fn only_the_kept_copies_of_the_stacks_volumes_are_named() {
        let removed = vec![RemovedObject { kind: "volume".into(), name: "shop_data".into() }];
        let operation = StackOperation { removed, ..Default::default() };
        let copy = |of: &str, role: CopyRole| Volume {
            namespace: "default".into(),
            name: "0a1b".into(),
            node: "n1".into(),
            copy: Some(CopyOf { volume: of.into(), role: role.into(), set: 1 }),
            ..Default::default()
        };
        let originals = volume_names(&operation);
        assert!(is_kept_copy_of(&copy("shop_data", CopyRole::Kept), &originals));
        assert!(!is_kept_copy_of(&copy("shop_data", CopyRole::Standby), &originals));
        assert!(!is_kept_copy_of(&copy("blog_data", CopyRole::Kept), &originals));
        assert_eq!(
            copy_line(&copy("shop_data", CopyRole::Kept)),
            "kept an earlier copy of shop_data on n1; remove it with quorate volume rm default/0a1b"
        );
    }
}
