//! `compose stop`

use clap::Args;

use super::operation::{Action, Request};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::Selection;
use crate::commands::compose::shutdown::ShutdownArgs;

const EXAMPLES: &str = "\
Stops each service before those that it depends on. Volumes, replica counts and the deployed version stay.

Examples:
  # Stop the stack of this directory
  quorate compose stop
  # Give one service two seconds to stop
  quorate compose stop -t 2 worker";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StopArgs {
    /// Stop only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    #[command(flatten)]
    pub(super) shutdown: ShutdownArgs,
}

pub(super) async fn run(context: &Context, args: StopArgs) -> Result<(), Failure> {
    let selection = Selection::of(context, &args.change.project, &args.services).await?;
    if args.services.is_empty() {
        selection.warn_of_others(context);
    }
    let action = Action::Stop { grace: args.shutdown.grace };
    let request = Request {
        stack: &selection.stack,
        services: selection.names(),
        action,
        dry_run: args.change.dry_run,
    };
    if args.services.is_empty() && selection.all.is_empty() {
        return request.run_without_services(context).await;
    }
    request.run(context).await
}
