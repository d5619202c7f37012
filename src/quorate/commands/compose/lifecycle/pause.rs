//! `compose pause` and `compose unpause`

use clap::Args;

use super::operation::{Action, Request};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::Selection;

const EXAMPLES: &str = "\
A paused container keeps its memory and its node, and its health checks rest. unpause and up resume it.

Examples:
  # Freeze a worker
  quorate compose pause worker
  # Resume every paused service
  quorate compose unpause";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PauseArgs {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

pub(super) async fn run(context: &Context, args: PauseArgs, action: Action) -> Result<(), Failure> {
    let selection = Selection::of(context, &args.change.project, &args.services).await?;
    Request { stack: &selection.stack, services: selection.names(), action, dry_run: args.change.dry_run }
        .run(context)
        .await
}
