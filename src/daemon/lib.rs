//! Configures, starts and stops managers, agents and nodes.
//!
//! This crate neither prints nor prompts. It returns errors and findings, or passes them to a callback, and the
//! executable shows them.

pub mod config;
pub mod dev;
mod error;
pub mod files;
pub mod node;
mod process;
mod services;
mod standalone;

pub use error::{Error, ErrorKind};
pub use process::Signals;
pub use services::notify::Health;
pub use standalone::{configured_agent, run_agent, run_fleet, run_manager};
