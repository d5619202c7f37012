//! `manager run`

use clap::Subcommand;
use quorate_daemon::config::flags::ManagerRunArgs;
use quorate_pki::Mode;

use crate::cli::failure::Failure;

const RUN_EXAMPLES: &str = "\
This is plumbing, and uses plain text unless you configure certificates. quorate cluster init sets up a secure cluster.

Examples:
  # Run a single-manager cluster
  quorate manager run --name m1 --data-dir ./m1
  # Read the settings from a file (see docs/reference/configuration.md)
  quorate manager run -c manager.toml";

#[derive(Debug, Subcommand)]
pub(crate) enum ManagerCommand {
    /// Run a manager until SIGTERM or SIGINT
    #[command(after_help = RUN_EXAMPLES)]
    Run(Box<ManagerRunArgs>),
}

pub(super) fn run(args: &ManagerRunArgs, mode: Option<Mode>) -> Result<(), Failure> {
    Ok(quorate_daemon::run_manager(args, mode)?)
}
