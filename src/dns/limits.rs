//! How much may be asked of a provider.

use std::time::Duration;

/// The pace of work that nothing new has caused. Reading one host takes 4 to 12 requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The time between two rereadings of a host, in all zones at the provider together: it counts by account.
    pub audit_interval: Duration,
    /// The longest pause between two retries in a zone.
    pub max_retry_interval: Duration,
    /// How many hosts of a zone are worked on at a time.
    pub concurrency: usize,
}

impl Limits {
    /// For the operator's own server.
    pub const OWN_SERVER: Self = Self {
        audit_interval: Duration::from_secs(10),
        max_retry_interval: Duration::from_secs(30),
        concurrency: 16,
    };

    /// For a service whose allowance the operator's other tools need too.
    pub const HOSTED: Self = Self {
        audit_interval: Duration::from_mins(15),
        max_retry_interval: Duration::from_mins(5),
        concurrency: 16,
    };

    /// deSEC allows an account 2,000 requests a day, and a zone two writes a second.
    pub const DESEC: Self = Self {
        audit_interval: Duration::from_mins(30),
        max_retry_interval: Duration::from_mins(15),
        concurrency: 2,
    };
}
