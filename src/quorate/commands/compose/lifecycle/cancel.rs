//! `compose cancel`

use clap::Args;

use super::operation::{Action, Request};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::Selection;

const EXAMPLES: &str = "\
What the command has finished stays. To undo a whole release, use rollback.

Examples:
  # Give up an update that is waiting for its image
  quorate compose cancel
  # Show which services it would concern
  quorate compose cancel --dry-run";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CancelArgs {
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

pub(super) async fn run(context: &Context, args: CancelArgs) -> Result<(), Failure> {
    let Selection { stack, .. } = Selection::of(context, &args.change.project, &[]).await?;
    let action = Action::Cancel;
    Request { stack: &stack, services: Vec::new(), action, dry_run: args.change.dry_run }.run(context).await
}
