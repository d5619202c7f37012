//! `agent`

mod fleet;
mod run;

use clap::Subcommand;

use self::fleet::FleetArgs;
use crate::cli::global::Global;
use crate::config::flags::AgentRunArgs;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum AgentCommand {
    /// Run an agent until SIGTERM or SIGINT; its tasks keep running after it exits
    #[command(after_help = run::EXAMPLES)]
    Run(Box<AgentRunArgs>),
    /// Run many agents with simulated tasks in one process, for load testing
    #[command(hide = true)]
    Fleet(FleetArgs),
}

pub(super) fn dispatch(global: Global, command: AgentCommand) -> Result<(), Failure> {
    match command {
        AgentCommand::Run(args) => run::run(&args, global.security),
        AgentCommand::Fleet(args) => fleet::run(&args, global.security),
    }
}
