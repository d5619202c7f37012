//! A manager: one replica of the control plane.
//!
//! ```text
//! client ──▶ transport ──▶ api ──▶ routing ──▶ proposer ──▶ raft ──▶ state ──▶ events
//!                           │        └─ a follower forwards a write to the leader, once
//!                           └─ reads: every manager, from its own view
//! leader:    controller (reconcilers) ─ members ─ CA ─ ACME ─ DNS
//! agents ──▶ dispatcher ─ one session per node: complete set, increments, statuses
//! ```
//!
//! Imports between these modules run one way. The README lists them as layers.

mod access;
mod agents;
pub mod api;
pub mod backups;
mod blobs;
mod config;
pub mod core;
mod keys;
mod leader;
mod relay;
mod request;
mod server;
#[cfg(quorate_sim)]
pub mod sim;
mod stack_reports;
mod transport;
mod watch;
mod webhook;

pub use config::{Address, COMPARE, DRAIN, ManagerConfig, RESYNC, WatchLimits};
pub use keys::ca::signer::restore_identity;
pub use server::{Addresses, Listeners, Manager, StartError, report_full_disk};
