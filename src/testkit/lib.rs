//! A deterministic cluster simulator, for tests only.
//!
//! [`world`] runs the real state machine, reconcilers and scheduler in one event queue, with a simulated log,
//! leaders, agents and faults. It uses no threads, sockets or clock, so a seed determines the whole history.
//!
//! [`invariants`] must hold in every history.

mod application;
pub mod counters;
pub mod generate;
pub mod invariants;
pub mod seeds;
pub mod survival;
mod tenant_jobs;
pub mod trace;
pub mod world;
