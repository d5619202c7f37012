//! Disks and networks that fail on request.
//!
//! Kills and pauses are [signals](crate::harness::system::process::Process::signal). A drill decides which fault
//! happens, and when.

pub mod disk;
pub mod net;
pub mod proxies;
pub mod queue;
