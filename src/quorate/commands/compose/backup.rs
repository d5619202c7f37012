//! `compose backup` and `compose backups`

use clap::Args;
use quorate_wire::api::{BackupStackRequest, ListStackBackupsRequest, StackBackup};

use super::deployed::Stack;
use super::general::ChangeArgs;
use super::project::ProjectArgs;
use super::restore::prepare_if_absent;
use super::transfers;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::commands::volume::transfers::StartArgs;
use crate::render::stack::backup::{COLUMNS, omission, outcome, volumes};

const BACKUP_EXAMPLES: &str = "\
The target comes from x-quorate.backup or from a policy. Exits with 1 unless all data that has a target was saved.

Examples:
  # Back up the stack of this directory
  quorate compose backup
  # Back up a stack by name, and read the backup back in full
  quorate compose -p shop backup --verify";

const LIST_EXAMPLES: &str = "\
If the stack is not deployed, the target and its secrets come from the Compose file.

Examples:
  # List them, oldest first
  quorate compose backups";

#[derive(Debug, Args)]
#[command(after_help = BACKUP_EXAMPLES)]
pub(crate) struct BackupArgs {
    /// Read the backups back in full, even if that is not due
    #[arg(long)]
    verify: bool,
    /// Create the repository anew if the one with the earlier backups is gone
    #[arg(long)]
    init: bool,
    #[command(flatten)]
    start: StartArgs,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

#[derive(Debug, Args)]
#[command(after_help = LIST_EXAMPLES)]
pub(crate) struct BackupsArgs {
    /// The node that reads the target
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
}

pub(super) async fn start(context: &Context, args: BackupArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.change.project)?;
    let is_dry_run = args.change.dry_run;
    let request = BackupStackRequest {
        namespace: stack.namespace.clone(),
        name: stack.name.clone(),
        limit_rate: args.start.limit_rate(),
        verify: args.verify,
        init: args.init,
        request_id: context.request_id(1)?,
        validate_only: is_dry_run,
    };
    let call = async || context.client.backup_stack(request.clone()).await;
    let mut response = Box::pin(transfers::between_backups(context, &stack.namespace, call)).await??;
    context.observe(response.meta.as_ref());
    if !is_dry_run && !args.start.detach {
        transfers::await_all(context, &mut response.transfers).await?;
    }
    let paths = &response.paths;
    context.written(&response, &stack.to_string(), || {
        let started = response.transfers.iter().map(|transfer| {
            if is_dry_run {
                format!("would back up {}", volumes(transfer, paths))
            } else {
                outcome(transfer, paths)
            }
        });
        Vec::from_iter(started.chain(response.omitted.iter().map(omission))).join("\n")
    })?;
    transfers::verdict(&format!("the backup of stack {stack}"), &response.transfers, &response.omitted, paths)
}

pub(super) async fn list(context: &Context, args: BackupsArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.project)?;
    let prepared = Box::pin(prepare_if_absent(context, &stack, &args.project, true)).await?;
    let request = ListStackBackupsRequest {
        namespace: stack.namespace.clone(),
        name: stack.name.clone(),
        spec: prepared.map(|prepared| prepared.spec),
        node: args.node.unwrap_or_default(),
    };
    let all = transfers::patient_client(context).list_stack_backups(request).await?;
    let printer = &context.printer;
    let empty = format!("no backups of stack {stack}");
    let table = || printer.table_or(&empty, COLUMNS, &all.backups, &ListArgs::default());
    let id = |one: &StackBackup| one.backup.as_ref().map(|backup| backup.id.clone()).unwrap_or_default();
    printer.list(&all, &all.backups, id, table)
}
