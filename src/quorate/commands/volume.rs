//! `volume`

mod accept;
mod backup;
pub(super) mod erasure;
mod export;
mod import;
mod policy;
mod promote;
pub(super) mod transfers;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use quorate_model::quantity::parse_memory;
use quorate_wire::api::change::Object;
use quorate_wire::api::{self, ObjectKind, StorageClass, Volume, VolumeState};
use quorate_wire::common::{CopyOf, CopyRole};
use quorate_wire::status::Reason;

use self::erasure::Deleted;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::list::ListArgs;
use crate::cli::print::confirm;
use crate::cli::suggest::suggest_volume;
use crate::cli::wait::has_reason;
use crate::cli::watch::redraw::clear;
use crate::cli::{pages, watch, with_client};
use crate::render::volume::{CLASSES, COLUMNS, details, summary};
use crate::render::words::printable;

const CREATE_EXAMPLES: &str = "\
Examples:
  # Reserve 10 GiB on the node with the most room
  quorate volume create pgdata --size 10GiB
  # Use a storage class of one node
  quorate volume create pgdata --size 100GiB --class ssd --node n2
  # Share an NFS export between all nodes
  quorate volume create media --opt type=nfs --opt o=addr=192.0.2.10 --opt device=:/media";

#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// Create a volume
    #[command(after_help = CREATE_EXAMPLES)]
    Create(CreateArgs),
    /// List volumes
    #[command(after_help = "Examples:\n  # Show where the data is\n  quorate volume ls -o wide")]
    Ls(ListArgs),
    /// Show a volume's location and users
    #[command(
        after_help = "Examples:\n  # Show the volume of a job's first replica\n  quorate volume inspect db.data.0"
    )]
    Inspect {
        /// NAME or NAMESPACE/NAME
        name: String,
    },
    /// Write a volume's data as a tar archive
    Export(export::ExportArgs),
    /// Fill a volume from a tar archive or a Docker volume
    Import(import::ImportArgs),
    /// Move a volume and its tasks to another node
    Move(transfers::MoveArgs),
    /// Put the standby copy, or another one, in a volume's place
    Promote(promote::PromoteArgs),
    /// Accept a volume's present content after its data has vanished
    Accept(accept::AcceptArgs),
    /// Back up a volume now
    Backup(backup::BackupArgs),
    /// List the backups of a volume
    Backups(backup::BackupsArgs),
    /// Restore a backup, in place or to a new volume
    Restore(backup::RestoreArgs),
    /// List moves, backups and restores, or wait for one
    Transfers(transfers::TransfersArgs),
    /// Cancel the move, backup or restore of a volume
    #[command(after_help = "Examples:\n  # Keep the data where it is\n  quorate volume cancel pgdata")]
    Cancel {
        /// NAME or NAMESPACE/NAME
        name: String,
    },
    /// Schedule backups and standby copies
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Delete volumes and their data
    #[command(after_help = "Examples:\n  # Delete without a prompt\n  quorate volume rm pgdata --yes")]
    Rm(RemoveArgs),
    /// List the storage classes of the nodes, with their free capacity
    #[command(after_help = "Examples:\n  # See where a volume fits\n  quorate volume classes")]
    Classes,
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// NAME or NAMESPACE/NAME
    name: String,
    /// Size to reserve and enforce, such as 10GiB [default: unlimited]
    #[arg(long)]
    size: Option<String>,
    /// Storage class [default: local]
    #[arg(long, alias = "type")]
    class: Option<String>,
    /// Node for the data [default: the one with the most room, or without a size that of the first task]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Set a label; repeatable
    #[arg(short, long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Docker volume driver, instead of a class and a size
    #[arg(long)]
    driver: Option<String>,
    /// Set an option of the driver; repeatable
    #[arg(long = "opt", value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Every node reaches the same data; implied for plugins and network file systems
    #[arg(long)]
    shared: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// NAME or NAMESPACE/NAME
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Delete it although a task waits for it, such as after the loss of its node, or although it is a synchronous path
    #[arg(long)]
    force: bool,
}

