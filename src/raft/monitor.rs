//! Peer health: clock skew, latency, reachability, progress and state consistency.

pub(crate) mod accept_queues;
pub(crate) mod clocks;
pub(crate) mod conditions;
pub(crate) mod digests;
pub(crate) mod idle;
pub(crate) mod latency;
pub(crate) mod outcomes;
pub(crate) mod peer_status;
pub(crate) mod port_probes;
pub(crate) mod progress;
pub(crate) mod reachability;
pub(crate) mod sampler;
