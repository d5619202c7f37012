//! `compose restart`

use clap::Args;

use super::operation::{Action, Request};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::Selection;
use crate::commands::compose::shutdown::ShutdownArgs;

const EXAMPLES: &str = "\
Restarts each container in place, so its files stay, and waits until it is as healthy as before. A replica that fails
ends the command, which spares the others. Stopped services are started. Changes to the file need up.

Examples:
  # Restart one service
  quorate compose restart web";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RestartArgs {
    /// Restart only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Leave out the services that depend on them with restart: true
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    pub(super) shutdown: ShutdownArgs,
}

pub(super) async fn run(context: &Context, args: RestartArgs) -> Result<(), Failure> {
    let mut selection = Selection::of(context, &args.change.project, &args.services).await?;
    if !args.no_deps {
        selection.add_restarting_dependents();
    }
    let action = Action::Restart { grace: args.shutdown.grace, no_deps: args.no_deps };
    Request { stack: &selection.stack, services: selection.names(), action, dry_run: args.change.dry_run }
        .run(context)
        .await
}