pub(super) fn dispatch(global: Global, command: VolumeCommand) -> Result<(), Failure> {
    with_client(global, command, run)
}

async fn run(context: &Context, command: VolumeCommand) -> Result<(), Failure> {
    match command {
        VolumeCommand::Create(args) => Box::pin(create(context, args)).await,
        VolumeCommand::Ls(args) => Box::pin(list(context, &args)).await,
        VolumeCommand::Inspect { name } => Box::pin(inspect(context, &name)).await,
        VolumeCommand::Export(args) => Box::pin(export::run(context, args)).await,
        VolumeCommand::Import(args) => Box::pin(import::run(context, args)).await,
        VolumeCommand::Move(args) => Box::pin(transfers::start_move(context, args)).await,
        VolumeCommand::Promote(args) => Box::pin(promote::run(context, args)).await,
        VolumeCommand::Accept(args) => Box::pin(accept::run(context, args)).await,
        VolumeCommand::Backup(args) => Box::pin(backup::start(context, args)).await,
        VolumeCommand::Backups(args) => Box::pin(backup::list(context, args)).await,
        VolumeCommand::Restore(args) => Box::pin(backup::restore(context, args)).await,
        VolumeCommand::Transfers(args) => Box::pin(transfers::list(context, args)).await,
        VolumeCommand::Cancel { name } => Box::pin(transfers::cancel(context, &name)).await,
        VolumeCommand::Policy(command) => Box::pin(policy::run(context, command)).await,
        VolumeCommand::Rm(args) => Box::pin(remove(context, &args)).await,
        VolumeCommand::Classes => Box::pin(classes(context)).await,
    }
}

/// Splits `NAME` or `NAMESPACE/NAME`.
pub(super) fn qualify(context: &Context, text: &str) -> (String, String) {
    let default = context.namespace.as_ref().map_or("default", |namespace| namespace.as_str());
    let (namespace, name) =
        text.split_once('/').filter(|_| !text.starts_with('/')).unwrap_or((default, text));
    (namespace.to_owned(), name.to_owned())
}

/// The result of [`qualify`] as it is shown. The name may be an absolute path.
fn label(namespace: &str, name: &str) -> String {
    if name.starts_with('/') { name.to_owned() } else { format!("{namespace}/{name}") }
}

