//! The exit codes of the process, as `quorate help exit-codes` lists them.

/// An error that has no code of its own.
pub(crate) const ERROR: u8 = 1;
/// The command line is wrong.
pub(crate) const USAGE: u8 = 2;
/// The change was accepted, but not all tasks can be placed.
pub(crate) const UNPLACED: u8 = 3;
/// A job, a deployment, a rebalance or a stack failed.
pub(crate) const FAILED: u8 = 4;
/// A file or an argument is invalid.
pub(crate) const INVALID: u8 = 5;
/// An object does not exist.
pub(crate) const NOT_FOUND: u8 = 6;
/// The request conflicts with the cluster's state or with a later request.
pub(crate) const CONFLICT: u8 = 7;
/// The caller lacks a permission.
pub(crate) const DENIED: u8 = 8;
/// There is no leader, a peer is out of reach, or time ran out. Retrying may help.
pub(crate) const UNAVAILABLE: u8 = 9;
/// A plan has changes.
pub(crate) const PLAN_CHANGES: u8 = 10;
/// A plan leaves some tasks without a node, or a simulated loss leaves a service down.
pub(crate) const PLAN_UNPLACED: u8 = 11;
/// The managers are one failure or one step away from losing quorum.
pub(crate) const QUORUM_AT_RISK: u8 = 12;
/// Shells add the number of the signal that ended a process to this.
pub(crate) const SIGNAL_BASE: u8 = 128;
/// Ended by SIGINT.
pub(crate) const INTERRUPTED: u8 = 130;
/// Ended by SIGPIPE.
pub(crate) const CLOSED_PIPE: u8 = 141;
/// Ended by SIGTERM.
pub(crate) const TERMINATED: u8 = 143;
