//! Leadership tracking, transfer and failover.

pub(crate) mod fast_failover;
pub(crate) mod leadership;
pub(crate) mod transfer;
pub(crate) mod watchdog;
