//! The log and state machine adapters for openraft, and the snapshot policy.

mod apply_thread;
pub(crate) mod entries;
pub(crate) mod log;
pub(crate) mod retention;
pub(crate) mod state_machine;
#[cfg(test)]
mod suite;
