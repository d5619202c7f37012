//! `task`

mod control;
pub(super) mod exec;
mod explain;
mod inspect;
pub(super) mod logs;
pub(super) mod ls;

use clap::Subcommand;

use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::with_client;

#[derive(Debug, Subcommand)]
pub(crate) enum TaskCommand {
    /// List tasks
    Ls(ls::PsArgs),
    /// Show a task's state, events and predecessors
    #[command(alias = "get")]
    Inspect(inspect::InspectArgs),
    /// Explain why a task is on its node, or not on another
    Explain(explain::ExplainArgs),
    /// Show the logs of a job or task
    Logs(logs::LogsArgs),
    /// Run a command in a task's container
    Exec(exec::ExecArgs),
    /// Stop tasks and let their jobs replace them
    #[command(after_help = control::STOP_EXAMPLES)]
    Stop(control::TaskWriteArgs),
    /// Restart tasks on their current nodes
    #[command(after_help = control::RESTART_EXAMPLES)]
    Restart(control::TaskWriteArgs),
    /// Send a signal to a task's main process
    #[command(after_help = control::SIGNAL_EXAMPLES)]
    Signal(control::SignalArgs),
}

pub(super) fn dispatch(global: Global, command: TaskCommand) -> Result<(), Failure> {
    match command {
        TaskCommand::Ls(args) => with_client(global, args, ls::run),
        TaskCommand::Inspect(args) => with_client(global, args, inspect::run),
        TaskCommand::Explain(args) => with_client(global, args, explain::run),
        TaskCommand::Logs(args) => with_client(global, args, logs::run),
        TaskCommand::Exec(args) => with_client(global, args, exec::run),
        TaskCommand::Stop(args) => with_client(global, args, control::stop),
        TaskCommand::Restart(args) => with_client(global, args, control::restart),
        TaskCommand::Signal(args) => with_client(global, args, control::signal),
    }
}
