//! The agent runs the tasks of one node, whether or not a manager is reachable.
//!
//! [`Agent::start`] opens the data directory, adopts running tasks and maintains a session with the leader. An
//! assignment flows through `session` → `worker` (the task set) → `ledger` (persistence) → `runner` (per container)
//! ⇄ [`step`] (pure decisions) ⇄ [`runtime`] (docker, process, fake) → `reporter` (unacknowledged statuses) →
//! `session`.

mod admin;
mod agent;
mod boot;
pub mod config;
mod data_dir;
pub mod devices;
mod durable;
mod facts;
mod files;
pub mod fleet;
mod health;
mod lease;
mod ledger;
mod machine;
mod network;
mod relay;
mod reporter;
mod runner;
pub mod runtime;
pub mod secrets;
mod session;
mod start;
pub mod step;
mod storage_client;
pub mod systemd;
pub mod volumes;
mod worker;

pub use agent::{Agent, AgentStatus, StartError};
pub use config::{AgentConfig, ConfigError};
pub use data_dir::{DataDirError, Identity, stored_cluster};
pub use session::SessionState;

/// The entry point of the agent's child processes. `args` follow the `agent-shim` subcommand.
#[must_use]
pub fn shim_main(args: impl IntoIterator<Item = std::ffi::OsString>) -> std::process::ExitCode {
    use runtime::docker::reference;
    let mut args = args.into_iter().peekable();
    if args.next_if(|first| first == network::FLAG).is_some() {
        return network::daemon_main(args.next().unwrap_or_default().as_ref());
    }
    match args.next_if(|first| first == reference::FLAG) {
        Some(_) => reference::main(&args.next().unwrap_or_default().to_string_lossy()),
        None => runtime::shim::shim_main(args),
    }
}
