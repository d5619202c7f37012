//! A manager: one replica of the control plane.
//!
//! ```text
//! client ──▶ api ──▶ routing ──▶ proposer ──▶ raft ──▶ state ──▶ events
//!              │        └─ a follower forwards a write to the leader, once
//!              └─ reads: every manager, from its own view
//! leader:   duties ─ controller (reconcilers) ─ members ─ liveness
//! agents ──▶ dispatcher ─ one session per node: complete set, increments, statuses
//! ```

mod access;
pub mod admin;
mod admission;
pub mod api;
pub mod backups;
pub mod ca;
pub mod config;
pub mod core;
mod deadline;
pub mod dispatcher;
pub mod duties;
mod gateway;
pub mod health;
mod http;
mod hub;
mod intake;
pub mod manager;
mod network;
mod observer;
pub mod proposer;
pub mod routing;
mod rpc;
mod scans;
pub mod secrets;
#[cfg(quorate_sim)]
pub mod sim;
mod storage;
mod threads;

pub use config::{Address, COMPARE, DRAIN, ManagerConfig, RESYNC, WatchLimits};
pub use manager::{Addresses, Listeners, Manager, StartError};
