//! The agent runs the tasks of one node, whether or not a manager is reachable.
//!
//! [`Agent::start`] opens the data directory, adopts running tasks and maintains a session with the leader. An
//! assignment flows through `session` → `task::worker` (the task set) → `task::ledger` (persistence) → `task::runner` (per
//! container) ⇄ [`step`] (pure decisions) ⇄ [`runtime`] (docker, process, fake) → `task::reporter` (unacknowledged
//! statuses) → `session`. The README gives the order in which the modules may import each other.

mod admin;
mod agent;
pub mod config;
mod files;
pub mod fleet;
mod leader;
mod network;
mod node;
mod relay;
pub mod secrets;
mod session;
mod task;
pub mod volumes;

pub use agent::{Agent, AgentStatus, StartError};
pub use config::{AgentConfig, ConfigError};
pub use leader::SessionState;
pub use node::data_dir::{DataDirError, Identity, is_refused_copy, stored_cluster};
pub use quorate_runtime as runtime;
pub use task::step;

/// The entry point of the agent's child processes. `args` follow the `agent-shim` subcommand.
pub fn shim_main(args: impl IntoIterator<Item = std::ffi::OsString>) -> std::process::ExitCode {
    let mut args = args.into_iter().peekable();
    if args.next_if(|first| first == network::FLAG).is_some() {
        return network::daemon_main(args.next().unwrap_or_default().as_ref());
    }
    quorate_runtime::shim_main(args)
}
