//! `compose start`

use std::time::Duration;

use clap::Args;

use super::operation::{Action, Request};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::Selection;

const EXAMPLES: &str = "\
Starts each service after those that it depends on, and runs one-shot services again. Changes to the file need up.

Examples:
  # Start the stack of this directory
  quorate compose start
  # Start one service with its dependencies, and wait until they are healthy
  quorate compose start --wait web";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StartArgs {
    /// Start only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Wait until the services are healthy, and not only until their containers have started
    #[arg(long)]
    wait: bool,
    /// Time limit for the command, in seconds
    #[arg(long, value_name = "SECONDS")]
    pub(super) wait_timeout: Option<u32>,
}

/// Applies `--wait-timeout`, for which 0 means no limit of its own.
pub(crate) fn limit_wait(global: &mut Global, seconds: Option<u32>) {
    let limit = seconds.filter(|seconds| *seconds > 0).map(|seconds| Duration::from_secs(seconds.into()));
    global.timeout = limit.or(global.timeout);
}

pub(super) async fn run(context: &Context, args: StartArgs) -> Result<(), Failure> {
    let selection = Selection::of(context, &args.change.project, &args.services).await?;
    selection.require_deployed()?;
    let action = Action::Start { until_healthy: args.wait };
    Request { stack: &selection.stack, services: selection.names(), action, dry_run: args.change.dry_run }
        .run(context)
        .await
}
