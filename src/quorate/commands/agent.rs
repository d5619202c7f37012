//! `agent`

mod fleet;

use clap::Subcommand;
use quorate_daemon::config::flags::AgentRunArgs;

use self::fleet::FleetArgs;
use crate::cli::failure::Failure;
use crate::cli::global::Global;

const RUN_EXAMPLES: &str = "\
This is plumbing. quorate cluster join adds a machine to a cluster that quorate cluster init has set up.

Examples:
  # Connect to a manager on this machine
  quorate agent run --name n1 --data-dir ./n1 --label zone=a
  # Read the settings from a file (see docs/reference/configuration.md)
  quorate agent run -c agent.toml";

#[derive(Debug, Subcommand)]
pub(crate) enum AgentCommand {
    /// Run an agent until SIGTERM or SIGINT; its tasks keep running after it exits
    #[command(after_help = RUN_EXAMPLES)]
    Run(Box<AgentRunArgs>),
    /// Run many agents with simulated tasks in one process, for load testing
    #[command(hide = true)]
    Fleet(FleetArgs),
}

pub(super) fn dispatch(global: Global, command: AgentCommand) -> Result<(), Failure> {
    match command {
        AgentCommand::Run(args) => Ok(quorate_daemon::run_agent(&args, global.security)?),
        AgentCommand::Fleet(args) => fleet::run(&args, global.security),
    }
}
