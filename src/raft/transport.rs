//! gRPC transport between managers.

pub(crate) mod fragments;
pub(crate) mod heartbeats;
pub(crate) mod link_test;
#[expect(clippy::result_large_err, reason = "the error types are openraft's")]
pub(crate) mod network;
pub(crate) mod peers;
pub(crate) mod repeat;
pub(crate) mod service;
pub(crate) mod snapshot;
