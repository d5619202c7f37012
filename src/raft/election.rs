//! Elections, leadership tracking, transfer and failover.

pub(crate) mod blocked_ports;
pub(crate) mod campaign;
pub(crate) mod fast_failover;
pub(crate) mod leadership;
mod pace;
mod quorum_loss;
mod successors;
pub(crate) mod timer;
pub(crate) mod transfer;
pub(crate) mod unanimous;
pub(crate) mod voter;
pub(crate) mod watchdog;
