//! gRPC transport between managers.

pub(crate) mod heartbeats;
pub(crate) mod network;
pub(crate) mod peers;
pub(crate) mod service;
pub(crate) mod snapshot;
