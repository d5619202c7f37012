//! The agent runs the tasks of one node, whether or not a manager is reachable.
//!
//! [`Agent::start`] opens the data directory, adopts running tasks and maintains a session with the leader. An
//! assignment flows through `session` → `worker` (the task set) → `ledger` (persistence) → `runner` (one per task)
//! ⇄ [`step`] (pure decisions) ⇄ [`runtime`] (docker, process, fake) → `reporter` (unacknowledged statuses) →
//! `session`.

mod admin;
mod agent;
pub mod config;
mod data_dir;
mod durable;
mod facts;
pub mod fleet;
mod health;
mod lease;
mod ledger;
mod machine;
mod relay;
mod reporter;
mod runner;
pub mod runtime;
pub mod secrets;
mod session;
mod start;
pub mod step;
mod worker;

pub use agent::{Agent, AgentStatus, StartError};
pub use config::{AgentConfig, ConfigError};
pub use data_dir::{DataDirError, Identity, stored_cluster};
pub use runtime::shim::shim_main;
pub use session::SessionState;
