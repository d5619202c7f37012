//! Peer health: clock skew, latency and state consistency.

pub(crate) mod clocks;
pub(crate) mod conditions;
pub(crate) mod digests;
pub(crate) mod latency;
pub(crate) mod peer_status;
pub(crate) mod sampler;