/// A volume that need not exist.
async fn find(context: &Context, namespace: &str, name: &str) -> Result<Option<Volume>, Failure> {
    let request = api::GetVolumeRequest {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        read: context.read(),
    };
    match context.client.get_volume(request).await {
        Ok(found) => Ok(found.volume),
        Err(error) if has_reason(&error, Reason::ResourceNotFound) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn full_name(volume: &Volume) -> String {
    format!("{}/{}", volume.namespace, volume.name)
}

fn pairs(texts: &[String]) -> BTreeMap<String, String> {
    let pairs = texts.iter().map(|text| text.split_once('=').unwrap_or((text, "")));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// The value of `--size`, where 0 means unlimited.
fn size_bytes(flag: Option<&str>) -> Result<u64, Failure> {
    flag.map_or(Ok(0), |text| parse_memory("--size", text))
        .map_err(|invalid| Failure::new(exit::INVALID, invalid.to_string()))
}

async fn create(context: &Context, args: CreateArgs) -> Result<(), Failure> {
    let (namespace, name) = qualify(context, &args.name);
    let request = api::CreateVolumeRequest {
        namespace,
        name,
        size_bytes: size_bytes(args.size.as_deref())?,
        storage_class: args.class.unwrap_or_default(),
        node: args.node.unwrap_or_default(),
        labels: pairs(&args.labels),
        driver: args.driver.unwrap_or_default(),
        driver_options: pairs(&args.options),
        shared: args.shared,
        request_id: context.request_id(1)?,
    };
    let created = context.client.create_volume(request).await?;
    let volume = created.volume.clone().unwrap_or_default();
    let full = full_name(&volume);
    if volume.state() == VolumeState::Failed {
        return Err(Failure::new(exit::ERROR, format!("volume {full}: {}", summary(&volume)))
            .hint(format!("the node keeps trying; to give up: quorate volume rm {full}")));
    }
    context.written(&created, &full, || match volume.state() {
        VolumeState::Unbound => format!("volume {full}: created; its first task decides its node"),
        _ => format!("volume {full}: {}", summary(&volume)),
    })
}

async fn inspect(context: &Context, text: &str) -> Result<(), Failure> {
    let (namespace, name) = qualify(context, text);
    let request =
        api::GetVolumeRequest { namespace: namespace.clone(), name: name.clone(), read: context.read() };
    let found = match context.client.get_volume(request).await {
        Ok(found) => found,
        Err(error) if has_reason(&error, Reason::ResourceNotFound) => {
            return Err(suggest_volume(context, &namespace, &name, error.into()).await);
        }
        Err(error) => return Err(error.into()),
    };
    let volume = found.volume.clone().unwrap_or_default();
    let full = full_name(&volume);
    context.written(&found, &full, || {
        format!("volume {full}: {}\n{}", summary(&volume), details(&volume, context.now()))
    })
}

async fn remove(context: &Context, args: &RemoveArgs) -> Result<(), Failure> {
    let request_id = context.request_id(args.names.len())?;
    let mut failures = Vec::new();
    let mut remainders = BTreeMap::new();
    let mut are_all_paths = true;
    let mut titles = Vec::new();
    for text in &args.names {
        let (namespace, name) = qualify(context, text);
        // The deletion reports whatever is wrong with the name.
        let found = find(context, &namespace, &name).await.ok().flatten();
        let remainder = found.as_ref().and_then(remaining_data);
        remainders.extend(remainder.map(|text| (label(&namespace, &name), text)));
        titles.push(with_affected_path(text, found.as_ref()));
        are_all_paths &= found.is_some_and(|volume| !volume.location.is_empty() && volume.copy.is_none());
    }
    let action = if are_all_paths { "Forget the node of" } else { "Delete all data in" };
    confirm(&context.global, &format!("{action} volume {}?", titles.join(", ")))?;
    let mut volumes = Vec::new();
    for text in &args.names {
        let (namespace, name) = qualify(context, text);
        let request =
            api::DeleteVolumeRequest { namespace, name, force: args.force, request_id: request_id.clone() };
        match Deleted::request(context, request).await {
            Ok(volume) => volumes.push(volume),
            Err(error) => failures.push(error.into()),
        }
    }
    failures.extend(erasure::wait(context, &mut volumes).await.err());
    for Deleted { namespace, name, response } in volumes.iter().filter(|volume| !volume.is_pending()) {
        let full = label(namespace, name);
        context.written(response, &full, || {
            match (remainders.get(&full), response.waiting_nodes.join(", ").as_str()) {
                (Some(remainder), _) => format!("volume {full}: deleted; {remainder}"),
                (None, "") => format!("volume {full}: deleted"),
                (None, nodes) => format!("volume {full}: deleted; {nodes} will erase the data on return"),
            }
        })?;
    }
    Failure::of_all(failures).map_or(Ok(()), Err)
}

/// A copy that was set aside lies in a directory that is named after it.
fn is_set_aside(copy: &Volume) -> bool {
    copy.path.contains(&copy.name)
}

/// Whether it is a path that has its files only as long as it has its record.
fn is_synchronous_path(volume: &Volume) -> bool {
    volume.synchronous && volume.copy.is_none() && !volume.location.is_empty()
}

/// Adds to a volume's name the path that loses its files with it, where a user may have put others since.
fn with_affected_path(name: &str, volume: Option<&Volume>) -> String {
    let Some(volume @ Volume { location, node, .. }) = volume else { return name.to_owned() };
    if is_synchronous_path(volume) {
        printable(&format!(
            "{name} (synchronous: the files leave {location} on {node}, and become a kept copy)"
        ))
    } else if volume.frees_location && !is_set_aside(volume) {
        printable(&format!("{name} (everything in {location} on {node})"))
    } else {
        name.to_owned()
    }
}

/// What deleting the record of a path leaves on its node.
fn remaining_data(volume: &Volume) -> Option<String> {
    let Volume { location, node, .. } = volume;
    let text = match volume.copy.as_ref().map(CopyOf::role) {
        _ if is_synchronous_path(volume) => {
            format!("the files of {location} are now a kept copy on {node}, which quorate volume ls lists")
        }
        _ if location.is_empty() || volume.frees_location || volume.synchronous => return None,
        None => format!("the data stays in {location}"),
        Some(CopyRole::Kept | CopyRole::Retired) if !is_set_aside(volume) => {
            format!("the data stays in {location} on {node}")
        }
        Some(_) => return None,
    };
    Some(printable(&text))
}

async fn list(context: &Context, args: &ListArgs) -> Result<(), Failure> {
    if !args.watch {
        return show(context, args).await;
    }
    let changes = watch::namespaced_request(context, ObjectKind::Volume, args);
    let wanted = |object: &Object| match object {
        Object::Volume(one) => watch::matches_filters(context, COLUMNS, one.clone(), args),
        _ => Ok(false),
    };
    watch::list(context, changes, wanted, async || show(context, args).await).await
}

async fn show(context: &Context, args: &ListArgs) -> Result<(), Failure> {
    let namespace = context.listed_namespace();
    let selector = args.selector.clone().unwrap_or_default();
    let request = api::ListVolumesRequest { namespace, selector, read: context.read(), ..Default::default() };
    let mut all = pages::volumes(context, request).await?;
    let printer = &context.printer;
    printer.choose(COLUMNS, &mut all.volumes, args)?;
    if args.watch {
        clear()?;
    }
    printer
        .list(&all, &all.volumes, full_name, || printer.table_or("no volumes", COLUMNS, &all.volumes, args))
}

async fn classes(context: &Context) -> Result<(), Failure> {
    let all =
        context.client.list_storage_classes(api::ListStorageClassesRequest { read: context.read() }).await?;
    let printer = &context.printer;
    let name = |class: &StorageClass| format!("{}/{}", class.node, class.name);
    let empty = "no node with the docker runtime has reported its storage";
    printer.list(&all, &all.classes, name, || {
        printer.table_or(empty, CLASSES, &all.classes, &ListArgs::default())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_question_names_a_path_whose_files_are_deleted() {
        for (path, frees_location, expected) in [
            ("/srv/app", true, "kept (everything in /srv/app on m3)"),
            ("/srv/app", false, "kept"),
            ("/volumes/kept.copy/data", true, "kept"),
        ] {
            let copy = Volume {
                name: "kept".into(),
                location: "/srv/app".into(),
                node: "m3".into(),
                path: path.into(),
                frees_location,
                ..Volume::default()
            };
            assert_eq!(with_affected_path("kept", Some(&copy)), expected);
        }
    }

    #[test]
    fn the_files_of_a_synchronous_path_do_not_stay_there() {
        let path =
            Volume { location: "/srv/app".into(), node: "m3".into(), synchronous: true, ..Volume::default() };
        assert!(with_affected_path("/srv/app", Some(&path)).contains("the files leave /srv/app on m3"));
        assert!(remaining_data(&path).unwrap().contains("now a kept copy on m3"));

        let copy = Some(CopyOf { role: CopyRole::Kept.into(), ..CopyOf::default() });
        assert_eq!(remaining_data(&Volume { name: "kept".into(), copy, ..path }), None);
    }
}
