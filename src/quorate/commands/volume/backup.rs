//! `volume backup`, `volume backups` and `volume restore`

use std::time::Duration;

use clap::Args;
use quorate_base::Timestamp;
use quorate_client::Client;
use quorate_wire::api;
use quorate_wire::common::{moment, timestamp};

use super::transfers::{StartArgs, report, settle};
use super::{find, label, qualify};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::confirm;
use crate::cli::time::time_arg;
use crate::cli::wait::display::Display;
use crate::render::volume_transfer::{BACKUPS, short_id};
use crate::render::words::{printable, since};
use crate::transfer::warn;

const BACKUP_EXAMPLES: &str = "\
The target comes from the volume's job or from a policy: see quorate volume policy set.

Examples:
  # Back up a volume, with the other volumes of its tasks
  quorate volume backup pgdata
  # Read the backup back in full
  quorate volume backup pgdata --verify";

const RESTORE_EXAMPLES: &str = "\
A restore in place restarts the volume's tasks once the data is complete, and keeps what it replaces as another volume.
By default it takes this cluster's newest backup, but none that is unverified, or in which the volume is empty.

Examples:
  # Go back to the newest backup
  quorate volume restore pgdata
  # Go back to before a mistake
  quorate volume restore pgdata --at 2h
  # Look at an older one in a new volume
  quorate volume restore pgdata --backup 4f1c9a2e --to pgdata-monday";

/// Outlasts the time for which the managers wait for a target, so that their error arrives.
const LIST_DEADLINE: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(after_help = BACKUP_EXAMPLES)]
pub(crate) struct BackupArgs {
    /// NAME or NAMESPACE/NAME
    name: String,
    /// Read the backup back in full, even if that is not due
    #[arg(long)]
    verify: bool,
    /// Create the repository anew if the one with the earlier backups is gone
    #[arg(long)]
    init: bool,
    #[command(flatten)]
    start: StartArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  # List them, oldest first\n  quorate volume backups pgdata")]
pub(crate) struct BackupsArgs {
    /// NAME or NAMESPACE/NAME; the volume need not exist
    name: String,
    /// The node that reads the target [default: that of the last backup]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = RESTORE_EXAMPLES)]
pub(crate) struct RestoreArgs {
    /// NAME or NAMESPACE/NAME; the volume need not exist
    name: String,
    /// The backup's ID, or the start of it [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Take the newest backup up to this time, such as 2h or 2026-01-31T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = time_arg, conflicts_with = "backup")]
    at: Option<Timestamp>,
    /// Take a backup of the cluster with this ID, as `volume backups` lists it
    #[arg(long, value_name = "ID", conflicts_with = "backup")]
    from_cluster: Option<String>,
    /// Restore to a new volume with this name
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// Node for the data [default: that of the volume]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    start: StartArgs,
}

fn patient_client(context: &Context) -> Client {
    context.client.with_deadline(context.global.timeout.unwrap_or(LIST_DEADLINE))
}

pub(super) async fn start(context: &Context, args: BackupArgs) -> Result<(), Failure> {
    let (namespace, name) = qualify(context, &args.name);
    let request = api::BackupVolumeRequest {
        namespace,
        name,
        limit_rate: args.start.limit_rate(),
        verify: args.verify,
        init: args.init,
        request_id: context.request_id(1)?,
    };
    let mut response = context.client.backup_volume(request).await?;
    context.observe(response.meta.as_ref());
    let transfer = settle(context, &args.start, response.transfer.take()).await?;
    response.transfer = Some(transfer.clone());
    report(context, &response, &transfer)
}

pub(super) async fn list(context: &Context, args: BackupsArgs) -> Result<(), Failure> {
    let (namespace, name) = qualify(context, &args.name);
    let request =
        api::ListVolumeBackupsRequest { namespace, name, node: args.node.unwrap_or_default(), choice: None };
    let all = patient_client(context).list_volume_backups(request).await?;
    let printer = &context.printer;
    let empty = format!("no backups in {}", printable(&all.target));
    let table = || printer.table_or(&empty, BACKUPS, &all.backups, &ListArgs::default());
    printer.list(&all, &all.backups, |backup| backup.id.clone(), table)
}

pub(super) async fn restore(context: &Context, args: RestoreArgs) -> Result<(), Failure> {
    let (namespace, name) = qualify(context, &args.name);
    let (backup_id, warned) = match &args.backup {
        Some(id) => (id.clone(), Vec::new()),
        None => Box::pin(choose(context, &namespace, &name, &args)).await?,
    };
    if args.to.is_none() && has_data(context, &namespace, &name).await? {
        let backup = format!("backup {}", short_id(&backup_id));
        let question = format!(
            "Restart the tasks of volume {} on {backup}, with their other volumes? The current data is kept aside.",
            label(&namespace, &name)
        );
        confirm(&context.global, &question)?;
    }
    let request = api::RestoreVolumeRequest {
        namespace,
        name,
        backup_id,
        new_name: args.to.unwrap_or_default(),
        node: args.node.unwrap_or_default(),
        limit_rate: args.start.limit_rate(),
        request_id: context.request_id(1)?,
    };
    let mut response = patient_client(context).restore_volume(request).await?;
    for warning in response.warnings.iter().filter(|warning| !warned.contains(warning)) {
        warn(context, warning);
    }
    context.observe(response.meta.as_ref());
    let transfer = settle(context, &args.start, response.transfer.take()).await?;
    response.transfer = Some(transfer.clone());
    report(context, &response, &transfer)
}

/// Shows the backup that the managers choose, and returns its ID and the warnings about it.
async fn choose(
    context: &Context,
    namespace: &str,
    name: &str,
    args: &RestoreArgs,
) -> Result<(String, Vec<String>), Failure> {
    let choice = api::VolumeBackupChoice {
        time: args.at.map(timestamp),
        cluster: args.from_cluster.clone().unwrap_or_default(),
    };
    let request = api::ListVolumeBackupsRequest {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        node: args.node.clone().unwrap_or_default(),
        choice: Some(choice),
    };
    let response = patient_client(context).list_volume_backups(request).await?;
    let chosen = response.chosen.unwrap_or_default();
    let age = since(chosen.time.as_ref(), context.now(), moment);
    Display::new(context).note(context, &format!("taking backup {}, {age} old", short_id(&chosen.id)));
    response.warnings.iter().for_each(|warning| warn(context, warning));
    Ok((chosen.id, response.warnings))
}

async fn has_data(context: &Context, namespace: &str, name: &str) -> Result<bool, Failure> {
    Ok(find(context, namespace, name)
        .await?
        .is_some_and(|volume| volume.state() != api::VolumeState::Unbound))
}
